// The pane of a prefix: its keys, a page at a time.

import { identity, mayChange, mayRead } from "../../client/identity.js";
import { keySource } from "../../client/kv.js";
import { countKeys } from "../../client/listing.js";
import { fromBase64 } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { counted, hexId, integer } from "../../lib/format.js";
import { href } from "../../lib/route.js";
import { clip, prefixSpan, toRequest } from "../../lib/spans.js";
import { button, keyLink, linkButton, muted, pathLinks } from "../../parts/controls.js";
import { empty } from "../../parts/states.js";
import { table } from "../../parts/table.js";
import { confirmDeletePrefix } from "./delete.js";

/** @import { Source } from "../../client/listing.js" */
/** @import { KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Span } from "../../lib/spans.js" */
/** @import { Pane } from "./view.js" */

const PAGE = 50;

/**
 * A page of keys, and the first key of the next page.
 * @type {(source: Source, span: Span) => Promise<KeyValue[]>}
 */
async function readPage({ readable, range }, span) {
  const page = [];
  for (const part of clip(readable, span)) {
    if (page.length > PAGE) break;
    page.push(...((await range({ ...toRequest(part), keys_only: true, limit: PAGE + 1 - page.length })).kvs ?? []));
  }
  return page;
}

/** @param {string | undefined} lease */
export const leaseLink = (lease) =>
  lease ? h("a", { class: "mono", href: href("leases", { id: hexId(lease) }) }, hexId(lease)) : muted("None");

/** @type {(prefix: Bytes, page: KeyValue[], pane: Pane) => HTMLElement} */
function keyTable(prefix, page, { link }) {
  /** @param {KeyValue} kv */
  const name = (kv) => {
    const key = fromBase64(kv.key);
    return keyLink(key.slice(prefix.lastIndexOf("/") + 1) || key, link({ key }));
  };
  return table(
    "Keys under this prefix",
    [
      ["Key", name, "fill"],
      ["Version", (kv) => integer(kv.version), "number"],
      ["Mod revision", (kv) => kv.mod_revision, "number"],
    ],
    page,
  );
}

/** @type {(prefix: Bytes, pane: Pane) => Promise<import("../../lib/dom.js").Child>} */
export async function prefixPane(prefix, pane) {
  const { params, signal, link, changed } = pane;
  const [source, span] = [keySource(signal), prefixSpan(prefix)];
  const start = params.from && params.from > span.start ? params.from : span.start;
  const [count, page] = await Promise.all([countKeys(source, span), readPage(source, { start, end: span.end })]);
  const remove = () => confirmDeletePrefix(prefix, signal, () => changed({}));
  const header = h(
    "header",
    {},
    h(
      "div",
      {},
      prefix ? h("h2", { class: "path mono" }, pathLinks("keys", prefix)) : h("h2", {}, "All keys"),
      h("p", {}, counted(count, "key"), !mayRead(span) && " that you may read"),
    ),
    h(
      "div",
      { class: "actions" },
      identity.isRoot && linkButton("Usage", href("usage", { prefix }), "usage"),
      mayRead(span) && linkButton("Watch", href("watch", { prefix }), "watch"),
      mayRead(span) && linkButton("Deleted keys", link({ prefix, tab: "deleted" }), "restore"),
      prefix && count > 0 && mayChange(span) && button("Delete prefix", remove, { icon: "trash", kind: "danger" }),
    ),
  );
  if (!count) {
    const isHidden = clip(source.readable, span).length === 0;
    const advice = isHidden ? "Your roles grant no read access here." : "Keys appear here when a client writes them.";
    return [header, empty(isHidden ? "lock" : "key", "No keys are here.", advice)];
  }
  const next = page[PAGE];
  const pager = h(
    "footer",
    { class: "more" },
    params.from && linkButton("First page", link({ prefix })),
    next && linkButton("Next page", link({ prefix, from: fromBase64(next.key) })),
  );
  return [header, keyTable(prefix, page.slice(0, PAGE), pane), (params.from || next) && pager];
}
