// What a view shows while it loads, when it has nothing to show, and when a request fails.

import { ApiError, Code, hasCode } from "../client/http.js";
import { identity } from "../client/identity.js";
import { label } from "../lib/bytes.js";
import { fill, h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { button } from "./controls.js";
import { icon } from "./icons.js";

/** @import { Child } from "../lib/dom.js" */
/** @import { IconName } from "./icons.js" */

export const loading = () =>
  h("div", { class: "loading", role: "status", "aria-label": "Loading" }, h("span"), h("span"), h("span"));

/** @type {(name: IconName, title: string, advice: Child, ...actions: Child[]) => HTMLElement} */
export const empty = (name, title, advice, ...actions) =>
  h("div", { class: "empty" }, icon(name), h("strong", {}, title), h("p", {}, advice), ...actions);

/** @type {(tone: "ok" | "warning" | "blocker" | "info", title: string, ...rest: Child[]) => HTMLElement} */
export const notice = (tone, title, ...rest) =>
  h(
    "div",
    { class: `notice ${tone}`, role: tone === "blocker" ? "alert" : "status" },
    icon(tone),
    h("div", {}, h("strong", {}, title), " ", ...rest),
  );

/**
 * What went wrong, and what to do about it.
 * @type {(error: unknown) => {title: string, advice: string}}
 */
export function explain(error) {
  const message = label(error instanceof Error ? error.message : String(error));
  /** @type {(title: string, advice: string) => {title: string, advice: string}} */
  const say = (title, advice) => ({ title, advice });
  if (!(error instanceof ApiError)) return say("Something went wrong.", message);
  if (error.reason === "network") {
    return identity.config.mode === "rusdctl"
      ? say("rusdctl does not answer.", "Check that rusdctl console is still running.")
      : say("This member does not answer.", "Check that it is running, or open the console of another member.");
  }
  if (error.reason === "size") {
    return say("The request is too large for the proxy.", "Raise its limit, such as client_max_body_size in nginx.");
  }
  if (error.reason === "session") return say("This session has ended.", "Open the newest URL that rusdctl printed.");
  if (error.reason === "read-only") return say("The console is read-only.", "Start rusdctl without --read-only.");
  if (error.code === Code.denied)
    return say("Permission denied.", "Ask for a role that allows this, then sign in again.");
  if (error.code === Code.unimplemented) {
    return say("This needs rusd.", "The member that answered is etcd, or a version of rusd without this feature.");
  }
  if (error.code === Code.unavailable) {
    return say("The request could not be served.", `${message}. Check that most members run and can be reached.`);
  }
  if (message.includes("has been compacted")) return say("That revision was compacted.", "Choose a newer revision.");
  if (message.includes("future revision")) return say("That revision does not exist yet.", "Choose an older revision.");
  return say("The request was refused.", message);
}

/** @param {unknown} error */
export function errorNotice(error) {
  const { title, advice } = explain(error);
  return notice("blocker", title, advice);
}

/** @type {(error: unknown, retry?: () => void) => HTMLElement} */
export function failure(error, retry) {
  const { title, advice } = explain(error);
  const name = hasCode(error, Code.denied) ? "lock" : hasCode(error, Code.unimplemented) ? "info" : "warning";
  const state = empty(name, title, advice, retry && button("Try again", retry));
  state.setAttribute("role", "alert");
  return state;
}

/**
 * Fills an element with what the task returns. Shows that it is loading, or why it failed.
 * @template {HTMLElement} T
 * @param {T} element
 * @param {AbortSignal} signal
 * @param {() => Promise<Child>} task
 */
export function load(element, signal, task) {
  fill(element, loading());
  task()
    .catch((error) => failure(error, () => load(element, signal, task)))
    .then((content) => signal.aborted || fill(element, content));
  return element;
}

/**
 * An element that shows what the task returns, refreshed at an interval.
 * @type {(signal: AbortSignal, milliseconds: number, task: () => Promise<Child>) => HTMLElement}
 */
export function live(signal, milliseconds, task) {
  const element = h("div", {}, loading());
  poll(signal, milliseconds, async () => {
    try {
      patch(element, await task());
      return true;
    } catch (error) {
      patch(element, failure(error));
      return !hasCode(error, Code.unimplemented) && !hasCode(error, Code.denied);
    }
  });
  return element;
}

/**
 * Confirms a change for a few seconds.
 * @param {string} text
 */
export function toast(text) {
  const element = h("div", { class: "toast" }, icon("ok"), text);
  document.getElementById("toasts")?.replaceChildren(element);
  setTimeout(() => element.remove(), 4000);
}
