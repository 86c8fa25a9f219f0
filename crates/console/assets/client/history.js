// Reads what history still has: the versions of a key, and the deletions under a prefix.

import { fromBase64 } from "../lib/bytes.js";
import { KEY_BYTES_MAX } from "../lib/events.js";
import { keySpan, toRequest } from "../lib/spans.js";
import { ApiError, call, Code, hasCode, withLogin } from "./http.js";
import { getKey } from "./kv.js";
import { responses } from "./watch.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Span } from "../lib/spans.js" */
/** @import { KeyValue } from "./types.js" */
/** @typedef {{key: Bytes, revision: string}} Deletion */
/**
 * @typedef {object} Search
 * @property {Deletion[]} deletions The newest, oldest first.
 * @property {number} count Of all that were found.
 * @property {bigint} from The first revision that was searched.
 * @property {bigint} to The last one.
 * @property {"start" | "compacted" | "depth" | "time"} end Why no more was searched.
 */

const DELETIONS_MAX = 100;
const SEARCH_MS = 20_000;

/**
 * The revision of the last compaction, if that is above the given one. Only a watch reports it.
 * @type {(key: Bytes, revision: string, signal: AbortSignal) => Promise<string | undefined>}
 */
async function compactedAt(key, revision, signal) {
  const limit = AbortSignal.any([signal, AbortSignal.timeout(SEARCH_MS)]);
  for await (const message of responses(keySpan(key), { start_revision: revision }, limit)) {
    if (!message.created) return message.compact_revision;
  }
  return undefined;
}

/**
 * The key as of a revision. A compaction keeps the version that is current then, but not the revision that wrote it.
 * @type {(key: Bytes, revision: string | undefined, signal: AbortSignal) => Promise<KeyValue | undefined>}
 */
export async function getVersion(key, revision, signal) {
  try {
    return await getKey(key, signal, revision);
  } catch (error) {
    if (!(revision && error instanceof ApiError && error.message.includes("has been compacted"))) throw error;
    const oldest = await withLogin(() => compactedAt(key, revision, signal), signal);
    const kv = oldest && (await getKey(key, signal, oldest));
    if (!kv || BigInt(kv.mod_revision) > BigInt(revision)) throw error;
    return kv;
  }
}

/**
 * The last version that follows this one without a deletion between them, and the revision of the deletion after it.
 * @type {(key: Bytes, kv: KeyValue, signal: AbortSignal) => Promise<{newest: KeyValue, deletedAt?: bigint}>}
 */
export async function lastVersion(key, kv, signal) {
  const { header, kvs: [current] = [] } = await call("kv/range", { key: kv.key, keys_only: true }, signal);
  if (current?.create_revision === kv.create_revision) return { newest: current };
  // A binary search: the key has this create revision at `low`, and no longer at `high`.
  let [newest, low, high] = [kv, BigInt(kv.mod_revision), BigInt(header.revision ?? 0)];
  while (high - low > 1n) {
    const middle = (low + high) / 2n;
    const found = await getKey(key, signal, String(middle), true).catch((error) => {
      if (!hasCode(error, Code.outOfRange)) throw error;
      // This version was read, so it has outlasted the compaction.
      return newest;
    });
    if (found && found.create_revision === kv.create_revision) [newest, low] = [found, middle];
    else high = middle;
  }
  return { newest, deletedAt: high };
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

/**
 * The deletions in the last `depth` revisions. The search is bounded in time, and its result in keys and bytes.
 * @type {(span: Span, depth: bigint, signal: AbortSignal) => Promise<Search>}
 */
export async function findDeletions(span, depth, signal) {
  const { header } = await call("kv/range", { key: toRequest(span).key, count_only: true }, signal);
  const to = BigInt(header.revision ?? 1);
  const limit = AbortSignal.any([signal, AbortSignal.timeout(SEARCH_MS)]);

  /** @type {(from: bigint, end: Search["end"]) => Promise<Search>} */
  async function replay(from, end) {
    /** @type {Search} */
    const search = { deletions: [], count: 0, from, to, end };
    if (from > to) return search;
    // A compaction also removes the value that its own revision has deleted. Starting earlier reports that one too.
    const options = { start_revision: String(from - 1n), filters: ["NOPUT"] };
    let keyBytes = 0;
    try {
      for await (const message of responses(span, options, limit, { "X-Rusd-Progress": "1" })) {
        const { created, events = [], compact_revision: compacted } = message;
        if (compacted) return replay(BigInt(compacted) + 1n, "compacted");
        // Progress is reported after all earlier events.
        if (!created && !events.length && BigInt(message.header.revision ?? 0) >= to) break;
        for (const { kv } of events) {
          if (BigInt(kv.mod_revision) > to) return search;
          if (BigInt(kv.mod_revision) < from) continue;
          const key = fromBase64(kv.key);
          search.deletions.push({ key, revision: kv.mod_revision });
          search.count++;
          keyBytes += key.length;
          while (search.deletions.length > DELETIONS_MAX || keyBytes > KEY_BYTES_MAX) {
            keyBytes -= search.deletions.shift()?.key.length ?? 0;
          }
        }
      }
    } catch (error) {
      if (signal.aborted || !limit.aborted) throw error;
      search.end = "time";
    }
    return search;
  }

  // Revision 2 is the first write.
  return withLogin(() => (to - depth > 1n ? replay(to - depth + 1n, "depth") : replay(2n, "start")), signal);
}
