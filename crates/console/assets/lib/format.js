// Numbers, sizes and times as people read them.

/** @typedef {string | number | bigint | undefined} Numeric The API sends 64-bit integers as strings, and omits zero. */

const grouped = new Intl.NumberFormat("en-US");
const threeDigits = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {Numeric} n */
export const integer = (n) => grouped.format(typeof n === "string" ? BigInt(n) : (n ?? 0));

/** @type {(n: Numeric, noun: string) => string} */
export const counted = (n, noun) => `${integer(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;

/** @param {Numeric} n */
export const compact = (n) => short.format(Math.round(Number(n ?? 0) * 10) / 10);

/** @param {Numeric} n */
export function size(n) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let [value, unit] = [Number(n ?? 0), 0];
  for (; value >= 1024 && unit < units.length - 1; unit++) value /= 1024;
  return `${unit === 0 || value >= 1000 ? integer(Math.round(value)) : threeDigits.format(value)} ${units[unit]}`;
}

/** @param {number} seconds */
export const latency = (seconds) =>
  seconds >= 1 ? `${threeDigits.format(seconds)} s` : `${threeDigits.format(Math.round(seconds * 1e5) / 100)} ms`;

/** @param {number} seconds */
export function duration(seconds) {
  const s = Math.max(0, Math.round(seconds));
  /** @type {(large: number, unit: string, small: number, subunit: string) => string} */
  const pair = (large, unit, small, subunit) =>
    `${Math.floor(large)} ${unit}${small >= 1 ? ` ${Math.floor(small)} ${subunit}` : ""}`;
  if (s < 60) return `${s} s`;
  if (s < 3600) return pair(s / 60, "min", s % 60, "s");
  return s < 86400 ? pair(s / 3600, "h", (s % 3600) / 60, "min") : pair(s / 86400, "d", (s % 86400) / 3600, "h");
}

/** @param {number} fraction */
export const percent = (fraction) => (fraction > 0 && fraction < 0.01 ? "<1%" : `${Math.round(fraction * 100)}%`);

/**
 * The local time as HH:MM:SS.
 * @param {number} milliseconds
 */
export const clock = (milliseconds) => new Date(milliseconds).toTimeString().slice(0, 8);

/**
 * The ID of a member or lease, as etcdctl prints it.
 * @param {string | undefined} decimal
 */
export const hexId = (decimal) => BigInt(decimal ?? 0).toString(16);
