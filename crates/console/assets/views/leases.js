// Leases, with the time that each has left and its keys.

import { call, Code, hasCode, mapCalls, write } from "../client/http.js";
import { identity, mayChange } from "../client/identity.js";
import { fromBase64, parseKey, shortKey } from "../lib/bytes.js";
import { fill, h, patch } from "../lib/dom.js";
import { counted, duration, hexId, integer } from "../lib/format.js";
import { poll, successive } from "../lib/poll.js";
import { go, href, positive } from "../lib/route.js";
import { keySpan } from "../lib/spans.js";
import { button, card, facts, input, keyLink, linkButton, meter, muted, pageHeader } from "../parts/controls.js";
import { openDialog } from "../parts/dialog.js";
import { icon } from "../parts/icons.js";
import { empty, failure, load, loading, notice, toast } from "../parts/states.js";
import { table } from "../parts/table.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { Params } from "../lib/route.js" */
/** @typedef {{signal: AbortSignal, lists: LongLists, refresh: () => void}} Reader */
/** @typedef {{id: string, granted: number, ends: number, keys: Bytes[]}} Lease `ends` is on the page's own clock. */

const LEASES_PAGE = 25;
const KEYS_PAGE = 100;
const REFRESH_MS = 5000;
const LONG_LIST = 200;

/** Keeps long lists for a minute, since the API can only send them whole. */
class LongLists {
  /** @type {Map<string, string[]>} */
  #lists = new Map();
  /** When the oldest list was read. */
  #since = 0;

  /** In seconds, or null if no list is kept. */
  get age() {
    return this.#lists.size ? (performance.now() - this.#since) / 1000 : null;
  }

