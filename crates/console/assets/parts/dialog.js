// A modal form.

import { mayBeApplied } from "../client/http.js";
import { fill, h } from "../lib/dom.js";
import { button } from "./controls.js";
import { errorNotice } from "./states.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @typedef {object} Form
 * @property {(...content: Child[]) => void} say Shows a message above the buttons.
 * @property {HTMLButtonElement} submit
 */

/**
 * The dialog for a new login opens over the one that waits for it.
 * @param {HTMLElement} dialog
 */
const isOnTop = (dialog) => dialog === [...document.querySelectorAll("dialog")].at(-1);

/**
 * Opens a dialog. It closes when `action` returns true, and stays open with the error if `action` throws.
 * A request that was sent cannot be taken back, so nothing closes the dialog while `action` runs.
 * @param {{title: string, verb: string, danger?: boolean, wide?: boolean, signal: AbortSignal}} options
 * @param {Child} body
 * @param {(form: Form) => Promise<boolean>} action
 * @returns {Form}
 */
export function openDialog({ title, verb, danger, wide, signal }, body, action) {
  const message = h("div", { class: "stack", tabindex: -1 });
  const submit = h("button", { class: `button ${danger ? "destructive" : "primary"}` }, verb);
  // The second click of a double click must not confirm a conflict that the first one found.
  submit.onclick = ({ detail }) => detail < 2;
  const cancel = button("Cancel", () => dialog.close());
  const progress = h("span", { class: "muted", role: "status" });
  /** @type {Form} */
  const form = { say: (...content) => fill(message, ...content), submit };

  const doubt = h("p", {}, "An earlier attempt got no answer, and may have been applied.");
  let isInDoubt = false;

  /** @param {boolean} isBusy */
  function setBusy(isBusy) {
    if (isBusy && document.activeElement === cancel) submit.focus();
    submit.ariaDisabled = isBusy ? "true" : null;
    cancel.disabled = isBusy;
    fill(progress, isBusy && "Waiting for the cluster…");
  }

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (cancel.disabled) return;
    const wasInDoubt = isInDoubt;
    setBusy(true);
    try {
      if (await action(form)) dialog.close();
      // After a conflict the same button overwrites, so another press of Enter must not reach it.
      else if (submit.classList.contains("destructive")) message.focus();
    } catch (error) {
      form.say(errorNotice(error), mayBeApplied(error) && h("p", {}, "The change may have been applied."));
      if (mayBeApplied(error)) [isInDoubt, cancel.textContent] = [true, "Close"];
    }
    // A conflict says that nothing was changed, but it may be with that attempt.
    if (wasInDoubt) message.append(doubt);
    setBusy(false);
    if (!signal.aborted) return;
    // The view was left meanwhile. Only the outcome remains.
    fill(content, message);
    submit.remove();
    cancel.textContent = "Close";
  }

  const content = h("div", { class: "dialog-body" }, body, message);
  const dialog = h(
    "dialog",
    { class: wide ? "wide" : null, "aria-label": title },
    h("form", { onsubmit }, h("h2", {}, title), content, h("footer", {}, progress, cancel, submit)),
  );
  if (signal.aborted) return form;
  const close = () => cancel.disabled || dialog.close();
  /** @param {KeyboardEvent} event */
  const holdEscape = (event) => event.key === "Escape" && cancel.disabled && isOnTop(dialog) && event.preventDefault();
  // A browser lets a page refuse only the first of two `cancel` events.
  addEventListener("keydown", holdEscape);
  dialog.oncancel = () => !cancel.disabled;
  signal.addEventListener("abort", close);
  dialog.onclose = () => {
    signal.removeEventListener("abort", close);
    removeEventListener("keydown", holdEscape);
    dialog.remove();
  };
  document.body.append(dialog);
  dialog.showModal();
  return form;
}
