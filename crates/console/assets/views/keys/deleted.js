// The pane of the keys that were recently deleted under a prefix, or of the deletions of one key.

import { findDeletions } from "../../client/history.js";
import { mapCalls } from "../../client/http.js";
import { getKey } from "../../client/kv.js";
import { h } from "../../lib/dom.js";
import { counted, integer } from "../../lib/format.js";
import { positive } from "../../lib/route.js";
import { keySpan, prefixSpan } from "../../lib/spans.js";
import { badge, keyLink, linkButton, pathLinks, sentence } from "../../parts/controls.js";
import { empty, notice } from "../../parts/states.js";
import { table } from "../../parts/table.js";
import { restoreButton } from "./restore.js";

/** @import { Deletion, Search } from "../../client/history.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Pane } from "./view.js" */

/** The revisions of the first search. Each further one has ten times as many. */
const DEPTH = 10_000n;
const ENDS = { start: "That is all of the history.", compacted: "Older history was compacted." };

/** @type {(key: Bytes, pane: Pane) => HTMLElement} */
export const deletionsLink = (key, { link }) =>
  h("a", { href: link({ key, tab: "deleted" }) }, "Find deleted versions");

/** @type {(prefix: Bytes, deletions: Deletion[], pane: Pane) => Promise<HTMLElement>} */
async function deletionTable(prefix, deletions, pane) {
  const rows = await mapCalls(deletions, async ({ key, revision }) => ({
    key,
    revision,
    rev: String(BigInt(revision) - 1n),
    exists: Boolean(await getKey(key, pane.signal, undefined, true)),
  }));
  const folder = prefix.lastIndexOf("/") + 1;
  return table(
    "Deleted keys",
    [
      [
        "Key",
        ({ key, rev, exists }) => [
          keyLink(key.slice(folder) || key, pane.link({ key, rev })),
          exists && badge("Exists again"),
        ],
        "fill",
      ],
      ["Deleted at", ({ revision }) => revision, "number"],
      ["Actions", ({ key, rev }) => restoreButton("Restore", key, rev, pane), "number"],
    ],
    rows.reverse(),
  );
}

/** @type {(search: Search, isKey: boolean) => HTMLElement | false} */
function limits({ deletions, count, end }, isKey) {
  if (end === "time") {
    return notice("warning", "The search ran out of time.", "Newer deletions may be missing.");
  }
  const advice = isKey
    ? "To see an older version, read the key at its revision."
    : "Choose a longer prefix to see the others. `rusdctl rollback` restores a whole prefix.";
  return (
    count > deletions.length && notice("info", `Showing the newest ${integer(deletions.length)}.`, sentence(advice))
  );
}

/**
 * If the URL selects a key, `prefix` is that key, and longer keys are left out.
 * @type {(prefix: Bytes, pane: Pane) => Promise<import("../../lib/dom.js").Child>}
 */
export async function deletedPane(prefix, pane) {
  const { params, signal, link } = pane;
  const depth = BigInt(positive(params.depth) ?? DEPTH);
  const isKey = Boolean(params.key);
  const subject = isKey ? { key: prefix } : { prefix };
  const search = await findDeletions((isKey ? keySpan : prefixSpan)(prefix), depth, signal);
  const { deletions, count, from, to, end } = search;
  const title = prefix ? h("h2", { class: "path mono" }, pathLinks("keys", prefix)) : h("h2", {}, "All keys");
  const summary = counted(count, "deletion") + (from <= to && end !== "time" ? ` in revisions ${from} to ${to}` : "");
  /** @type {(text: string, revisions: bigint) => HTMLElement} */
  const again = (text, revisions) => linkButton(text, link({ ...subject, tab: "deleted", depth: String(revisions) }));
  // A search runs from old to new, so a shorter one reaches the newest deletions. A full list cannot grow.
  const fewer = (to - from + 1n) / 10n;
  const next =
    end === "time"
      ? fewer > 0n && again("Search only the newest revisions", fewer)
      : end === "depth"
        ? count === deletions.length && again("Search further back", depth * 10n)
        : ENDS[end];
  const back = linkButton(isKey ? "Current key" : "Current keys", link(subject), "key");
  return [
    h("header", {}, h("div", {}, title, h("p", {}, summary)), back),
    limits(search, isKey),
    count
      ? h("div", { class: "deletions" }, await deletionTable(prefix, deletions, pane))
      : empty("restore", "No deleted keys were found.", "A deleted key can be restored until history is compacted."),
    next && h("footer", { class: "more" }, next),
  ];
}
