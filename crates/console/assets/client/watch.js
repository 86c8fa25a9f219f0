// Follows a range of keys. After a lost connection or a hidden tab, it resumes at the next revision.

import { sleep, untilVisible } from "../lib/poll.js";
import { toRequest } from "../lib/spans.js";
import { onContactChange } from "./contact.js";
import { ApiError, call, callOnce, Code, isUnanswered, send, unreachable, withLogin } from "./http.js";

/** @import { Span } from "../lib/spans.js" */
/** @import { Header, WatchEvent, WatchResponse } from "./types.js" */
/**
 * @typedef {object} Listener
 * @property {(events: WatchEvent[]) => void} events
 * @property {(isConnected: boolean) => void} connection
 * @property {(revision: string) => void} compacted Events before this revision were missed.
 * @property {(revision: string) => void} restored The cluster has another history. The watch starts anew after this.
 */

/**
 * @param {Response} response
 * @returns {AsyncGenerator<WatchResponse>}
 */
async function* messages(response) {
  if (!response.body) throw unreachable();
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let pending = ""; ;) {
    const { value } = await reader.read().catch(() => ({ value: undefined }));
    if (value === undefined) throw unreachable();
    const lines = value.split("\n");
    lines[0] = pending + lines[0];
    pending = lines.pop() ?? "";
    for (const line of lines.filter(Boolean)) {
      const { result, error } = JSON.parse(line);
      if (error) throw new ApiError(error);
      yield result;
    }
  }
}

/**
 * The responses of one watch. Throws if the server refuses it, or the connection ends.
 * @param {Span} span
 * @param {{start_revision: string, filters?: string[]}} options
 * @param {AbortSignal} signal
 * @param {Record<string, string>} [headers]
 */
export async function* responses(span, options, signal, headers) {
  const stream = new AbortController();
  const request = { create_request: { ...toRequest(span), ...options, fragment: true } };
  try {
    const response = await send("watch", request, AbortSignal.any([signal, stream.signal]), { headers });
    for await (const message of messages(response)) {
      if (message.canceled && !message.compact_revision) {
        const reason = message.cancel_reason?.replace(/^.*desc = /, "") ?? "the server canceled the watch";
        throw new ApiError({ code: Code.denied, message: reason });
      }
      yield message;
    }
  } finally {
    stream.abort();
  }
}

/** Where a watch resumes. A large revision arrives in fragments, so a stream can end inside one. */
export class Position {
  revision = 0n;
  /** @type {Header | undefined} Of the newest stream. */
  header;
  /** An index that the Raft log had reached during that stream. */
  index = 0n;
  /** @type {WatchEvent | undefined} The last event that was passed on. */
  last;
  /** The events of that revision that were passed on, and those that the current stream has sent. */
  #passed = 0;
  #sent = 0;

  /** @param {bigint} revision */
  moveTo(revision) {
    [this.revision, this.#passed, this.#sent] = [revision, 0, 0];
  }

  /** Call this when a new stream starts at `revision`. */
  restart() {
    this.#sent = 0;
  }

  /**
   * Returns the events that no earlier stream has sent.
   * @param {WatchResponse} message
   */
  advance({ events = [], fragment }) {
    const fresh = events.filter(({ kv }) => {
      if (BigInt(kv.mod_revision) !== this.revision) this.moveTo(BigInt(kv.mod_revision));
      const isFresh = ++this.#sent > this.#passed;
      if (isFresh) this.#passed++;
      return isFresh;
    });
    this.last = fresh.at(-1) ?? this.last;
    if (events.length && !fragment) this.moveTo(this.revision + 1n);
    return fresh;
  }
}

/**
 * The member that answers, and its commit index. Nothing if it refuses, as some versions of etcd do for all but root.
 * @param {AbortSignal} signal
 */
const readLog = (signal) =>
  callOnce("maintenance/status", {}, { signal }).then(
    ({ header, raftIndex }) => ({ member: header.member_id, index: BigInt(raftIndex ?? 0) }),
    (error) => {
      if (isUnanswered(error)) throw error;
    },
  );

/**
 * Whether the store no longer has the history that led to the position. A restore can keep the cluster's ID, and later
 * writes can pass the old revision. But it starts a new log, and may lack the last event. The reads are linearizable,
 * because a member that is only behind has a lower revision and index as well.
 * @type {(span: Span, position: Position, signal: AbortSignal) => Promise<boolean>}
 */
async function wasRestored(span, { header: old, index, revision, last }, signal) {
  if (!old) return false;
  const { header } = await call("kv/range", { key: toRequest(span).key, count_only: true }, signal);
  const isLower = BigInt(header.revision ?? 0) < revision - 1n || Number(header.raft_term) < Number(old.raft_term);
  if (header.cluster_id !== old.cluster_id || isLower) return true;
  const log = await readLog(signal);
  if (log && log.member === header.member_id && log.index < index) return true;
  if (!last) return false;
  try {
    const kv = (await call("kv/range", { key: last.kv.key, revision: last.kv.mod_revision }, signal)).kvs?.[0];
    return last.type === "DELETE"
      ? Boolean(kv)
      : kv?.mod_revision !== last.kv.mod_revision || kv.value !== last.kv.value;
  } catch (error) {
    if (!(error instanceof ApiError && error.code === Code.outOfRange)) throw error;
    return error.message.includes("future revision");
  }
}

/**
 * Runs until the signal aborts. Throws if the server refuses the watch.
 * @type {(span: Span, position: Position, listener: Listener, signal: AbortSignal) => Promise<void>}
 */
export async function follow(span, position, listener, signal) {
  async function connect() {
    const stream = new AbortController();
    document.addEventListener("visibilitychange", () => stream.abort(), { signal: stream.signal });
    // The stream of a frozen member or a dead host stays open, and would look live.
    onContactChange(stream.signal, () => stream.abort());
    const open = AbortSignal.any([signal, stream.signal]);
    try {
      position.restart();
      const options = { start_revision: String(position.revision) };
      for await (const message of responses(span, options, open)) {
        const isRestored = message.created && (await wasRestored(span, position, open));
        // The position may belong to the next view by now.
        if (signal.aborted) return;
        if (message.compact_revision) {
          position.moveTo(BigInt(message.compact_revision));
          position.last = undefined;
          return listener.compacted(message.compact_revision);
        }
        if (message.created) {
          const { revision = "0" } = (position.header = message.header);
          if (isRestored || !position.revision) position.moveTo(BigInt(revision) + 1n);
          if (isRestored) {
            [position.last, position.index] = [undefined, 0n];
            return listener.restored(revision);
          }
          const log = await readLog(open);
          if (signal.aborted) return;
          position.index = log?.index ?? position.index;
          listener.connection(true);
        }
        listener.events(position.advance(message));
      }
    } finally {
      stream.abort();
    }
  }

  while (!signal.aborted) {
    try {
      await withLogin(connect, signal);
    } catch (error) {
      if (!isUnanswered(error)) throw error;
      if (signal.aborted) return;
      listener.connection(false);
      if (!document.hidden) await sleep(1000, signal);
    }
    await untilVisible(signal);
  }
}
