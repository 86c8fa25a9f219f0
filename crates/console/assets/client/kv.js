// Reads keys, and changes them by compare-and-swap.

import { toBase64 } from "../lib/bytes.js";
import { prefixSpan, toRequest } from "../lib/spans.js";
import { call, write } from "./http.js";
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

/** @type {(key: Bytes, seen: KeyValue | undefined, operation: object) => Promise<Swap>} */
async function swap(key, seen, operation) {
  const request = {
    compare: [{ key: toBase64(key), target: "MOD", result: "EQUAL", mod_revision: seen?.mod_revision ?? "0" }],
    success: [operation],
    failure: [{ request_range: { key: toBase64(key) } }],
  };
  const { succeeded = false, responses } = await write("kv/txn", request);
  return { succeeded, current: responses?.[0]?.response_range?.kvs?.[0] };
}

/**
 * Writes the value if the key is still as it was seen. A key that exists keeps its lease, and a new one gets `lease`.
 * @type {(key: Bytes, value: Bytes, seen: KeyValue | undefined, lease?: string) => Promise<Swap>}
 */
export function putKey(key, value, seen, lease) {
  const leasing = seen ? { ignore_lease: Boolean(seen.lease) } : { lease };
  return swap(key, seen, { request_put: { key: toBase64(key), value: toBase64(value), ...leasing } });
}

/** @type {(key: Bytes, seen: KeyValue) => Promise<Swap>} */
export const deleteKey = (key, seen) => swap(key, seen, { request_delete_range: { key: toBase64(key) } });

/** @type {(prefix: Bytes, signal: AbortSignal) => Promise<{count: number, revision: string}>} */
export async function countPrefix(prefix, signal) {
  const { count, header } = await call("kv/range", { ...toRequest(prefixSpan(prefix)), count_only: true }, signal);
  return { count: Number(count ?? 0), revision: header.revision ?? "0" };
}

/**
 * Deletes the prefix unless it has a key that was created after the revision. Returns how many, or null.
 * @type {(prefix: Bytes, revision: string) => Promise<number | null>}
 */
export async function deletePrefix(prefix, revision) {
  const range = toRequest(prefixSpan(prefix));
  const request = {
    compare: [{ ...range, target: "CREATE", result: "LESS", create_revision: String(BigInt(revision) + 1n) }],
    success: [{ request_delete_range: range }],
  };
  const { succeeded, responses } = await write("kv/txn", request);
  return succeeded ? Number(responses?.[0]?.response_delete_range?.deleted ?? 0) : null;
}
