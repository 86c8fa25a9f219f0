// Sends requests. The credentials exist only in this module's memory.

/** @import { Replies } from "./types.js" */

/** The gRPC status codes that the pages act on. */
export const Code = {
  deadline: 4,
  notFound: 5,
  denied: 7,
  outOfRange: 11,
  unimplemented: 12,
  unavailable: 14,
  unauthenticated: 16,
};

const TIMEOUT_MS = 30_000;
/** A member that waits for a quorum after its start answers only GET. */
const GET_PATHS = ["api/config", "api/leader"];
/** @type {Record<number, string | undefined>} */
const PROXY_REASONS = { 413: "size", 502: "network", 503: "network", 504: "network" };

export class ApiError extends Error {
  /** @param {{code?: number, message?: string, reason?: string}} body */
  constructor({ code = Code.unavailable, message = "the server sent no reason", reason }) {
    super(message.replace(/^etcdserver: /, ""));
    this.code = code;
    this.reason = reason;
  }

  /** Whether the server refused the request, without effect, because it has no valid login. */
  get needsLogin() {
    const isStale = /user name is empty|revision of auth store is old|invalid auth token/.test(this.message);
    return !this.reason && (this.code === Code.unauthenticated || isStale);
  }

  /** Why the member has started but does not serve, if that is the error. */
  get waitReason() {
    return /^this member serves no client yet: (.*)/s.exec(this.message)?.[1];
  }

  /** Whether rusdctl has given up because its own password is wrong. Only its restart helps. */
  get isLockedOut() {
    return this.message.startsWith("the cluster rejects the password of --user");
  }
}

/** @type {(error: unknown, code: number) => boolean} */
export const hasCode = (error, code) => error instanceof ApiError && error.code === code;

/**
 * Whether the request got no verdict from the cluster.
 * @param {unknown} error
 */
export const isUnanswered = (error) => hasCode(error, Code.unavailable) || hasCode(error, Code.deadline);

/**
 * Whether a write may have been applied despite this error. rusdctl says so if it knows that the write was not.
 * A member that cannot write has a text of its own, which guarantees the same.
 * @param {unknown} error
 */
export const mayBeApplied = (error) =>
  error instanceof ApiError &&
  error.reason !== "not-applied" &&
  error.message !== "there is no connection available" &&
  isUnanswered(error);

export const credentials = {
  token: "",
  session: "",
  /** Asks the user to log in again. */
  renew: () => Promise.resolve(),
};

/**
 * The error for a connection that failed.
 * @param {AbortSignal} [signal] Of the request.
 */
export function unreachable(signal) {
  const reason = signal?.reason?.name === "TimeoutError" ? "timeout" : "network";
  return new ApiError({ message: "the server did not answer", reason });
}

/**
 * Sends one request, and returns a successful response.
 * @param {string} path
 * @param {object} body
 * @param {AbortSignal} signal
 * @param {{token?: string, headers?: Record<string, string>}} options
 */
export async function send(path, body, signal, { token = credentials.token, headers: more } = {}) {
  const headers = new Headers({ "Content-Type": "application/json", ...more });
  if (token) headers.set("Authorization", token);
  if (credentials.session) headers.set("X-Rusd-Session", credentials.session);
  // A member that is cut off from its leader would keep a watch open and silent, and let a login wait.
  if (path === "watch" || path === "auth/authenticate") headers.set("Grpc-Metadata-Hasleader", "true");
  // Behind a proxy, the server cannot compare Origin with Host. No other site can send this header.
  headers.set("X-Rusd-Console", "1");
  const url = path.startsWith("api/") ? path : `../v3/${path}`;
  const method = GET_PATHS.includes(path) ? { method: "GET" } : { method: "POST", body: JSON.stringify(body) };
  const response = await fetch(url, { ...method, headers, signal, cache: "no-store" }).catch(() => {
    throw unreachable(signal);
  });
  if (response.ok) return response;
  // A proxy reports its own errors as HTML.
  const failure = await response.json().catch(() => ({
    message: `the server answered HTTP ${response.status}`,
    reason: PROXY_REASONS[response.status],
  }));
  throw new ApiError(failure.error?.message ? failure.error : failure);
}

/**
 * Calls the API once.
 * @template {keyof Replies} P
 * @param {P} path
 * @param {object} body
 * @param {{signal?: AbortSignal, token?: string, timeout?: number}} options
 * @returns {Promise<Replies[P]>}
 */
export async function callOnce(path, body = {}, { signal, token, timeout = TIMEOUT_MS } = {}) {
  const limit = AbortSignal.any([AbortSignal.timeout(timeout), ...(signal ? [signal] : [])]);
  const response = await send(path, body, limit, { token });
  return response.json().catch(() => {
    throw unreachable();
  });
}

/**
 * Runs an attempt. If the login has expired, asks for a new one and runs the attempt again.
 * @template T
 * @param {() => Promise<T>} attempt
 * @param {AbortSignal} signal
 */
export async function withLogin(attempt, signal) {
  for (let refusals = 0; ; refusals++) {
    const { token } = credentials;
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof ApiError && error.needsLogin) || signal.aborted || refusals === 3) throw error;
      // A request that races with a change of users or roles is refused once, although its token is valid.
      const mayBeRace = refusals === 0 && error.message.includes("revision of auth store");
      if (!mayBeRace && token === credentials.token) await credentials.renew();
    }
  }
}

/**
 * Calls the API.
 * @template {keyof Replies} P
 * @param {P} path
 * @param {object} body
 * @param {AbortSignal} signal
 * @param {number} [timeout] In milliseconds.
 */
export const call = (path, body, signal, timeout) => withLogin(() => callOnce(path, body, { signal, timeout }), signal);

/**
 * Calls the API to change something. Leaving the view does not abort it: that would hide the outcome, and not undo it.
 * @template {keyof Replies} P
 * @param {P} path
 * @param {object} body
 */
export const write = (path, body) => call(path, body, new AbortController().signal);

/**
 * Maps the items with a few calls at a time, since a browser has only six connections to a server.
 * @template T, R
 * @param {T[]} items
 * @param {(item: T) => Promise<R>} task
 */
export async function mapCalls(items, task) {
  /** @type {R[]} */
  const results = [];
  const queue = items.entries();
  const work = async () => {
    for (const [i, item] of queue) results[i] = await task(item);
  };
  await Promise.all([work(), work(), work(), work()]);
  return results;
}
