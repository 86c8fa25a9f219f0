// Who is logged in, and what that user may do. The server enforces permissions: this only decides what to ask for.

import { covers, fromRequest, prefixSpan, union } from "../lib/spans.js";
import { ApiError, callOnce, Code, hasCode, mapCalls } from "./http.js";

/** @import { Span } from "../lib/spans.js" */
/** @import { Config } from "./types.js" */

const ALL = [prefixSpan("")];

export const identity = {
  /** @type {Config} */
  config: { mode: "server", version: "", read_only: false, auth_enabled: false, exposure: null },
  /** Empty if authentication is off, or if a client certificate names the user. */
  user: "",
  /** @type {boolean | null} Null if the cluster did not answer. */
  authEnabled: false,
  isRoot: true,
  /** @type {string[]} */
  roles: [],
  readable: ALL,
  writable: ALL,
};

/** @param {Span} span */
export const mayRead = (span) => covers(identity.readable, span);

/**
 * A compare-and-swap reads as well as writes.
 * @param {Span} span
 */
export const mayChange = (span) => !identity.config.read_only && mayRead(span) && covers(identity.writable, span);

/** @type {(user: string, token?: string) => Promise<void>} */
export async function loadUser(user, token) {
  const { roles = [] } = await callOnce("auth/user/get", { name: user }, { token });
  const isRoot = roles.includes("root");
  const replies = isRoot ? [] : await mapCalls(roles, (role) => callOnce("auth/role/get", { role }, { token }));
  const permissions = replies.flatMap((reply) => reply.perm ?? []);
  /** @param {string} excluded */
  const spans = (excluded) =>
    isRoot ? ALL : union(permissions.filter(({ permType = "READ" }) => permType !== excluded).map(fromRequest));
  Object.assign(identity, {
    user,
    roles,
    isRoot,
    authEnabled: true,
    readable: spans("WRITE"),
    writable: spans("READ"),
  });
}

/**
 * Finds out as whom `rusdctl console` calls the cluster. Returns false if the page must log in by itself.
 * @param {string | null} user The value of `--user`.
 */
export async function loadOperator(user) {
  try {
    identity.authEnabled = Boolean((await callOnce("auth/status", {}, { timeout: 3000 })).enabled);
  } catch (error) {
    // Without a quorum there is no answer, and the overview is needed most.
    const isRefused = error instanceof ApiError && (error.needsLogin || error.code === Code.denied);
    Object.assign(identity, { authEnabled: isRefused || null, user: user ?? "" });
  }
  if (!identity.authEnabled) return true;
  try {
    await (user ? loadUser(user) : callOnce("auth/user/list"));
  } catch (error) {
    if (error instanceof ApiError && error.needsLogin) return false;
    if (!hasCode(error, Code.denied)) throw error;
    identity.isRoot = false;
  }
  return true;
}
