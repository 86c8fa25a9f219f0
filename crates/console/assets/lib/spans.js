// Ranges of keys, and their intersections and unions.

import { fromBase64, toBase64 } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */
/** @typedef {{start: Bytes, end: Bytes}} Span The keys from `start` up to but without `end`. */

/** Sorts after every key, because no byte has this code. */
export const AFTER_ALL = "\u0100";

/** The smallest key: the empty key does not exist. */
const FIRST = "\0";

/** @type {(prefix: Bytes) => Span} */
export function prefixSpan(prefix) {
  let length = prefix.length;
  while (prefix[length - 1] === "\xff") length--;
  const end = length ? prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1) : AFTER_ALL;
  return { start: prefix || FIRST, end };
}

/** @type {(key: Bytes) => Span} */
export const keySpan = (key) => ({ start: key, end: `${key}\0` });

/**
 * The prefix whose keys are exactly this span, or null.
 * @param {Span} span
 */
export function prefixOf({ start, end }) {
  if (start <= FIRST && end === AFTER_ALL) return "";
  return prefixSpan(start).end === end ? start : null;
}

/** @param {Span} span */
export const toRequest = ({ start, end }) => ({
  key: toBase64(start),
  range_end: toBase64(end === AFTER_ALL ? "\0" : end),
});

/** @type {(range: {key?: string, range_end?: string}) => Span} */
export function fromRequest(range) {
  const [start, end] = [fromBase64(range.key), fromBase64(range.range_end)];
  return end ? { start: start || FIRST, end: end === "\0" ? AFTER_ALL : end } : keySpan(start);
}

/**
 * The same keys as sorted spans that neither overlap nor touch.
 * @param {Span[]} spans
 */
export function union(spans) {
  /** @type {Span[]} */
  const merged = [];
  for (const span of spans.filter((s) => s.start < s.end).sort((a, b) => (a.start < b.start ? -1 : 1))) {
    const last = merged.at(-1);
    if (!last || last.end < span.start) merged.push({ ...span });
    else if (last.end < span.end) last.end = span.end;
  }
  return merged;
}

/** @type {(spans: Span[], bounds: Span) => Span[]} */
export const clip = (spans, bounds) =>
  spans
    .map(({ start, end }) => ({
      start: start > bounds.start ? start : bounds.start,
      end: end < bounds.end ? end : bounds.end,
    }))
    .filter(({ start, end }) => start < end);

/**
 * Whether a result of `union` contains the whole span.
 * @type {(spans: Span[], span: Span) => boolean}
 */
export const covers = (spans, span) => spans.some(({ start, end }) => start <= span.start && span.end <= end);
