// What a view shows while it loads, when it has nothing to show, and when a request fails.

import { contact } from "../client/contact.js";
import { ApiError, Code, hasCode, isUnanswered } from "../client/http.js";
import { identity } from "../client/identity.js";
import { label } from "../lib/bytes.js";
import { fill, h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { button, sentence } from "./controls.js";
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

const QUORUM_REMEDY =
  "Start or reconnect the other members. If most are lost for good, follow the runbook “Recovering from quorum loss”.";

export const NO_LEADER = {
  title: "This member has no leader.",
  advice: `The cluster has lost its quorum, or this member is cut off from it. ${QUORUM_REMEDY}`,
};

export const NO_SPACE = {
  title: "The database is full.",
  advice:
    "It has reached its space quota, or a disk is full: `rusdctl doctor` says which. Reads and deletes still work. " +
    "Delete keys, compact, and defragment etcd members. Or raise `--quota-backend-bytes`, or free the disk. " +
    "Then run `etcdctl alarm disarm`.",
};

/**
 * By a part of the server's message. Without advice, the message has the remedy.
 * @type {[part: string, explanation: {title: string, advice?: string}][]}
 */
const CAUSES = [
  ["no leader", NO_LEADER],
  ["database space exceeded", NO_SPACE],
  ["quota exceeded for", { title: "The quota of a prefix is full." }],
  ["rate limit exceeded for", { title: "A rate limit was reached." }],
  ["too many requests", { title: "The member is at a limit.", advice: "Try again. `rusdctl doctor` names the limit." }],
  [
    "request is too large",
    { title: "The request is too large.", advice: "Write less, or raise `--max-request-bytes`." },
  ],
  ["corrupt cluster", { title: "The members’ data differs.", advice: "Run `rusdctl doctor`, and follow its remedy." }],
  ["has been compacted", { title: "That revision was compacted.", advice: "Choose a newer revision." }],
  ["future revision", { title: "That revision does not exist yet.", advice: "Choose an older revision." }],
];

/**
 * What went wrong, and what to do about it. Commands are between backticks.
 * @type {(error: unknown) => {title: string, advice: string}}
 */
export function explain(error) {
  const message = label(error instanceof Error ? error.message : String(error));
  /** @type {(title: string, advice: string) => {title: string, advice: string}} */
  const say = (title, advice) => ({ title, advice });
  if (!(error instanceof ApiError)) return say("Something went wrong.", message);
  if (error.reason === "timeout" && identity.config.mode === "rusdctl") {
    return say("The cluster does not answer.", "Check that rusdctl console and the members at its endpoints run.");
  }
  if (error.reason === "network" || error.reason === "timeout") {
    return identity.config.mode === "rusdctl"
      ? say("rusdctl does not answer.", "Check that rusdctl console is still running.")
      : say("This member does not answer.", "Check that it is running, or open the console of another member.");
  }
  if (error.reason === "size") {
    return say("The request is too large for the proxy.", "Raise its limit, such as client_max_body_size in nginx.");
  }
  if (error.reason === "session") return say("This session has ended.", "Open the newest URL that rusdctl printed.");
  if (error.reason === "read-only") return say("The console is read-only.", "Start rusdctl without --read-only.");
  if (error.waitReason) {
    const remedy = error.waitReason.includes("no connection to") ? ` ${QUORUM_REMEDY}` : "";
    return say("This member serves no client yet.", `Reason: ${label(error.waitReason).replace(/\.$/, "")}.${remedy}`);
  }
  if (error.isLockedOut) {
    const advice = "Stop `rusdctl console`, and start it again with the current password.";
    return say("The password of rusdctl’s user was changed, or the user was deleted.", advice);
  }
  if (error.needsLogin) return say("The login is no longer valid.", "Sign in to continue.");
  if (error.code === Code.denied)
    return say("Permission denied.", "Ask for a role that allows this, then sign in again.");
  if (error.code === Code.unimplemented) {
    return say("This needs rusd.", "The member that answered is etcd, or a version of rusd without this feature.");
  }
  const [, cause] = CAUSES.find(([part]) => message.includes(part)) ?? [];
  if (cause) return say(cause.title, cause.advice ?? message);
  if (isUnanswered(error)) {
    // Without a leader, a request waits until it times out.
    if (contact.problem?.message === "no leader") return NO_LEADER;
    const advice =
      "Check that most members run and can be reached. `rusdctl doctor` finds a lost quorum or a stalled disk.";
    return say("The request could not be served.", `${message}. ${advice}`);
  }
  return say("The request was refused.", message);
}

/** @param {unknown} error */
export function errorNotice(error) {
  const { title, advice } = explain(error);
  return notice("blocker", title, sentence(advice));
}

/** @type {(error: unknown, retry?: () => void) => HTMLElement} */
export function failure(error, retry) {
  const { title, advice } = explain(error);
  const name = hasCode(error, Code.denied) ? "lock" : hasCode(error, Code.unimplemented) ? "info" : "warning";
  const state = empty(name, title, sentence(advice), retry && button("Try again", retry));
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
