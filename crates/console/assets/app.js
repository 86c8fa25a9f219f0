// Starts the console: reads the server's settings, gets a session and a login if they are needed, and opens the shell.

import { callOnce, credentials, unreachable } from "./client/http.js";
import { identity, loadOperator } from "./client/identity.js";
import { fill } from "./lib/dom.js";
import { successive } from "./lib/poll.js";
import { failure } from "./parts/states.js";
import { shell } from "./shell.js";
import { endLogin, gate, loginPage, renewLogin, sessionPage } from "./views/login.js";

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
  if (!signal.aborted) showGate(loginPage(open, signal, warning));
}

function open() {
  const signal = nextSignal();
  /** @type {Promise<void> | undefined} */
  let renewal;
  credentials.renew = () => (renewal ??= renewLogin(signal, signOut).finally(() => (renewal = undefined)));
  fill(root, shell(signal, signOut));
}

/** @param {string} token The one-time token that `rusdctl console` printed. */
async function startSession(token) {
  const { session, user } = await callOnce("api/session", { token });
  credentials.session = session;
  if (await loadOperator(user)) open();
  else signOut();
}

async function start() {
  const token = new URLSearchParams(location.search).get("token");
  if (token) history.replaceState(null, "", location.pathname + location.hash);
  const response = await fetch("api/config").catch(() => null);
  if (!response?.ok) throw unreachable();
  identity.config = await response.json();
  if (identity.config.mode === "server") return identity.config.auth_enabled ? signOut() : open();
  if (!token) return showGate(sessionPage(startSession));
  await startSession(token).catch((error) => showGate(sessionPage(startSession, error)));
}

start().catch((error) =>
  showGate(
    gate(
      "The console cannot start",
      failure(error, () => location.reload()),
    ),
  ),
);
