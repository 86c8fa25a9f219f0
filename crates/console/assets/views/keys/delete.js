// Asks before a key or a prefix is deleted, and asks again if it has changed since.

import { countPrefix, deleteKey, deletePrefix } from "../../client/kv.js";
import { shortKey } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { counted } from "../../lib/format.js";
import { muted } from "../../parts/controls.js";
import { openDialog } from "../../parts/dialog.js";
import { errorNotice, notice, toast } from "../../parts/states.js";

/** @import { KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */

/** @type {(key: Bytes, seen: KeyValue, signal: AbortSignal, deleted: () => void) => void} */
export function confirmDeleteKey(key, seen, signal, deleted) {
  const body = h("p", { class: "mono quoted" }, shortKey(key));
  openDialog({ title: "Delete this key?", verb: "Delete", danger: true, signal }, body, async ({ say, submit }) => {
    const { succeeded, current } = await deleteKey(key, seen);
    if (!succeeded && current) {
      seen = current;
      submit.textContent = "Delete anyway";
      say(notice("blocker", `Conflict: the key was changed at revision ${seen.mod_revision}.`, "It was not deleted."));
      return false;
    }
    toast(succeeded ? "Deleted." : "The key was already deleted.");
    deleted();
    return true;
  });
}

/** @type {(prefix: Bytes, signal: AbortSignal, deleted: () => void) => void} */
export function confirmDeletePrefix(prefix, signal, deleted) {
  const sentence = h("p", { role: "status" }, "Counting the keys that start with:");
  const body = [
    sentence,
    h("p", { class: "mono quoted" }, shortKey(prefix)),
    muted("Keys that are modified before you confirm are deleted too."),
  ];
  let revision = "";

  async function count() {
    const found = await countPrefix(prefix, signal);
    const keys = counted(found.count, "key");
    fill(sentence, "This deletes ", h("strong", {}, keys), " with the prefix:");
    Object.assign(form.submit, { textContent: `Delete ${keys}`, disabled: false });
    revision = found.revision;
  }

  const form = openDialog({ title: "Delete this prefix?", verb: "Delete", danger: true, signal }, body, async () => {
    const removed = await deletePrefix(prefix, revision);
    if (removed === null) {
      const problem = await count().catch(errorNotice);
      form.say(
        notice("blocker", "Conflict: keys were created since the count.", "Nothing was deleted."),
        problem || null,
      );
      return false;
    }
    toast(`Deleted ${counted(removed, "key")}.`);
    deleted();
    return true;
  });
  form.submit.disabled = true;
  count().catch((error) => form.say(errorNotice(error)));
}
