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
const textOf = ({ parts }) => parts.map(({ text }) => text).join("");

/** @type {(title: string, symbols: string) => HTMLElement} */
const blank = (title, symbols) => h("mark", { title }, symbols);

/**
 * Whether the line has a line feed that its counterpart in the other value lacks.
 * @type {(line: DiffLine, lines: DiffLine[]) => boolean}
 */
function differsInLineFeed(line, lines) {
  const last = lines.findLast(({ op }) => op !== line.op && op !== "equal");
  if (line.op === "equal" || !line.has_line_feed || !last || last.has_line_feed) return false;
  return line === lines.findLast(({ op }) => op === line.op) || textOf(line) === textOf(last);
}

/**
 * The parts without the spaces and tabs at the end of a changed line, and symbols for those.
 * @type {(line: DiffLine) => [DiffLine["parts"], HTMLElement | false]}
 */
function splitBlanks(line) {
  const text = textOf(line);
  let end = text.length;
  while (line.op !== "equal" && text.length - end < LINE_CHARACTERS && /[ \t]/.test(text[end - 1] ?? "")) end--;
  const symbols = text.slice(end).replaceAll(" ", "·").replaceAll("\t", "→");
  const parts = line.parts.map((part) => {
    const kept = part.text.slice(0, end);
    end -= kept.length;
    return { ...part, text: kept };
  });
  return [parts.filter((part) => part.text), symbols !== "" && blank("White space at the end of the line", symbols)];
}

/** @type {(op: DiffLine["op"], parts: DiffLine["parts"]) => HTMLElement[]} */
function marked(op, parts) {
  const isLong = parts.reduce((sum, { text }) => sum + text.length, 0) > LINE_CHARACTERS;
  return parts.map(({ text, changed }) => {
    const isContext = isLong && !changed && (op === "equal" || parts.length > 1);
    return h(changed ? "mark" : "span", {}, shorten(text, isContext ? CONTEXT_CHARACTERS : LINE_CHARACTERS / 2));
  });
}

/** @type {(line: DiffLine, index: number, lines: DiffLine[]) => HTMLElement} */
function row(line, _, lines) {
  const [parts, blanks] = splitBlanks(line);
  return h(
    "div",
    { class: `diff-line ${line.op}` },
    h("span", { class: "gutter" }, String(line.old ?? "")),
    h("span", { class: "gutter" }, String(line.new ?? "")),
    h("span", { class: "sign" }, SIGNS[line.op]),
    h("span", {}, marked(line.op, parts), blanks, differsInLineFeed(line, lines) && blank("Line feed", "↵")),
  );
}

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
