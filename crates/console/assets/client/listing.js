// Lists the children of a prefix with Range. It skips over each folder, so the cost does not grow with the keys below.

import { fromBase64 } from "../lib/bytes.js";
import { clip, keySpan, prefixSpan, toRequest } from "../lib/spans.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Span } from "../lib/spans.js" */
/** @import { Range } from "./types.js" */
/** @typedef {{path: Bytes, isFolder: boolean, count: number}} Child */
/** @typedef {{readable: Span[], range: (request: object) => Promise<Range>}} Source */
/**
 * @typedef {object} Batch
 * @property {Child[]} children
 * @property {Bytes | null} next Where the next batch starts, or null after the last.
 * @property {Promise<unknown>} [counted] The last child's count is right once this has resolved.
 */

const BATCH = 128;

/**
 * The child of the prefix that is or holds the key.
 * @type {(prefix: Bytes, key: Bytes) => Child}
 */
export function childOf(prefix, key) {
  const slash = key.indexOf("/", prefix.length);
  return { path: slash < 0 ? key : key.slice(0, slash + 1), isFolder: slash >= 0, count: 1 };
}

/**
 * The number of readable keys in the span.
 * @type {(source: Source, span: Span) => Promise<number>}
 */
export async function countKeys({ readable, range }, span) {
  let count = 0;
  for (const part of clip(readable, span)) {
    count += Number((await range({ ...toRequest(part), count_only: true })).count ?? 0);
  }
  return count;
}

/**
 * Reads one batch of children, starting at `from`.
 * @type {(source: Source, prefix: Bytes, from: Bytes) => Promise<Batch>}
 */
export async function listChildren(source, prefix, from) {
  const whole = prefixSpan(prefix);
  /** @param {Bytes} start */
  const rest = (start) => clip(source.readable, { start: start > whole.start ? start : whole.start, end: whole.end });
  const [span, ...later] = rest(from);
  if (!span) return { children: [], next: null };
  const { kvs = [], more } = await source.range({ ...toRequest(span), limit: BATCH, keys_only: true });

  /** @type {Child[]} */
  const children = [];
  for (const { key } of kvs) {
    const [child, last] = [childOf(prefix, fromBase64(key)), children.at(-1)];
    if (last?.path === child.path) last.count++;
    else children.push(child);
  }
  const last = children.at(-1);
  if (!last || (!more && !later.length)) return { children, next: later[0]?.start ?? null };

  // The last folder may continue after this batch, or in another readable span.
  const tail = last.isFolder ? prefixSpan(last.path) : keySpan(last.path);
  const counted = last.isFolder ? countKeys(source, tail).then((count) => (last.count = count)) : undefined;
  // A caller that has given up the batch does not look at this.
  counted?.catch(() => {});
  return { children, counted, next: rest(more || tail.end > span.end ? tail.end : span.end)[0]?.start ?? null };
}
