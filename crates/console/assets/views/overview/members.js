// The table of members.

import { label } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { integer, latency, size } from "../../lib/format.js";
import { badge, fullness, meter, muted, status } from "../../parts/controls.js";
import { table } from "../../parts/table.js";

/** @import { Member } from "../../client/types.js" */

const unknown = () => muted("–");

/** @param {string} word */
const capital = (word) => word.charAt(0).toUpperCase() + word.slice(1);

/** The health of a member that serves, but is sick. */
const SICK = ["full-disk", "broken-link", "starved", "slow-disk", "slow-network"];

/** @param {Member} member */
function versions({ kind, version, rusd_version: own }) {
  if (!version) return unknown();
  const reported = muted(`${kind === "rusd" ? "as " : ""}${label(version)}`);
  return [kind && `${label(kind)} `, own && `${label(own)} `, reported];
}

/** @param {Member} member */
function health({ health = "", alarms = [] }) {
  const tone = health === "healthy" || health === "answering" ? "ok" : health === "unknown" ? "info" : "blocker";
  const shown = status(capital(health.replace("-", " ")), SICK.includes(health) ? "warning" : tone);
  return [health ? shown : unknown(), ...alarms.map((alarm) => badge(alarm, "blocker"))];
}

/** @param {Member} member */
function lag({ lag_entries: entries, lag_seconds: seconds }) {
  if (seconds !== undefined) return `${seconds.toFixed(1)} s`;
  return entries === undefined ? unknown() : integer(entries);
}

/** @param {Member} member */
function database({ db_bytes: used, quota_bytes: quota }) {
  if (used === undefined) return unknown();
  if (!(Number(quota) > 0)) return size(used);
  const fraction = Number(used) / Number(quota);
  const text = h("span", {}, size(used), muted(` of ${size(quota)}`));
  return h("div", { class: "gauge" }, text, meter(fraction, fullness(fraction)));
}

/** @param {Member} member */
const nameOf = ({ name, id, endpoint }) => [
  h("strong", { class: "clipped" }, name ? label(name) : "Not started"),
  h("small", { class: "mono" }, endpoint ? label(endpoint) : id),
];

/** @param {Member[]} members */
export const membersTable = (members) =>
  table(
    "Members",
    [
      ["Member", nameOf],
      ["Health", health],
      ["Role", ({ role = "" }) => badge(capital(role), role === "leader" ? "info" : "neutral")],
      ["Version", versions],
      ["Lag", lag, "number"],
      ["Sync p99", ({ fsync_p99_seconds: p99 }) => (p99 === undefined ? unknown() : latency(p99)), "number"],
      ["Database", database, "gap"],
    ],
    members,
  );
