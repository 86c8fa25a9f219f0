// The difference between two values.

import { call } from "../client/http.js";
import { visible } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { counted } from "../lib/format.js";
import { empty, notice } from "./states.js";
import { concealed } from "./value.js";

/** @import { Diff, DiffLine, KeyValue } from "../client/types.js" */

const LINE_CHARACTERS = 2000;
const SIGNS = { equal: " ", delete: "−", insert: "+" };

/** @param {string} text */
const shorten = (text) =>
  text.length > LINE_CHARACTERS
    ? [text.slice(0, LINE_CHARACTERS / 2), text.slice(-LINE_CHARACTERS / 2)].join(" … ")
    : text;

/** @param {DiffLine} line */
const row = (line) =>
  h(
    "div",
    { class: `diff-line ${line.op}` },
    h("span", { class: "gutter" }, String(line.old ?? "")),
    h("span", { class: "gutter" }, String(line.new ?? "")),
    h("span", { class: "sign" }, SIGNS[line.op]),
    h(
      "span",
      {},
      line.parts.map(({ text, changed }) => h(changed ? "mark" : "span", {}, visible(shorten(text)))),
    ),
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
  const diff = await call("api/diff", { key: newer.key, old: older?.value ?? "", new: newer.value ?? "" }, signal);
  return diff.secret ? concealed(() => render(diff)) : render(diff);
}
