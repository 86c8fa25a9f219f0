// The forms that come before the console: the login, and the session of `rusdctl console`.

import { ApiError, callOnce, Code, credentials, hasCode, isUnanswered } from "../client/http.js";
import { forgetUser, identity, loadUser } from "../client/identity.js";
import { label } from "../lib/bytes.js";
import { fill, h, patch } from "../lib/dom.js";
import { poll } from "../lib/poll.js";
import { field, input } from "../parts/controls.js";
import { hasEdits, openDialog } from "../parts/dialog.js";
import { errorNotice, notice } from "../parts/states.js";

/** @import { Child } from "../lib/dom.js" */

/** @type {(title: string, ...content: Child[]) => HTMLElement} */
export const gate = (title, ...content) =>
  h("main", { class: "gate" }, h("div", {}, h("img", { src: "icon.svg", alt: "" }), h("h1", {}, title), ...content));

const POLL_MS = 2000;
const SILENCE_MS = 5000;
const SIGN_OUT_MS = 5000;
const QUORUM_ADVICE = "Signing in needs a quorum. Start or reconnect the other members.";

/**
 * Says so while the member is silent or has no leader. The overview cannot, because it needs a login.
 * @param {AbortSignal} signal
 */
function memberNotice(signal) {
  const element = h("div", { class: "stack" });
  poll(signal, POLL_MS, async () => {
    const problem = await callOnce("api/leader", {}, { signal, timeout: SILENCE_MS }).then(
      (reply) => !reply.has_leader && notice("blocker", "This member has no leader.", QUORUM_ADVICE),
      errorNotice,
    );
    patch(element, problem);
  });
  return element;
}

/** @param {unknown} error */
function refusal(error) {
  if (error instanceof ApiError && error.message.startsWith("authentication failed")) {
    return notice("blocker", "The user name or password is wrong.", "Check both and try again.");
  }
  if (error instanceof ApiError && error.reason === "session") {
    return notice("blocker", "That URL does not work.", "Each URL works once. Use the newest one.");
  }
  if (error instanceof ApiError && !error.reason && isUnanswered(error)) {
    const advice = `The error was “${label(error.message)}”. Try again when most members are running.`;
    return notice("blocker", "No quorum confirmed the login.", advice);
  }
  return errorNotice(error);
}

/** @type {(verb: string, fields: HTMLElement[], action: () => Promise<void>, error?: unknown) => HTMLElement} */
function gateForm(verb, fields, action, error) {
  const message = h("div", { class: "stack" }, error !== undefined && refusal(error));
  const submit = h("button", { class: "button primary" }, verb);
  /** @param {SubmitEvent} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    if (submit.ariaDisabled) return;
    submit.ariaDisabled = "true";
    fill(message, h("p", { class: "muted", role: "status" }, "Waiting for the cluster…"));
    await action().catch((failure) => fill(message, refusal(failure)));
    submit.ariaDisabled = null;
  };
  return h("form", { class: "card", onsubmit }, fields, message, submit);
}

/** @type {(name: string, password: string) => Promise<void>} */
async function logIn(name, password) {
  try {
    const { token } = await callOnce("auth/authenticate", { name, password }, { token: "" });
    await loadUser(name, token);
  } catch (error) {
    if (!(error instanceof ApiError && error.message.includes("authentication is not enabled"))) throw error;
    forgetUser();
  }
}

/**
 * Opens the console without a login once the member says that authentication is off.
 * @type {(open: () => void, signal: AbortSignal) => Promise<void>}
 */
const openWhenAuthIsOff = (open, signal) =>
  poll(signal, POLL_MS, async () => {
    const config = await callOnce("api/config", {}, { signal }).catch(() => undefined);
    if (config?.auth_enabled !== false || signal.aborted) return;
    identity.config = config;
    forgetUser();
    open();
  });

/**
 * Ends a token in the cluster. Returns a notice if the token may still work.
 * @param {string} token
 */
export async function endLogin(token) {
  try {
    if ((await callOnce("rusd/session/end", {}, { token, timeout: SIGN_OUT_MS })).ended) return undefined;
  } catch (error) {
    // The token has already ended.
    if (error instanceof ApiError && error.needsLogin) return undefined;
    if (!hasCode(error, Code.unimplemented)) {
      const advice = "This page has forgotten your token, but a copy of it may work until it expires.";
      return notice("warning", "The cluster did not confirm the sign-out.", advice);
    }
  }
  const advice =
    "This page has forgotten it, but a sign-out ends neither a JWT nor a token of etcd. " +
    "If someone may have a copy, change your password.";
  return notice("info", "Your token works until it expires.", advice);
}

const passwordInput = () => input({ type: "password", autocomplete: "current-password" });

/** @type {(open: () => void, signal: AbortSignal, warning?: HTMLElement | false) => HTMLElement} */
export function loginPage(open, signal, warning) {
  const [name, password] = [input({ autocomplete: "username", required: true }), passwordInput()];
  /** @type {HTMLElement[]} */
  const fields = [field("User name", name), field("Password", password)];
  if (identity.config.mode === "server") {
    fields.unshift(memberNotice(signal));
    openWhenAuthIsOff(open, signal);
  }
  if (warning) fields.unshift(warning);
  return gate(
    "Sign in to rusd",
    h("p", {}, "The console shows only what your user may read."),
    gateForm("Sign in", fields, () => logIn(name.value, password.value).then(open)),
  );
}

/** @type {(start: (token: string) => Promise<void>, error?: unknown) => HTMLElement} */
export function sessionPage(start, error) {
  const url = input({ required: true, placeholder: `${location.origin}/ui/?token=…` });
  const action = () => start(/token=(\w+)/.exec(url.value)?.[1] ?? url.value.trim());
  return gate(
    "Open a new session",
    h("p", {}, "A session ends when its page is closed or reloaded. rusdctl has printed a new URL in its terminal."),
    gateForm("Continue", [field("Newest URL", url)], action, error),
  );
}

/**
 * Asks for the password over the open view, which keeps its state. Signs out if the user declines, unless that would
 * lose the text of another dialog.
 * @type {(signal: AbortSignal, signOut: () => void) => Promise<void>}
 */
export function renewLogin(signal, signOut) {
  return new Promise((resolve, reject) => {
    // The token does not show a new login: two JWTs of the same second are equal.
    let isRenewed = false;
    const finish = () => {
      if (isRenewed) return resolve();
      if (!hasEdits()) signOut();
      reject(new ApiError({ code: Code.unauthenticated, message: "the login was canceled" }));
    };
    const hadLogin = Boolean(credentials.token);
    if (!hadLogin && !hasEdits()) return finish();
    const password = passwordInput();
    password.autofocus = hadLogin;
    const name = input({ autocomplete: "username", value: identity.user, readonly: hadLogin, required: true });
    const title = hadLogin ? "Your login has expired" : "Authentication is now on";
    const body = [
      h("p", {}, "Enter your password to continue where you were."),
      field("User name", name),
      field("Password", password),
    ];
    const { closed } = openDialog({ title, verb: "Sign in", signal }, body, ({ say }) =>
      logIn(hadLogin ? identity.user : name.value, password.value).then(
        () => (isRenewed = true),
        (error) => (say(refusal(error)), false),
      ),
    );
    closed.then(finish);
  });
}
