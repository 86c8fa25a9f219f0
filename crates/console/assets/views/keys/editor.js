// Creates or edits a key. A write that would overwrite someone else's change shows that change instead.

import { putKey } from "../../client/kv.js";
import { fromBase64, fromHex, fromText, parseKey, shortKey, showKey, toHex, toText } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { hexId } from "../../lib/format.js";
import { field, input, segments } from "../../parts/controls.js";
import { openDialog } from "../../parts/dialog.js";
import { diffView } from "../../parts/diff.js";
import { load, notice, toast } from "../../parts/states.js";

/** @import { KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Form } from "../../parts/dialog.js" */

/**
 * The value as text, or null if a text area would change it or hide a part of it.
 * @param {Bytes} value
 */
function editableText(value) {
  const text = toText(value);
  return text === null || /[^\P{Cc}\n\t]/u.test(text) ? null : text;
}

/** @type {(initial: Bytes, focus: boolean) => {element: HTMLElement, read: () => Bytes | null}} */
function valueField(initial, focus) {
  const text = editableText(initial);
  /** @type {"Text" | "Hex"} */
  let mode = text === null ? "Hex" : "Text";
  const area = h("textarea", { "aria-label": "Value", spellcheck: "false", rows: 12, autofocus: focus });
  const hint = h("p", { class: "muted", role: "status" });
  area.value = text ?? toHex(initial);
  area.setSelectionRange(0, 0);

  function read() {
    const value = mode === "Text" ? fromText(area.value) : fromHex(area.value);
    hint.textContent = value === null ? "Hex needs two digits, 0 to f, for each byte." : "";
    return value;
  }

  const modes = segments("Encoding", /** @type {const} */ (["Text", "Hex"]), mode, (choice) => {
    const value = read();
    if (value === null) return false;
    const converted = choice === "Hex" ? toHex(value) : editableText(value);
    if (converted === null) {
      hint.textContent = "This value has control characters or is not UTF-8, so it can only be edited as hex.";
      return false;
    }
    [mode, area.value] = [choice, converted];
    return true;
  });
  return { element: h("div", { class: "field" }, h("div", {}, h("span", {}, "Value"), modes), area, hint), read };
}

/** @type {(form: Form, seen: KeyValue | undefined, current: KeyValue | undefined, signal: AbortSignal) => void} */
function showConflict({ say, submit }, seen, current, signal) {
  submit.textContent = current ? "Overwrite" : "Create again";
  submit.className = "button destructive";
  if (!current) return say(notice("blocker", "Conflict: the key was deleted.", "Nothing was saved."));
  const what = seen ? `the key was changed at revision ${current.mod_revision}` : "the key already exists";
  say(
    notice("blocker", `Conflict: ${what}.`, "Nothing was saved. The other change is below."),
    load(h("div", { class: "card" }), signal, () => diffView(seen, current, signal)),
  );
}

/**
 * What a put does to the lease of a key that the user saw as `seen`, and that is now `current`.
 * @type {(seen: KeyValue | undefined, current: KeyValue | undefined) => string}
 */
function leaseEffect(seen, current) {
  if (current?.lease)
    return current.lease === seen?.lease
      ? "The key keeps its lease."
      : `The key now has the lease ${hexId(current.lease)}, and keeps it.`;
  return seen?.lease ? "The key will have no lease, so it will not expire." : "";
}

/**
 * Without `seen`, creates a key whose name starts as `key`.
 * @param {{key: Bytes, seen?: KeyValue, signal: AbortSignal, saved: (key: Bytes) => void}} options
 */
export function editKey({ key, seen, signal, saved }) {
  const name = input({ class: "mono", required: true, value: showKey(key) });
  const value = valueField(fromBase64(seen?.value), Boolean(seen));
  const lease = h("p", { class: "muted", role: "status" }, leaseEffect(seen, seen));
  const body = [seen ? h("p", { class: "mono" }, shortKey(key)) : field("Key", name), value.element, lease];
  const verb = seen ? "Save" : "Create";
  let expected = seen;
  const { say, submit } = openDialog(
    { title: seen ? "Edit key" : "New key", verb, wide: true, signal },
    body,
    async (form) => {
      const [target, bytes] = [seen ? key : parseKey(name.value), value.read()];
      if (bytes === null) return false;
      const { succeeded, current } = await putKey(target, bytes, expected);
      if (succeeded) {
        toast(seen ? "Saved." : "Created.");
        saved(target);
      } else {
        showConflict(form, expected, current, signal);
        expected = current;
        lease.textContent = leaseEffect(seen, current);
      }
      return succeeded;
    },
  );
  name.setSelectionRange(name.value.length, name.value.length);
  // A conflict was about the old name.
  name.oninput = () => {
    expected = undefined;
    lease.textContent = "";
    Object.assign(submit, { textContent: verb, className: "button primary" });
    say();
  };
}
