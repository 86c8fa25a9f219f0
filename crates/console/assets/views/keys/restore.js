// Makes an old version of a key the current one, by compare-and-swap.

import { getVersion } from "../../client/history.js";
import { call, Code, hasCode } from "../../client/http.js";
import { mayChange } from "../../client/identity.js";
import { getKey, putKey } from "../../client/kv.js";
import { fromBase64, shortKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { hexId } from "../../lib/format.js";
import { keySpan } from "../../lib/spans.js";
import { button, muted } from "../../parts/controls.js";
import { openDialog } from "../../parts/dialog.js";
import { diffView } from "../../parts/diff.js";
import { load, notice, toast } from "../../parts/states.js";

/** @import { KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Pane } from "./view.js" */
/** @typedef {{version: KeyValue, current?: KeyValue, lease?: string}} Plan `lease` is for a key that is created. */

/** @type {(key: Bytes, version: KeyValue, signal: AbortSignal) => Promise<Plan>} */
async function readPlan(key, version, signal) {
  const current = await getKey(key, signal);
  if (current || !version.lease) return { version, current };
  const { grantedTTL } = await call("lease/timetolive", { ID: version.lease }, signal);
  return { version, lease: grantedTTL && version.lease };
}

/** @param {Plan} plan */
function leaseEffect({ version, current, lease }) {
  if (current?.lease) return muted(`The key keeps its present lease, ${hexId(current.lease)}.`);
  if (lease) return muted(`The key gets its lease ${hexId(lease)} again, and expires with it.`);
  if (!version.lease) return null;
  const cause = current
    ? "This version had a lease, and the key now has none."
    : "The lease of this version has ended.";
  return notice("warning", cause, "The restored key will not expire.");
}

/** @type {(key: Bytes, revision: string, pane: Pane) => void} */
function confirmRestore(key, revision, { signal, changed }) {
  const preview = h("div", { class: "stack" });
  /** @type {Plan | undefined} What the dialog shows. */
  let shown;
  /** @type {KeyValue | undefined} It is read once, because after a compaction this is the only copy. */
  let version;

  function showPlan() {
    shown = undefined;
    form.submit.disabled = true;
    load(preview, signal, async () => {
      version ??= await getVersion(key, revision, signal);
      if (!version) throw new Error(`The key did not exist at revision ${revision}.`);
      const plan = await readPlan(key, version, signal);
      const { current } = plan;
      const effect = current
        ? `The value of revision ${version.mod_revision} replaces that of revision ${current.mod_revision}.`
        : `The key is created again, with the value of revision ${version.mod_revision}.`;
      const difference = h("div", { class: "card" }, await diffView(current, version, signal));
      [shown, form.submit.disabled] = [plan, false];
      return [h("p", {}, effect), leaseEffect(plan), difference];
    });
  }

  const body = [h("p", { class: "mono quoted" }, shortKey(key)), preview];
  const options = { title: "Restore this version?", verb: "Restore", danger: true, wide: true, signal };
  const form = openDialog(options, body, async ({ say }) => {
    if (!shown) return false;
    const swap = await putKey(key, fromBase64(shown.version.value), shown.current, shown.lease).catch((error) => {
      if (!hasCode(error, Code.notFound)) throw error;
    });
    if (swap?.succeeded) {
      toast("Restored.");
      changed({ key });
      return true;
    }
    const what = swap ? `the key was ${swap.current ? "changed" : "deleted"}` : "the lease has ended";
    say(notice("blocker", `Conflict: ${what} meanwhile.`, "Nothing was restored. Check the change again."));
    showPlan();
    return false;
  });
  showPlan();
}

/**
 * Nothing if the user may not change the key.
 * @type {(text: string, key: Bytes, revision: string, pane: Pane) => HTMLElement | false}
 */
export const restoreButton = (text, key, revision, pane) =>
  mayChange(keySpan(key)) && button(text, () => confirmRestore(key, revision, pane), { icon: "restore" });
