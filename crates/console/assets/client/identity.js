// Who is logged in, and what that user may do. The server enforces permissions: this only decides what to ask for.

import { covers, fromRequest, prefixSpan, union } from "../lib/spans.js";
import { ApiError, callOnce, Code, credentials, hasCode, mapCalls } from "./http.js";

/** @import { Span } from "../lib/spans.js" */
/** @import { Config } from "./types.js" */

const ALL = [prefixSpan("")];
const ANYONE = { user: "", roles: [], isRoot: true, readable: ALL, writable: ALL, isPending: false };

const changes = new EventTarget();

export const identity = {
  /** @type {Config} */
  config: { mode: "server", version: "", read_only: false, auth_enabled: false, exposure: null },
  /** Empty if authentication is off, or if a client certificate names the user. */
  user: "",
  /** The value of `rusdctl console --user`. */
  operator: "",
  /** @type {boolean | null} Null if the cluster has not said. */
  authEnabled: null,
  /** Whether the cluster has yet to say what the user may do. The fields below are a guess until then. */
  isPending: false,
  /** Whether the cluster refuses to say if authentication is on, as some versions of etcd do for all but root. */
  isStatusRefused: false,
  isRoot: true,
  /** @type {string[]} */
  roles: [],
  readable: ALL,
  writable: ALL,
};

/** @type {(signal: AbortSignal, listener: () => void) => void} */
export const onIdentityChange = (signal, listener) => changes.addEventListener("change", listener, { signal });

/** @param {Partial<typeof identity>} next */
function become(next) {
  const before = JSON.stringify(identity);
  Object.assign(identity, ANYONE, next);
  if (JSON.stringify(identity) !== before) changes.dispatchEvent(new Event("change"));
}

/** Call this once authentication is known to be off. */
export function forgetUser() {
  credentials.token = "";
  become({ authEnabled: false });
}

/** @param {Span} span */
export const mayRead = (span) => covers(identity.readable, span);

/**
 * A compare-and-swap reads as well as writes.
 * @param {Span} span
 */
export const mayChange = (span) => !identity.config.read_only && mayRead(span) && covers(identity.writable, span);

/**
 * Reads the user's permissions. The token of a new login then replaces the page's.
 * @type {(user: string, token?: string) => Promise<void>}
 */
export async function loadUser(user, token) {
  const { roles = [] } = await callOnce("auth/user/get", { name: user }, { token });
  const isRoot = roles.includes("root");
  const replies = isRoot ? [] : await mapCalls(roles, (role) => callOnce("auth/role/get", { role }, { token }));
  const permissions = replies.flatMap((reply) => reply.perm ?? []);
  /** @param {string} excluded */
  const spans = (excluded) =>
    isRoot ? ALL : union(permissions.filter(({ permType = "READ" }) => permType !== excluded).map(fromRequest));
  if (token) credentials.token = token;
  become({ user, roles, isRoot, authEnabled: true, readable: spans("WRITE"), writable: spans("READ") });
}

/**
 * Null if the member lacks that call, as etcd 3.4 does.
 * @type {(options: {signal?: AbortSignal, timeout?: number}) => Promise<boolean | null>}
 */
async function readAuthEnabled(options) {
  if (identity.config.mode === "server") {
    identity.config = await callOnce("api/config", {}, options);
    return identity.config.auth_enabled;
  }
  try {
    const { enabled = false } = await callOnce("auth/status", {}, options);
    identity.isStatusRefused = false;
    return enabled;
  } catch (error) {
    if (hasCode(error, Code.unimplemented)) return null;
    identity.isStatusRefused = error instanceof ApiError && (error.needsLogin || error.code === Code.denied);
    if (identity.isStatusRefused) return true;
    throw error;
  }
}

/**
 * Finds out whether authentication is on. If that is news, also finds out as whom `rusdctl console` calls the cluster.
 * Returns false if the page must log in by itself.
 * @param {{signal?: AbortSignal, timeout?: number}} options
 */
export async function loadIdentity(options) {
  const authEnabled = await readAuthEnabled(options);
  if (authEnabled === identity.authEnabled && !identity.isPending) return true;
  if (authEnabled === null) become({ authEnabled, user: identity.operator });
  else if (!authEnabled) forgetUser();
  else if (identity.config.mode === "server") return false;
  else return loadOperator();
  return true;
}

async function loadOperator() {
  const { operator: user } = identity;
  try {
    await (user ? loadUser(user) : callOnce("auth/user/list").then(() => become({ authEnabled: true })));
  } catch (error) {
    if (error instanceof ApiError && error.needsLogin) return false;
    if (!hasCode(error, Code.denied)) throw error;
    become({ authEnabled: true, user, isRoot: false });
  }
  return true;
}
