// Keys: the tree, beside the key or prefix that the URL selects.

import { identity } from "../../client/identity.js";
import { parseKey, showKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { successive } from "../../lib/poll.js";
import { go, href } from "../../lib/route.js";
import { button, iconButton, input, pageHeader } from "../../parts/controls.js";
import { icon } from "../../parts/icons.js";
import { load } from "../../parts/states.js";
import { deletedPane } from "./deleted.js";
import { editKey } from "./editor.js";
import { keyPane } from "./key.js";
import { prefixPane } from "./prefix.js";
import { Tree } from "./tree.js";

/** @import { Params } from "../../lib/route.js" */
/**
 * @typedef {object} Pane What the pane beside the tree is given.
 * @property {Params} params
 * @property {AbortSignal} signal
 * @property {(params: Params) => string} link A URL in this view that keeps the search.
 * @property {(params: Params) => void} changed Reads everything again after a write, and goes to these parameters.
 */

/** @type {import("../../shell.js").View} */
export function view(initial, signal) {
  let params = initial;
  let isStale = false;
  const nextSignal = successive(signal);
  const detail = h("section", { class: "detail", "aria-label": "Selection" });
  const search = input({ type: "search", placeholder: "Search by prefix", "aria-label": "Search by prefix" });
  const tree = new Tree(signal, ({ path, isFolder }) =>
    go("keys", { q: params.q, [isFolder ? "prefix" : "key"]: path }),
  );

  /** @param {Params} target */
  function changed(target) {
    if (signal.aborted) return;
    isStale = true;
    go("keys", { q: params.q, ...target });
  }

  /** @type {(next: Params, mustRead?: boolean) => void} */
  function update(next, mustRead = false) {
    params = next;
    const { q = "", key, prefix } = params;
    search.value = showKey(q);
    const path = key || prefix;
    tree.show(q, path ? { path, isFolder: !key } : undefined, isStale || mustRead);
    isStale = false;
    /** @type {Pane} */
    const pane = { params, signal: nextSignal(), changed, link: (target) => href("keys", { q: params.q, ...target }) };
    // The link that was followed is about to disappear, and the keyboard should continue from here.
    if (detail.contains(document.activeElement)) detail.focus({ preventScroll: true });
    const read = params.tab === "deleted" ? deletedPane : key ? keyPane : prefixPane;
    load(detail, pane.signal, () => read(key || (prefix ?? q), pane));
  }

  /** @param {SubmitEvent} event */
  function onsubmit(event) {
    event.preventDefault();
    go("keys", { q: parseKey(search.value) || undefined });
  }

  function create() {
    const { key, prefix, q } = params;
    const folder = key ? key.slice(0, key.lastIndexOf("/") + 1) : (prefix ?? q ?? "");
    editKey({ key: folder, signal, saved: (created) => changed({ key: created }) });
  }

  detail.tabIndex = -1;
  search.oninput = () => search.value || !params.q || go("keys", { ...params, q: undefined });
  update(initial);
  const form = h(
    "form",
    { class: "toolbar", role: "search", onsubmit },
    h("div", { class: "search" }, icon("search"), search),
    iconButton("refresh", "Refresh", () => changed(params)),
  );
  const mayCreate = !identity.config.read_only && identity.writable.length > 0;
  const description = identity.isRoot ? "Browse, compare and edit keys." : "The keys that your roles may read.";
  return {
    content: [
      pageHeader("Keys", description, mayCreate && button("New key", create, { icon: "plus", kind: "primary" })),
      h("div", { class: "card browser" }, h("div", { class: "navigator" }, form, tree.element), detail),
    ],
    update,
  };
}
