// A modal form.

import { Code, hasCode } from "../client/http.js";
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
 * Opens a dialog. It closes when `action` returns true, and stays open with the error if `action` throws.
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
  /** @type {Form} */
  const form = { say: (...content) => fill(message, ...content), submit };

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (submit.ariaDisabled === "true") return;
    submit.ariaDisabled = "true";
    try {
      if (await action(form)) dialog.close();
      // After a conflict the same button overwrites, so another press of Enter must not reach it.
      else if (submit.classList.contains("destructive")) message.focus();
    } catch (error) {
      const isUncertain = hasCode(error, Code.unavailable) || hasCode(error, Code.deadline);
      form.say(errorNotice(error), isUncertain && h("p", {}, "The change may have been applied."));
    }
    submit.ariaDisabled = null;
  }

  const content = h("div", { class: "dialog-body" }, body, message);
  const dialog = h(
    "dialog",
    { class: wide ? "wide" : null, "aria-label": title },
    h("form", { onsubmit }, h("h2", {}, title), content, h("footer", {}, cancel, submit)),
  );
  const close = () => dialog.close();
  signal.addEventListener("abort", close);
  dialog.onclose = () => {
    signal.removeEventListener("abort", close);
    dialog.remove();
  };
  if (signal.aborted) return form;
  document.body.append(dialog);
  dialog.showModal();
  return form;
}
