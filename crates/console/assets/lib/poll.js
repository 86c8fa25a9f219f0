// Repeated work that stops while the tab is hidden.

/**
 * Resolves when the target fires the event, after the timeout, or when the signal aborts.
 * @param {{signal: AbortSignal, milliseconds?: number, event?: string}} options
 * @returns {Promise<void>}
 */
function wait({ signal, milliseconds, event }) {
  return new Promise((resolve) => {
    const timer = milliseconds === undefined ? undefined : setTimeout(done, milliseconds);
    function done() {
      clearTimeout(timer);
      signal.removeEventListener("abort", done);
      if (event) document.removeEventListener(event, done);
      resolve();
    }
    signal.addEventListener("abort", done);
    if (event) document.addEventListener(event, done);
    if (signal.aborted) done();
  });
}

/** @type {(milliseconds: number, signal: AbortSignal) => Promise<void>} */
export const sleep = (milliseconds, signal) => wait({ signal, milliseconds });

/** @param {AbortSignal} signal */
export async function untilVisible(signal) {
  while (document.hidden && !signal.aborted) await wait({ signal, event: "visibilitychange" });
}

/**
 * Runs the task now, and again at an interval after each run, until the signal aborts or the task returns false.
 * @param {AbortSignal} signal
 * @param {number | (() => number)} milliseconds
 * @param {() => Promise<boolean | void> | boolean | void} task
 */
export async function poll(signal, milliseconds, task) {
  while (!signal.aborted && (await task()) !== false) {
    await sleep(typeof milliseconds === "number" ? milliseconds : milliseconds(), signal);
    await untilVisible(signal);
  }
}

/**
 * Returns a function that gives a new signal at each call, and aborts the one before.
 * @param {AbortSignal} parent
 */
export function successive(parent) {
  let current = new AbortController();
  parent.addEventListener("abort", () => current.abort());
  return () => {
    current.abort();
    current = new AbortController();
    if (parent.aborted) current.abort();
    return current.signal;
  };
}
