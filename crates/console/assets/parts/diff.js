// The difference between two values.

import { call } from "../client/http.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { empty, notice } from "./states.js";
import { concealed } from "./value.js";

/** @import { Diff, DiffLine, KeyValue } from "../client/types.js" */

const LINE_CHARACTERS = 2000;
/** What remains at each end of an unchanged part of a long line. */
const CONTEXT_CHARACTERS = 60;
const SIGNS = { equal: " ", delete: "−", insert: "+" };

/**
 * The ends of a long text, around a button that shows the rest.
 * @type {(text: string, kept: number) => import("../lib/dom.js").Leaf[]}
 */
function shorten(text, kept) {
  if (text.length <= 2 * kept + CONTEXT_CHARACTERS) return [visible(text)];
  // Do not cut a surrogate pair.
  const [start, end] = [kept, text.length - kept].map((at) => at + Number(/[\udc00-\udfff]/.test(text[at])));
  const onclick = () => {
    /** @type {HTMLElement | null} */ (more.closest(".code"))?.focus({ preventScroll: true });
    more.replaceWith(visible(text.slice(start, end)));
  };
  const more = h("button", { type: "button", class: "elision", onclick }, `Show ${counted(end - start, "character")}`);
  return [visible(text.slice(0, start)), more, visible(text.slice(end))];
}

/** @param {DiffLine} line */
function marked({ op, parts }) {
  const isLong = parts.reduce((sum, { text }) => sum + text.length, 0) > LINE_CHARACTERS;
  return parts.map(({ text, changed }) => {
    const isContext = isLong && !changed && (op === "equal" || parts.length > 1);
    return h(changed ? "mark" : "span", {}, shorten(text, isContext ? CONTEXT_CHARACTERS : LINE_CHARACTERS / 2));
  });
}

/** @param {DiffLine} line */
const row = (line) =>
  h(
    "div",
    { class: `diff-line ${line.op}` },
    h("span", { class: "gutter" }, String(line.old ?? "")),
    h("span", { class: "gutter" }, String(line.new ?? "")),
    h("span", { class: "sign" }, SIGNS[line.op]),
    h("span", {}, marked(line)),
  );

/** @param {Diff} diff */
function render({ identical, hunks, added, removed, truncated }) {
  if (identical) return empty("ok", "The values are identical.", "The key was written with the same bytes.");
  if (!hunks.length && truncated) {
    return empty("warning", "The values differ.", "The difference is beyond the part that is compared. Download both.");
  }
  if (!hunks.length) return empty("ok", "The decoded values are equal.", "Only their white space or encoding differs.");
  return h(
    "div",
    { class: "diff" },
    h("p", { class: "diff-summary" }, `${counted(added, "line")} added, ${removed} removed`),
    h(
      "div",
      { class: "code", tabindex: 0, role: "group", "aria-label": "Difference" },
      hunks.map(({ lines }) => h("div", { class: "hunk" }, lines.map(row))),
    ),
    truncated && notice("info", "The difference is cut.", "Download both values to compare all of them."),
  );
}

/** @type {(older: KeyValue | undefined, newer: KeyValue, signal: AbortSignal) => Promise<HTMLElement>} */
export async function diffView(older, newer, signal) {
  if (!older && !newer.value) return empty("file", "The value is empty.", "It has no bytes to compare.");
  const diff = await call("api/diff", { key: newer.key, old: older?.value ?? "", new: newer.value ?? "" }, signal);
  return diff.secret ? concealed(() => render(diff)) : render(diff);
}
