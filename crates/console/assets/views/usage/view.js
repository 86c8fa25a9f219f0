// Usage: where the space and the load go.

import { call } from "../../client/http.js";
import { identity } from "../../client/identity.js";
import { sourceOf } from "../../client/members.js";
import { fromBase64, toBase64 } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { counted, integer, size } from "../../lib/format.js";
import { href } from "../../lib/route.js";
import { card, linkButton, pageHeader, pathLinks } from "../../parts/controls.js";
import { empty, live, load, notice } from "../../parts/states.js";
import { clientsTable, isBusy, ratesTable } from "./load.js";
import { quotasView } from "./quotas.js";
import { sizesView } from "./treemap.js";

/** @import { Replies, Sizes } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

const ROWS = 8;
const CHILDREN = 60;
const DESCENTS_MAX = 8;

/** @type {(prefix: Bytes, signal: AbortSignal) => Promise<Sizes>} */
const readSizes = (prefix, signal) =>
  call("rusd/usage/sizes", { prefix: toBase64(prefix), largest: true, limit: CHILDREN }, signal);

/**
 * The prefix to show, and its sizes. Without a choice, that is the first prefix with more than one child.
 * @type {(chosen: Bytes | undefined, signal: AbortSignal) => Promise<[Bytes, Sizes]>}
 */
async function locate(chosen, signal) {
  let prefix = chosen ?? "";
  for (let descents = 0; ; descents++) {
    const sizes = await readSizes(prefix, signal);
    const [only, ...others] = sizes.children ?? [];
    if (chosen !== undefined || !only || only.is_key || others.length || descents === DESCENTS_MAX)
      return [prefix, sizes];
    prefix = fromBase64(only.prefix);
  }
}

/**
 * The load under the chosen prefix. Without a choice, it descends towards the prefix whose sizes are shown, but only
 * while that leaves no load out. Reads can flood a prefix that has no keys.
 * @type {(chosen: Bytes | undefined, shown: Bytes, signal: AbortSignal) => Promise<Replies["rusd/usage/activity"]>}
 */
async function readActivity(chosen, shown, signal) {
  for (let prefix = chosen ?? ""; ;) {
    const activity = await call("rusd/usage/activity", { prefix: toBase64(prefix), limit: ROWS }, signal);
    const [only, ...others] = activity.children?.filter(isBusy) ?? [];
    const child = fromBase64(only?.prefix);
    if (others.length || only?.is_key || child.length <= prefix.length || !shown.startsWith(child)) return activity;
    prefix = child;
  }
}

/** @type {(prefix: Bytes, sizes: Sizes) => HTMLElement} */
function sizesCard(prefix, sizes) {
  const { keys, bytes, history_bytes: history } = sizes.total ?? {};
  const all = prefix ? h("a", { href: href("usage", { prefix: "" }) }, "All keys") : "All keys";
  return card(
    [all, prefix && h("span", { class: "path mono" }, pathLinks("usage", prefix))],
    [
      h("span", {}, `${counted(keys, "key")} · ${size(bytes)} live · ${size(history)} history`),
      linkButton("Browse keys", href("keys", { prefix }), "key"),
    ],
    sizes.next && notice("info", `Only the first ${integer(sizes.examined)} children were compared by size.`),
    sizes.children?.length
      ? sizesView(prefix, sizes)
      : empty("usage", "No keys are here.", "Write a key, or choose another prefix."),
  );
}

/** @type {(chosen: Bytes | undefined, signal: AbortSignal) => Promise<HTMLElement[]>} */
async function sections(chosen, signal) {
  let located = await locate(chosen, signal);
  const fresh = [located];
  const isChosen = Boolean(chosen);
  return [
    live(signal, 30_000, async () => sizesCard(...(located = fresh.pop() ?? (await locate(chosen, signal))))),
    live(signal, 5000, async () => {
      const activity = await readActivity(chosen, located[0], signal);
      const perSecond = `per second, on ${await sourceOf(activity, signal)}`;
      return h(
        "div",
        { class: "columns" },
        card("Busiest prefixes", perSecond, ratesTable("Busiest prefixes", "Prefix", activity.children, isChosen)),
        card("Hottest keys", perSecond, ratesTable("Hottest keys", "Key", activity.hot_keys, isChosen)),
      );
    }),
    live(signal, 5000, async () => {
      const reply = await call("rusd/usage/clients", { limit: ROWS }, signal);
      const scope = `all keys, per second, on ${await sourceOf(reply, signal)}`;
      return card("Busiest clients", scope, clientsTable(reply.clients));
    }),
    card(
      "Quotas",
      null,
      live(signal, 10_000, () => quotasView(signal)),
    ),
  ];
}

/** @type {import("../../shell.js").View} */
export function view({ prefix }, signal) {
  const body = identity.isRoot
    ? load(h("div", { class: "stack" }), signal, () => sections(prefix, signal))
    : empty("lock", "Usage needs the root role.", "It covers all keys and clients. Sign in as a user with that role.");
  return { content: [pageHeader("Usage", "Which prefixes take the space, and who makes the load."), body] };
}