  /** @param {string} name */
  get(name) {
    if (performance.now() - this.#since > 60_000) this.#lists.clear();
    return this.#lists.get(name);
  }

  /** @type {(name: string, list: string[]) => string[]} */
  keep(name, list) {
    if (!this.#lists.size) this.#since = performance.now();
    if (list.length > LONG_LIST) this.#lists.set(name, list);
    return list;
  }
}

/** @param {Reader} reader */
const listAge = ({ lists: { age }, refresh }) =>
  h(
    "span",
    { class: "aside" },
    age !== null && [h("span", {}, `Listed ${duration(age)} ago`), button("Refresh", refresh, { icon: "refresh" })],
  );

/** @type {(ID: string, reader: Omit<Reader, "refresh">) => Promise<Lease | null>} */
async function readLease(ID, { signal, lists }) {
  const known = lists.get(ID);
  const { TTL = "0", grantedTTL, keys = [] } = await call("lease/timetolive", { ID, keys: !known }, signal);
  if (Number(TTL) < 0 && !grantedTTL) return null;
  // The server rounds down.
  const ends = performance.now() + Number(TTL) * 1000 + 999;
  return {
    id: hexId(ID),
    granted: Number(grantedTTL),
    ends,
    keys: known ?? lists.keep(ID, keys.map(fromBase64).sort()),
  };
}

/** @param {Lease} lease */
function countdown({ ends, granted }) {
  const left = Math.floor((ends - performance.now()) / 1000);
  const text = h("span", { role: "timer" }, left < 0 ? "Due" : duration(left));
  return h("div", { class: "bar wide" }, meter(left / granted, left < granted / 5 ? "warning" : "info"), text);
}

/**
 * The items of a page, and the links to its neighbors.
 * @template T
 * @param {T[]} items
 * @param {number} length
 * @param {Params} params
 */
function paginate(items, length, params) {
  const last = Math.ceil(items.length / length);
  const page = Math.max(1, Math.min(last, Number(positive(params.page) ?? 1)));
  /** @type {(text: string, to: number) => Child} */
  const link = (text, to) => to >= 1 && to <= last && linkButton(text, href("leases", { ...params, page: String(to) }));
  const pager = () =>
    last > 1 &&
    h(
      "footer",
      { class: "more" },
      `Page ${page} of ${integer(last)}`,
      link("Previous", page - 1),
      link("Next", page + 1),
    );
  return { shown: items.slice((page - 1) * length, page * length), pager };
}

/** @param {AbortSignal} signal */
async function readIds(signal) {
  const { leases = [] } = await call("lease/leases", {}, signal);
  return leases.map(({ ID }) => ID).sort((a, b) => a.length - b.length || (a < b ? -1 : 1));
}

/** @type {(params: Params, reader: Reader) => Promise<() => Child>} */
async function readList(params, reader) {
  const ids = reader.lists.get("ids") ?? reader.lists.keep("ids", await readIds(reader.signal));
  if (!ids.length) {
    return () => empty("lease", "No leases.", ["Grant one with ", h("code", {}, "etcdctl lease grant 60"), "."]);
  }

  const { shown, pager } = paginate(ids, LEASES_PAGE, params);
  const rows = (await mapCalls(shown, (id) => readLease(id, reader))).flatMap((lease) => lease ?? []);
  /** @type {import("../parts/table.js").Column<Lease>[]} */
  const columns = [
    ["Lease", ({ id }) => h("a", { class: "mono", href: href("leases", { id }) }, id)],
    ["Time left", countdown],
    ["Granted", ({ granted }) => muted(duration(granted)), "number"],
    ["Keys", ({ keys }) => integer(keys.length), "number"],
    ["First key", ({ keys }) => (keys.length ? keyLink(keys[0]) : muted("None")), "fill gap"],
  ];
  return () => card(counted(ids.length, "lease"), listAge(reader), table("Leases", columns, rows), pager());
}

/** @param {Bytes[]} keys */
function doomedKeys(keys) {
  if (!keys.length) return h("p", {}, "It has no keys. Its owner can no longer renew it.");
  const rest = keys.length - KEYS_PAGE;
  const items = keys.slice(0, KEYS_PAGE).map((key) => h("li", {}, shortKey(key)));
  return [
    h("p", {}, "This deletes ", h("strong", {}, counted(keys.length, "key")), ":"),
    h("ul", { class: "mono quoted", tabindex: 0, "aria-label": "Keys that will be deleted" }, items),
    rest > 0 && muted(`The lease’s page lists the other ${integer(rest)}.`),
  ];
}

/**
 * etcd's API has no conditional revoke. So the keys are read again just before it, and a new one stops it.
 * @type {(ID: string, signal: AbortSignal) => void}
 */
function confirmRevoke(ID, signal) {
  const readKeys = async () => (await readLease(ID, { signal, lists: new LongLists() }))?.keys;
  const preview = h("div", { class: "stack" });
  /** @type {Set<Bytes>} */
  let shown = new Set();
  const body = [h("p", { class: "mono" }, hexId(ID)), preview];
  const form = openDialog({ title: "Revoke this lease?", verb: "Revoke", danger: true, signal }, body, async () => {
    const keys = await readKeys();
    const added = keys?.filter((key) => !shown.has(key));
    if (keys && added?.length) {
      fill(preview, doomedKeys([...added, ...keys.filter((key) => shown.has(key))]));
      shown = new Set(keys);
      const effect = `The lease was not revoked. The list begins with the ${counted(added.length, "new key")}.`;
      form.say(notice("blocker", "Conflict: keys were attached meanwhile.", effect));
      return false;
    }
    const reply =
      keys &&
      (await write("lease/revoke", { ID }).catch((error) => {
        if (!hasCode(error, Code.notFound)) throw error;
      }));
    toast(reply ? "Revoked." : "The lease had already ended.");
    if (!signal.aborted) go("leases");
    return true;
  });
  form.submit.disabled = true;
  load(preview, signal, async () => {
    const keys = await readKeys();
    if (!keys) return h("p", {}, "This lease has already ended.");
    [shown, form.submit.disabled] = [new Set(keys), false];
    return doomedKeys(keys);
  });
}

/** @type {(id: string, params: Params, reader: Reader) => Promise<() => Child>} */
async function readOne(id, params, reader) {
  const back = () => linkButton("All leases", href("leases"));
  const [, sign, digits] = /^(-?)([0-9a-f]{1,16})$/i.exec(id) ?? [];
  if (!digits)
    return () => empty("search", "That is not a lease ID.", "An ID has up to 16 hexadecimal digits.", back());
  const ID = String(BigInt.asIntN(64, BigInt(`0x${digits}`) * (sign ? -1n : 1n)));
  const lease = await readLease(ID, reader);
  if (!lease) return () => empty("lease", "This lease does not exist.", "It may have expired or been revoked.", back());
  const { shown, pager } = paginate(lease.keys, KEYS_PAGE, params);
  const mayWrite = !identity.config.read_only && identity.writable.length > 0;
  const mayRevoke = mayWrite && lease.keys.every((key) => mayChange(keySpan(key)));
  const revoke = () => button("Revoke", () => confirmRevoke(ID, reader.signal), { icon: "trash", kind: "danger" });
  return () =>
    card(
      ["Lease ", h("span", { class: "mono" }, lease.id)],
      [listAge(reader), back(), mayRevoke && revoke()],
      facts([
        ["Time left", countdown(lease)],
        ["Granted", duration(lease.granted)],
        ["Keys", integer(lease.keys.length)],
      ]),
      shown.length
        ? table("Keys of the lease", [["Key", keyLink, "fill"]], shown)
        : empty("key", "This lease has no keys.", "A put attaches a key to a lease."),
      pager(),
    );
}

const denied = () =>
  empty(
    "lock",
    "Some leased keys are not yours to read.",
    "You can open a lease by its ID if you may read all its keys.",
  );

/** @type {import("../shell.js").View} */
export function view(params, signal) {
  const body = h("div");
  const nextSignal = successive(signal);
  /** @type {() => Child} */
  let render = loading;
  const draw = () => patch(body, render());

  /** Starts to read anew, without the lists that were kept. */
  function refresh() {
    const [reader, current] = [{ signal, lists: new LongLists(), refresh }, nextSignal()];
    poll(current, REFRESH_MS, async () => {
      let isDenied = false;
      const next = await (params.id ? readOne(params.id, params, reader) : readList(params, reader)).catch((error) => {
        isDenied = hasCode(error, Code.denied);
        return isDenied ? denied : () => failure(error);
      });
      if (!current.aborted) render = next;
      draw();
      return !isDenied;
    });
  }

  poll(signal, 1000, draw);
  refresh();
  const id = input({ type: "search", placeholder: "Find a lease by ID", "aria-label": "Find a lease by ID" });
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    go("leases", { id: parseKey(id.value.trim()) || undefined });
  };
  const search = h("form", { class: "search", role: "search", onsubmit }, icon("search"), id);
  return {
    content: [pageHeader("Leases", "Keys on a lease are deleted when it is not renewed in time.", search), body],
  };
}
