// The newest events of a watch, within fixed bounds. Of a value, only the beginning is kept.

import { fromBase64, label, lossyText, showKey } from "./bytes.js";

/** @import { WatchEvent } from "../client/types.js" */
/** @import { Bytes } from "./bytes.js" */
/**
 * @typedef {object} Entry
 * @property {"Create" | "Update" | "Delete"} type
 * @property {Bytes} key
 * @property {string} revision
 * @property {number} time When the page received it.
 * @property {number} size
 * @property {string} preview
 * @property {Bytes} head What a filter searches of the value.
 * @property {string} [text] All that a filter searches. It is made on first use.
 */

export const EVENTS_MAX = 1000;
export const KEY_BYTES_MAX = 4 << 20;
export const SEARCHED_BYTES = 4096;
const PREVIEW_BYTES = 120;

/**
 * The kind in Kubernetes' envelope. It follows the magic number and the API version, each with a length of one byte.
 * @param {Bytes} head
 */
function kindOf(head) {
  const at = 8 + head.charCodeAt(7);
  const kind = head.slice(at + 2, at + 2 + head.charCodeAt(at + 1));
  return /^\w+$/.test(kind) ? kind : "Object";
}

/**
 * Whether a value that was not decoded should be hidden.
 * @type {(key: Bytes, value: Bytes) => boolean}
 */
export const maybeSecret = (key, value) =>
  key.includes("/secrets/") || kindOf(value) === "Secret" || /"kind"\s*:\s*"Secret"/.test(value);

/** @param {Bytes} bytes */
const oneLine = (bytes) => label(lossyText(bytes).replace(/\s+/g, " "));

/** @param {Bytes} value */
function preview(value) {
  // Joining the characters copies them. A slice would keep the whole value in memory.
  const head = [...value.slice(0, PREVIEW_BYTES)].join("");
  if (head.startsWith("k8s:enc:")) return "Encrypted";
  if (head.startsWith("k8s\0")) return `${kindOf(head)} in protobuf`;
  if (head.startsWith("\xd9\xd9\xf7")) return "CBOR";
  return oneLine(head);
}

/**
 * Whether the event has all of the words, which are in lower case.
 * @type {(entry: Entry, words: string[]) => boolean}
 */
export function matches(entry, words) {
  const { type, key, preview, head } = entry;
  const text = () => (entry.text ??= `${type} ${showKey(key)} ${preview} ${oneLine(head)}`.toLowerCase());
  return words.every((word) => text().includes(word));
}

export class EventLog {
  /** @type {Entry[]} Oldest first. */
  entries = [];
  received = 0;
  #keyBytes = 0;

  /** @type {(events: WatchEvent[], time: number) => void} */
  add(events, time) {
    this.received += events.length;
    for (const { type, kv } of events.slice(-EVENTS_MAX)) {
      const [key, value] = [fromBase64(kv.key), fromBase64(kv.value)];
      const isSecret = maybeSecret(key, value);
      // Decoding again makes a copy, as `preview` does.
      const head = isSecret ? "" : fromBase64(kv.value?.slice(0, Math.ceil(SEARCHED_BYTES / 3) * 4));
      this.entries.push({
        type: type === "DELETE" ? "Delete" : kv.version === "1" ? "Create" : "Update",
        key,
        revision: kv.mod_revision,
        time,
        size: value.length,
        preview: value && (isSecret ? "Secret, hidden" : preview(value)),
        head: head.slice(0, SEARCHED_BYTES),
      });
      this.#keyBytes += key.length;
      while (this.entries.length > EVENTS_MAX || this.#keyBytes > KEY_BYTES_MAX) {
        this.#keyBytes -= this.entries.shift()?.key.length ?? 0;
      }
    }
  }
}
