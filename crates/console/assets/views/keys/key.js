// The pane of one key: its metadata, and its value or history.

import { getVersion } from "../../client/history.js";
import { call } from "../../client/http.js";
import { mayChange } from "../../client/identity.js";
import { fromBase64, label, toText } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { maybeSecret } from "../../lib/events.js";
import { integer } from "../../lib/format.js";
import { positive } from "../../lib/route.js";
import { keySpan } from "../../lib/spans.js";
import { badge, button, facts, input, pathLinks } from "../../parts/controls.js";
import { empty, explain, notice } from "../../parts/states.js";
import { concealed, valueView } from "../../parts/value.js";
import { confirmDeleteKey } from "./delete.js";
import { deletionsLink } from "./deleted.js";
import { editKey } from "./editor.js";
import { historyView } from "./history.js";
import { leaseLink } from "./prefix.js";
import { restoreButton } from "./restore.js";

/** @import { Decoded, KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Pane } from "./view.js" */

/** @type {(key: Bytes, pane: Pane) => HTMLElement} */
function missing(key, pane) {
  const { link, params } = pane;
  const revision = input({ inputmode: "numeric", pattern: "[1-9][0-9]*", required: true, "aria-label": "Revision" });
  revision.placeholder = "Revision";
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = link({ key, rev: revision.value });
  };
  return empty(
    "search",
    positive(params.rev) ? `This key did not exist at revision ${params.rev}.` : "This key does not exist.",
    "If it was deleted, you can read it at an earlier revision until that is compacted.",
    h("form", { class: "actions", onsubmit }, revision, h("button", { class: "button" }, "Read")),
    deletionsLink(key, pane),
  );
}

/**
 * A value that the server cannot decode is still shown, as text or hex.
 * @type {(key: Bytes, kv: KeyValue, signal: AbortSignal) => Promise<Decoded>}
 */
const decode = (key, kv, signal) =>
  call("api/decode", { key: kv.key, value: kv.value ?? "" }, signal).catch((error) => {
    const value = fromBase64(kv.value);
    return {
      format: toText(value) === null ? "binary" : "text",
      size: value.length,
      text: null,
      truncated: false,
      secret: maybeSecret(key, value),
      kubernetes: null,
      encryption: null,
      note: `This value was not decoded. ${explain(error).advice}`,
    };
  });

/** @param {Decoded} decoded */
function objectLine({ kubernetes: object }) {
  if (!object) return null;
  const name = [object.namespace, object.name].filter(Boolean).join("/");
  const text = [name, object.api_version].filter(Boolean).join(" · ");
  return h("p", {}, badge(label(object.kind), "info"), " ", label(text));
}

/** @type {(key: Bytes, kv: KeyValue, decoded: Decoded, pane: Pane) => HTMLElement} */
function actions(key, kv, { secret }, { signal, changed }) {
  const edit = () => editKey({ key, seen: kv, signal, saved: () => changed({ key }) });
  const parent = key.slice(0, key.lastIndexOf("/") + 1);
  const remove = () => confirmDeleteKey(key, kv, signal, () => changed({ prefix: parent }));
  return h(
    "div",
    { class: "actions" },
    button(secret ? "Reveal and edit" : "Edit", edit, { icon: "edit" }),
    button("Delete", remove, { icon: "trash", kind: "danger" }),
  );
}

/** @type {(key: Bytes, pane: Pane) => Promise<import("../../lib/dom.js").Child>} */
export async function keyPane(key, pane) {
  const { params, signal, link } = pane;
  const rev = positive(params.rev);
  const title = h("h2", { class: "path mono" }, pathLinks("keys", key));
  const kv = await getVersion(key, rev, signal);
  if (!kv) return [h("header", {}, title), missing(key, pane)];

  const decoded = await decode(key, kv, signal);
  const isHistory = params.tab === "history";
  const value = () => valueView(key, fromBase64(kv.value), decoded);
  const buttons = rev
    ? restoreButton("Restore this version", key, rev, pane)
    : mayChange(keySpan(key)) && actions(key, kv, decoded, pane);
  return [
    h("header", {}, h("div", {}, title, objectLine(decoded)), buttons),
    rev && notice("info", `This is the key as of revision ${rev}.`, h("a", { href: link({ key }) }, "Show the newest")),
    facts([
      ["Version", integer(kv.version)],
      ["Mod revision", kv.mod_revision],
      ["Create revision", kv.create_revision],
      ["Lease", leaseLink(kv.lease)],
    ]),
    h(
      "nav",
      { class: "tabs", "aria-label": "Parts of the key" },
      h("a", { href: link({ key, rev }), "aria-current": !isHistory && "page" }, "Value"),
      h("a", { href: link({ key, rev, tab: "history" }), "aria-current": isHistory && "page" }, "History"),
    ),
    isHistory ? await historyView(key, kv, pane) : decoded.secret ? concealed(value) : value(),
  ];
}
