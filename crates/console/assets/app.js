// Starts the console: reads the server's settings, gets a session and a login if they are needed, and opens the shell.

import { keepIdentity } from "./client/contact.js";
import { ApiError, callOnce, credentials } from "./client/http.js";
import { identity, loadIdentity } from "./client/identity.js";
import { fill, h, patch } from "./lib/dom.js";
import { sleep, successive } from "./lib/poll.js";
import { hasEdits } from "./parts/dialog.js";
import { errorNotice, failure, loading, notice } from "./parts/states.js";
import { shell } from "./shell.js";
import { endLogin, gate, loginPage, renewLogin, sessionPage } from "./views/login.js";

const FIRST_ANSWER_MS = 3000;
/** A start that is quicker than this shows no page of its own. */
const QUICK_START_MS = 500;
const RETRY_MS = 2000;

const root = document.getElementById("app") ?? document.body;
const nextSignal = successive(new AbortController().signal);

/** @param {HTMLElement} page */
function showGate(page) {
  fill(root, page);
  page.querySelector("input")?.focus();
}

async function signOut() {
  const { token } = credentials;
  credentials.token = "";
  const signal = nextSignal();
  if (token) showGate(gate("Signing out"));
  const warning = token ? await endLogin(token) : undefined;
  const news = identity.authEnabled === false && notice("info", "Authentication is now on.", "Sign in to continue.");
  if (!signal.aborted) showGate(loginPage(open, signal, warning || news));
}

function open() {
  const signal = nextSignal();
  /** @type {Promise<void> | undefined} */
  let renewal;
  credentials.renew = () => (renewal ??= renewLogin(signal, signOut).finally(() => (renewal = undefined)));
  fill(root, shell(signal, signOut));
  // An open edit asks for the login when it is saved. Declining signs out, so there is no error to show.
  keepIdentity(signal, async () => hasEdits() || credentials.renew().catch(() => {}));
}

/** @param {string} token The one-time token that `rusdctl console` printed. */
async function startSession(token) {
  const { session, user } = await callOnce("api/session", { token });
  credentials.session = session;
  identity.operator = user ?? "";
  const isKnown = await loadIdentity({ timeout: FIRST_ANSWER_MS }).catch((error) => {
    if (error instanceof ApiError && error.isLockedOut) throw error;
    // Without a quorum there is no answer, and the overview is needed most.
    Object.assign(identity, { user: identity.operator, isPending: true });
    return true;
  });
  if (isKnown) open();
  else signOut();
}

/** While the member waits after its start, this shows the reason and asks again. */
async function readConfig() {
  const reason = h("div", { class: "stack" });
  for (const signal = nextSignal(); ; await sleep(RETRY_MS, signal)) {
    try {
      return await callOnce("api/config");
    } catch (error) {
      // An operator may restart the member to end its wait.
      if (!(error instanceof ApiError && error.waitReason) && !reason.isConnected) throw error;
      patch(reason, errorNotice(error));
      if (!reason.isConnected) showGate(gate("Waiting for the cluster", reason));
    }
  }
}

async function start() {
  const token = new URLSearchParams(location.search).get("token");
  if (token) history.replaceState(null, "", location.pathname + location.hash);
  identity.config = await readConfig();
  identity.authEnabled = identity.config.auth_enabled;
  if (identity.config.mode === "server") return identity.config.auth_enabled ? signOut() : open();
  if (!token) return showGate(sessionPage(startSession));
  await startSession(token).catch((error) => showGate(sessionPage(startSession, error)));
}

setTimeout(() => root.querySelector("main") ?? showGate(gate("Waiting for the cluster", loading())), QUICK_START_MS);
start().catch((error) =>
  showGate(
    gate(
      "The console cannot start",
      failure(error, () => location.reload()),
    ),
  ),
);
