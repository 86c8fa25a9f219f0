// Checks that the member still answers and has a leader. Without that, what a view shows may be out of date.

import { poll, sleep, untilVisible } from "../lib/poll.js";
import { ApiError, callOnce, credentials, isUnanswered } from "./http.js";
import { identity, loadIdentity } from "./identity.js";

/** Their sum is the longest that a frozen member goes unnoticed. */
const INTERVAL_MS = 3000;
const TIMEOUT_MS = 5000;

/** etcd writes each request for the state of authentication to its Raft log, and logs a warning if it refuses one. */
const AUTH_STATUS_INTERVAL_MS = 10_000;
const REFUSED_STATUS_INTERVAL_MS = 60_000;

const changes = new EventTarget();

/** @type {{problem?: ApiError, since: number}} `since` is the time of the last check without a problem. */
export const contact = { since: 0 };

/** @type {(signal: AbortSignal, listener: () => void) => void} */
export const onContactChange = (signal, listener) => changes.addEventListener("change", listener, { signal });

/**
 * `member` is the one that rusdctl uses. It changes when that member fails.
 * @type {(signal: AbortSignal) => Promise<{problem?: ApiError, member?: string}>}
 */
async function check(signal) {
  const options = { signal, timeout: TIMEOUT_MS };
  const noLeader = { problem: new ApiError({ message: "no leader" }) };
  try {
    if (identity.config.mode === "server")
      return (await callOnce("api/leader", {}, options)).has_leader ? {} : noLeader;
    const { leader, header } = await callOnce("maintenance/status", {}, options);
    return leader ? { member: header.member_id } : noLeader;
  } catch (error) {
    // Any other refusal is an answer.
    const isProblem = error instanceof ApiError && (isUnanswered(error) || error.needsLogin || error.isLockedOut);
    return isProblem ? { problem: error } : {};
  }
}

/**
 * Runs until the signal aborts. The first check waits, so that it does not delay the first view.
 * @param {AbortSignal} signal
 */
export async function keepContact(signal) {
  Object.assign(contact, { problem: undefined, since: Date.now() });
  await sleep(INTERVAL_MS, signal);
  await untilVisible(signal);
  /** @type {string | undefined} */
  let used;
  /** @type {string | undefined} Each further check with this token would be a failed call, which `doctor` warns of. */
  let expired;
  await poll(signal, INTERVAL_MS, async () => {
    const { token } = credentials;
    if (token === expired) return;
    let { problem, member } = await check(signal);
    // A request that races with a change of users or roles is refused once.
    if (problem?.needsLogin) ({ problem, member } = await check(signal));
    if (signal.aborted) return;
    expired = (problem?.needsLogin && token) || undefined;
    const hasChanged = problem?.message !== contact.problem?.message || (used && member !== used);
    used = member;
    Object.assign(contact, { problem, since: problem ? contact.since : Date.now() });
    if (hasChanged) changes.dispatchEvent(new Event("change"));
  });
}

/**
 * Follows `auth enable` and `auth disable`, and asks again for an identity that is pending.
 * @type {(signal: AbortSignal, logIn: () => Promise<unknown>) => Promise<void>}
 */
export async function keepIdentity(signal, logIn) {
  const interval = () => {
    if (identity.config.mode === "server" || identity.isPending) return INTERVAL_MS;
    return identity.isStatusRefused ? REFUSED_STATUS_INTERVAL_MS : AUTH_STATUS_INTERVAL_MS;
  };
  await sleep(INTERVAL_MS, signal);
  await untilVisible(signal);
  await poll(signal, interval, async () => {
    // Without a token, a refusal means that authentication has been turned on.
    if (contact.problem && (credentials.token || !contact.problem.needsLogin)) return;
    // `keepContact` reports a member that does not answer.
    const isKnown = await loadIdentity({ signal }).catch(() => true);
    if (!isKnown && !signal.aborted) await logIn();
  });
}
