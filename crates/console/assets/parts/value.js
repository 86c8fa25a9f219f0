// Shows a value decoded, as text, or as hex. A large value is shown a part at a time.

import { hexByte, label, lossyText, toArray, visible } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { size } from "../lib/format.js";
import { badge, button, iconButton, muted, segments } from "./controls.js";
import { empty, notice } from "./states.js";

/** @import { Decoded } from "../client/types.js" */
/** @import { Bytes } from "../lib/bytes.js" */

const PAGE_CHARACTERS = 48 * 1024;
const PAGE_LINES = 2000;
const PAGE_BYTES = 8 * 1024;
const JSON_TOKEN = /("(?:[^"\\]|\\.)*"?)(:?)|(-?\d[\d.eE+-]*|true|false|null)|[^"\dtfn-]+|./g;
/** @type {Record<string, string | undefined>} */
const FORMATS = { json: "JSON", cbor: "CBOR", protobuf: "Protobuf", encrypted: "Encrypted", binary: "Binary" };

/** @param {string} line */
const highlight = (line) =>
  [...line.matchAll(JSON_TOKEN)].flatMap(([all, text, colon, literal]) => {
    if (text) return [h("span", { class: colon ? "name" : "string" }, text), colon];
    return [literal ? h("span", { class: "literal" }, literal) : all];
  });

/**
 * @param {number} length
 * @param {string} kind
 * @param {(from: number) => {lines: HTMLElement[], next: number}} page
 */
function paged(length, kind, page) {
  const code = h("div", { class: `code ${kind}`, tabindex: 0, role: "group", "aria-label": "Value" });
  const progress = muted();
  const footer = h("footer", { class: "more" }, progress, button("Show more", more));
  let at = 0;
  function more() {
    const { lines, next } = page(at);
    code.append(...lines);
    at = next;
    fill(progress, `Showing the first ${Math.max(1, Math.floor((at / length) * 100))}%.`);
    footer.hidden = at >= length;
  }
  more();
  return [code, footer];
}

/** @type {(text: string, isJson: boolean) => HTMLElement[]} */
const textPages = (text, isJson) =>
  paged(text.length, "numbered", (from) => {
    const lines = text.slice(from, from + PAGE_CHARACTERS).split("\n", PAGE_LINES + 1);
    // Leave a line that the page cuts for the next page, unless it is the only one.
    const isCut = lines.length > 1 && (lines.length > PAGE_LINES || from + PAGE_CHARACTERS < text.length);
    if (isCut) lines.pop();
    const continues = from > 0 && text[from - 1] !== "\n";
    return {
      next: from + lines.join("\n").length + Number(isCut),
      lines: lines.map((line, i) => {
        const isRest = continues && i === 0;
        return h("div", { class: isRest && "continued" }, isJson && !isRest ? highlight(visible(line)) : visible(line));
      }),
    };
  });

/** @param {Bytes} bytes */
const hexPages = (bytes) =>
  paged(bytes.length, "hex", (from) => {
    const rows = bytes.slice(from, from + PAGE_BYTES).match(/[^]{1,16}/g) ?? [];
    const lines = rows.map((row, i) => {
      const digits = [...row].map(hexByte).join(" ").padEnd(47);
      const offset = (from + i * 16).toString(16).padStart(8, "0");
      const text = h("span", { class: "string" }, row.replace(/[^ -~]/g, "·"));
      return h("div", {}, muted(offset), `  ${digits.slice(0, 24)} ${digits.slice(24)}  `, text);
    });
    return { lines, next: from + PAGE_BYTES };
  });

/** @type {(key: Bytes, value: Bytes) => void} */
function download(key, value) {
  const url = URL.createObjectURL(new Blob([toArray(value)], { type: "application/octet-stream" }));
  const name = key.slice(key.lastIndexOf("/") + 1).replace(/[^\w.-]/g, "_");
  h("a", { href: url, download: name.slice(0, 100) || "value" }).click();
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

/**
 * Content that is not in the page until the user asks for it.
 * @param {() => HTMLElement} content
 */
export function concealed(content) {
  const element = h("div", { class: "concealed", tabindex: -1 });
  const reveal = () => {
    fill(element, content());
    element.focus();
  };
  fill(element, empty("lock", "This is a Secret.", "Its value is hidden.", button("Reveal value", reveal)));
  return element;
}

/** @type {(key: Bytes, value: Bytes, decoded: Decoded) => HTMLElement} */
export function valueView(key, value, { format, text, note, truncated, encryption }) {
  if (!value) return empty("file", "The value is empty.", "The key exists, and its value has no bytes.");
  const isStructured = text !== null && format !== "text";
  /** @type {Record<string, () => HTMLElement[]>} */
  const modes = {
    ...(isStructured && { JSON: () => textPages(text, true) }),
    Text: () => textPages(lossyText(value), false),
    Hex: () => hexPages(value),
  };
  const first = isStructured ? "JSON" : format === "text" ? "Text" : "Hex";
  const body = h("div", { class: "value-body" }, modes[first]());
  const toolbar = h(
    "div",
    { class: "toolbar" },
    segments("Format", Object.keys(modes), first, (mode) => fill(body, modes[mode]())),
    h("span", { class: "spacer" }),
    muted(size(value.length)),
    badge(FORMATS[format] ?? "Text"),
    iconButton("download", "Download value", () => download(key, value)),
  );
  const provider = encryption && `Kubernetes encrypted it with ${encryption.provider}, key ${encryption.name}.`;
  return h(
    "div",
    { class: "value" },
    toolbar,
    provider
      ? notice("info", "This value is encrypted.", label(provider))
      : note && notice("info", "Note:", label(note)),
    truncated && notice("info", "The decoded text is cut.", "Download the value to get all of it."),
    body,
  );
}
