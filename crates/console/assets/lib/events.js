// The newest events of a watch, within fixed bounds. Of a value, only a preview is kept.

import { fromBase64, label, lossyText, shortKey } from "./bytes.js";

/** @import { WatchEvent } from "../client/types.js" */
/** @import { Bytes } from "./bytes.js" */
/**
 * @typedef {object} Entry
 * @property {"Create" | "Update" | "Delete"} type
 * @property {Bytes} key
 * @property {string} name
 * @property {string} revision
 * @property {number} time When the page received it.
 * @property {number} size
 * @property {string} preview
 */

export const EVENTS_MAX = 1000;
export const KEY_BYTES_MAX = 4 << 20;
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

/** @type {(key: Bytes, value: Bytes) => string} */
export function preview(key, value) {
  // Joining the characters copies them. A slice would keep the whole value in memory.
  const head = [...value.slice(0, PREVIEW_BYTES)].join("");
  if (maybeSecret(key, value)) return "Secret, hidden";
  if (head.startsWith("k8s:enc:")) return "Encrypted";
  if (head.startsWith("k8s\0")) return `${kindOf(head)} in protobuf`;
  if (head.startsWith("\xd9\xd9\xf7")) return "CBOR";
  return label(lossyText(head).replace(/\s+/g, " "));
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
      this.entries.push({
        type: type === "DELETE" ? "Delete" : kv.version === "1" ? "Create" : "Update",
        key,
        name: shortKey(key),
        revision: kv.mod_revision,
        time,
        size: value.length,
        preview: value && preview(key, value),
      });
      this.#keyBytes += key.length;
      while (this.entries.length > EVENTS_MAX || this.#keyBytes > KEY_BYTES_MAX) {
        this.#keyBytes -= this.entries.shift()?.key.length ?? 0;
      }
    }
  }
}
