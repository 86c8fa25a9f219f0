// The URL of each view: `#/VIEW?NAME=VALUE`. A value is bytes, percent-encoded, so any key has a URL.

import { fromText, hexByte } from "./bytes.js";

/** @import { Bytes } from "./bytes.js" */
/** @typedef {Record<string, Bytes | undefined>} Params */

/** @type {(view: string, params?: Params) => string} */
export function href(view, params = {}) {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value === undefined ? [] : [`${name}=${value.replace(/[^\w./:~-]/g, (byte) => `%${hexByte(byte)}`)}`],
  );
  return `#/${view}${pairs.length ? "?" : ""}${pairs.join("&")}`;
}

/** @type {(fragment: string) => {view: string, params: Params}} */
export function parse(fragment) {
  const [view, ...query] = fromText(fragment).replace(/^#\/?/, "").split("?");
  /** @type {Params} */
  const params = Object.create(null);
  for (const pair of query.join("?").split("&").filter(Boolean)) {
    const [name, ...value] = pair.split("=");
    params[name] = value.join("=").replace(/%([0-9a-f]{2})/gi, (_, byte) => String.fromCharCode(parseInt(byte, 16)));
  }
  return { view: view || "overview", params };
}

/**
 * Shows a view. If it is already shown, it is loaded again.
 * @type {(view: string, params?: Params) => void}
 */
export function go(view, params) {
  const target = href(view, params);
  if (location.hash === target) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = target;
}

/** Has the shown view read its data again, as soon as no dialog is open. */
export const markStale = () => dispatchEvent(new Event("stale"));

/**
 * Changes the URL for a change that the view has already made.
 * @type {(view: string, params?: Params) => void}
 */
export const remember = (view, params) => history.replaceState(null, "", href(view, params));

/**
 * The parameter if it is a positive 64-bit integer.
 * @param {string | undefined} value
 */
export const positive = (value) => (value && /^[1-9]\d{0,17}$/.test(value) ? value : undefined);
