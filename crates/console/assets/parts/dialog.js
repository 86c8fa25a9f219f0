// A modal form.

import { mayBeApplied } from "../client/http.js";
import { fill, h, rememberFocus } from "../lib/dom.js";
import { markStale } from "../lib/route.js";
import { button } from "./controls.js";
import { errorNotice } from "./states.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @typedef {object} Form
 * @property {(...content: Child[]) => void} say Shows a message above the buttons.
 * @property {HTMLButtonElement} submit
 * @property {Promise<void>} closed
 */

/**
 * The dialog for a new login opens over the one that waits for it.
 * @param {HTMLElement} dialog
 */
const isOnTop = (dialog) => dialog === [...document.querySelectorAll("dialog[open]")].at(-1);

/** @type {Map<HTMLDialogElement, {isEdited: () => boolean, isBusy: () => boolean}>} */
const dialogs = new Map();

/** Whether an open dialog has typed text that is not saved. */
export const hasEdits = () => [...dialogs].some(([dialog, { isEdited }]) => dialog.open && isEdited());

/** The dialogs with such text that wait for the user. One that waits for its request stays open in any case. */
export const idleEdits = () =>
  [...dialogs].filter(([dialog, { isEdited, isBusy }]) => dialog.open && isEdited() && !isBusy()).map(([it]) => it);

/**
 * Asks whether to discard the typed text, and closes those dialogs if so. Resolves to the answer.
 * @type {(signal: AbortSignal, edited: HTMLDialogElement[]) => Promise<boolean>}
 */
export function askToDiscard(signal, edited) {
  const options = { title: "Discard your changes?", verb: "Discard", dismissal: "Keep editing", danger: true, signal };
  let isConfirmed = false;
  const form = openDialog(options, h("p", {}, "What you have typed is not saved."), async () => (isConfirmed = true));
  return form.closed.then(() => {
    if (isConfirmed) edited.forEach((dialog) => dialog.close());
    return isConfirmed;
  });
}

/**
 * Opens a dialog. It closes when `action` returns true, and stays open with the error if `action` throws.
 * A request that was sent cannot be taken back, so nothing closes the dialog while `action` runs.
 * If it is closed after a conflict or an error, the view behind it reads its data again.
 * @param {{title: string, verb: string, dismissal?: string, danger?: boolean, wide?: boolean,
 *   signal: AbortSignal}} options
 * @param {Child} body
 * @param {(form: Form) => Promise<boolean>} action
 * @returns {Form}
 */
export function openDialog({ title, verb, dismissal = "Cancel", danger, wide, signal }, body, action) {
  const message = h("div", { class: "stack", tabindex: -1 });
  const submit = h("button", { class: `button ${danger ? "destructive" : "primary"}` }, verb);
  // The second click of a double click must not confirm a conflict that the first one found.
  submit.onclick = ({ detail }) => detail < 2;
  const cancel = button(dismissal, () => dialog.close());
  const progress = h("span", { class: "muted", role: "status" });
  /** @type {PromiseWithResolvers<void>} */
  const { promise: closed, resolve } = Promise.withResolvers();
  /** @type {Form} */
  const form = { say: (...content) => fill(message, ...content), submit, closed };

  const doubt = h("p", {}, "An earlier attempt got no answer, and may have been applied.");
  let isInDoubt = false;
  let hasFailed = false;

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
    hasFailed = true;
    try {
      hasFailed = !(await action(form));
      if (!hasFailed) dialog.close();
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
    // The view was left meanwhile. Only the outcome remains, and any text that the user may want to copy.
    if (!isEdited()) fill(content, message);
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

  const typed = () => {
    const fields = [...content.querySelectorAll("textarea"), ...content.querySelectorAll("input")];
    return JSON.stringify(fields.map(({ type, value }) => type !== "password" && value));
  };
  // A change between text and hex is no edit, and causes no `input` event.
  let hasInput = false;
  const initial = typed();
  const isEdited = () => hasInput && typed() !== initial;
  content.addEventListener("input", () => (hasInput = true));

  /** @param {Event} event */
  function dismiss(event) {
    event.preventDefault();
    if (cancel.disabled) return;
    if (isEdited()) askToDiscard(listening.signal, [dialog]);
    else dialog.close();
  }

  const listening = new AbortController();
  const whileOpen = { signal: listening.signal };
  /** @param {KeyboardEvent} event */
  const onKey = (event) => event.key === "Escape" && !event.isComposing && isOnTop(dialog) && dismiss(event);
  // A browser lets a page refuse only the first of two `cancel` events.
  addEventListener("keydown", onKey, whileOpen);
  dialog.oncancel = dismiss;
  addEventListener("beforeunload", (event) => isEdited() && event.preventDefault(), whileOpen);
  signal.addEventListener("abort", () => cancel.disabled || dialog.close(), whileOpen);
  const restoreFocus = rememberFocus();
  dialog.onclose = () => {
    listening.abort();
    dialogs.delete(dialog);
    dialog.remove();
    restoreFocus();
    if (hasFailed) markStale();
    resolve();
  };
  dialogs.set(dialog, { isEdited, isBusy: () => cancel.disabled });
  document.body.append(dialog);
  dialog.showModal();
  return form;
}
