// Follows a range of keys. After a lost connection or a hidden tab, it resumes at the next revision.

import { sleep, untilVisible } from "../lib/poll.js";
import { toRequest } from "../lib/spans.js";
import { ApiError, Code, hasCode, send, unreachable, withLogin } from "./http.js";

/** @import { Span } from "../lib/spans.js" */
/** @import { WatchEvent, WatchResponse } from "./types.js" */
/**
 * @typedef {object} Listener
 * @property {(events: WatchEvent[]) => void} events
 * @property {(isConnected: boolean) => void} connection
 * @property {(revision: string) => void} compacted Events before this revision were missed.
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

/** Where a watch resumes. A large revision arrives in fragments, so a stream can end inside one. */
export class Position {
  revision = 0n;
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
    if (events.length && !fragment) this.moveTo(this.revision + 1n);
    return fresh;
  }
}

/**
 * Runs until the signal aborts. Throws if the server refuses the watch.
 * @type {(span: Span, listener: Listener, signal: AbortSignal) => Promise<void>}
 */
export async function follow(span, listener, signal) {
  const position = new Position();

  async function connect() {
    const stream = new AbortController();
    document.addEventListener("visibilitychange", () => stream.abort(), { signal: stream.signal });
    try {
      position.restart();
      const request = {
        create_request: { ...toRequest(span), start_revision: String(position.revision), fragment: true },
      };
      for await (const message of messages(await send("watch", request, AbortSignal.any([signal, stream.signal])))) {
        if (message.compact_revision) {
          position.moveTo(BigInt(message.compact_revision));
          return listener.compacted(message.compact_revision);
        }
        if (message.canceled) {
          const reason = message.cancel_reason?.replace(/^.*desc = /, "") ?? "the server canceled the watch";
          throw new ApiError({ code: Code.denied, message: reason });
        }
        if (message.created) {
          position.revision ||= BigInt(message.header.revision ?? 0) + 1n;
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
      if (!hasCode(error, Code.unavailable)) throw error;
      if (signal.aborted) return;
      listener.connection(false);
      if (!document.hidden) await sleep(1000, signal);
    }
    await untilVisible(signal);
  }
}
