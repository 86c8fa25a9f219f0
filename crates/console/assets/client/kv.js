// Reads keys, and changes them by compare-and-swap.

import { toBase64 } from "../lib/bytes.js";
import { prefixSpan, toRequest } from "../lib/spans.js";
import { call, Code, hasCode } from "./http.js";
import { identity } from "./identity.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Source } from "./listing.js" */
/** @import { KeyValue } from "./types.js" */
/** @typedef {{succeeded: boolean, current?: KeyValue}} Swap After a conflict, `current` is the key as it is now. */

/** @type {(signal: AbortSignal) => Source} */
export const keySource = (signal) => ({
  readable: identity.readable,
  range: (request) => call("kv/range", request, signal),
});

/** @type {(key: Bytes, signal: AbortSignal, revision?: string, keysOnly?: boolean) => Promise<KeyValue | undefined>} */
export async function getKey(key, signal, revision, keysOnly) {
  return (await call("kv/range", { key: toBase64(key), revision, keys_only: keysOnly }, signal)).kvs?.[0];
}

/**
 * Up to `limit` versions before this one, newest first and without values, and the reason why there are no more.
 * @param {Bytes} key
 * @param {KeyValue} newest
 * @param {number} limit
 * @param {AbortSignal} signal
 * @returns {Promise<{versions: KeyValue[], end: "created" | "compacted" | "limit"}>}
 */
export async function olderVersions(key, newest, limit, signal) {
  const versions = [];
  for (let kv = newest; kv.version !== "1";) {
    if (versions.length === limit) return { versions, end: "limit" };
    const older = await getKey(key, signal, String(BigInt(kv.mod_revision) - 1n), true).catch((error) => {
      if (!hasCode(error, Code.outOfRange)) throw error;
    });
    if (!older) return { versions, end: "compacted" };
    versions.push((kv = older));
  }
  return { versions, end: "created" };
}

/** @type {(key: Bytes, seen: KeyValue | undefined, operation: object, signal: AbortSignal) => Promise<Swap>} */
async function swap(key, seen, operation, signal) {
  const request = {
    compare: [{ key: toBase64(key), target: "MOD", result: "EQUAL", mod_revision: seen?.mod_revision ?? "0" }],
    success: [operation],
    failure: [{ request_range: { key: toBase64(key) } }],
  };
  const { succeeded = false, responses } = await call("kv/txn", request, signal);
  return { succeeded, current: responses?.[0]?.response_range?.kvs?.[0] };
}

/**
 * Writes the value if the key is still as it was seen. The key keeps its lease.
 * @type {(key: Bytes, value: Bytes, seen: KeyValue | undefined, signal: AbortSignal) => Promise<Swap>}
 */
export function putKey(key, value, seen, signal) {
  const put = { key: toBase64(key), value: toBase64(value), ignore_lease: Boolean(seen?.lease) };
  return swap(key, seen, { request_put: put }, signal);
}

/** @type {(key: Bytes, seen: KeyValue, signal: AbortSignal) => Promise<Swap>} */
export const deleteKey = (key, seen, signal) =>
  swap(key, seen, { request_delete_range: { key: toBase64(key) } }, signal);

/** @type {(prefix: Bytes, signal: AbortSignal) => Promise<{count: number, revision: string}>} */
export async function countPrefix(prefix, signal) {
  const { count, header } = await call("kv/range", { ...toRequest(prefixSpan(prefix)), count_only: true }, signal);
  return { count: Number(count ?? 0), revision: header.revision ?? "0" };
}

/**
 * Deletes the prefix unless it has a key that was created after the revision. Returns how many, or null.
 * @type {(prefix: Bytes, revision: string, signal: AbortSignal) => Promise<number | null>}
 */
export async function deletePrefix(prefix, revision, signal) {
  const range = toRequest(prefixSpan(prefix));
  const request = {
    compare: [{ ...range, target: "CREATE", result: "LESS", create_revision: String(BigInt(revision) + 1n) }],
    success: [{ request_delete_range: range }],
  };
  const { succeeded, responses } = await call("kv/txn", request, signal);
  return succeeded ? Number(responses?.[0]?.response_delete_range?.deleted ?? 0) : null;
}
