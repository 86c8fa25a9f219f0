// What the findings mean for the cluster as a whole.

import { counted } from "../../lib/format.js";

/** @import { Cluster } from "./cluster.js" */
/** @typedef {{tone: "ok" | "info" | "warning" | "blocker", title: string, summary: string}} Verdict */

/** A warning of these checks means that requests fail, or soon will. */
const REQUEST_CHECKS = ["memory", "connections", "prefix-quotas", "rate-limits", "errors", "quota", "space"];

const FULL_DATABASE =
  "The database is full. Reads and deletes still work. " +
  "Follow the remedy below, or the runbook “Recovering from a full quota”.";
const FULL_PREFIX = "The quota of a prefix is full, so writes that add to it are refused. Follow the remedy below.";

/** @type {(cluster: Cluster) => Verdict} */
export function verdict({ members, findings, isChecked }) {
  const [healthy, unknown] = ["healthy", "unknown"].map((it) => members.filter(({ health }) => health === it).length);
  const warnings = findings.filter(({ level }) => level === "warning").map(({ check }) => check);
  const counts = [
    `${healthy} of ${counted(members.length, "member")} healthy`,
    unknown && `${unknown} unknown`,
    warnings.length && counted(warnings.length, "warning"),
  ];
  const usual = isChecked
    ? counts.filter(Boolean).join(" · ")
    : "This is the view of one member. The full checks need the root role.";
  /** @type {(tone: Verdict["tone"], title: string, summary?: string) => Verdict} */
  const say = (tone, title, summary = usual) => ({ tone, title, summary });

  if (!members.length) return say("warning", "The state of the cluster is unknown", "No member could be examined.");
  /** @type {(name: string, text: string) => boolean} */
  const reports = (name, text) => findings.some(({ check, message }) => check === name && message.includes(text));
  // Each member is healthy in these states, so their count would mislead.
  if (reports("alarms", "CORRUPT")) return say("blocker", "The members’ data differs", "Follow the remedy below.");
  if (reports("alarms", "NOSPACE")) return say("blocker", "The cluster refuses writes", FULL_DATABASE);
  if (findings.some(({ level }) => level === "blocker")) return say("blocker", "The cluster needs attention");
  if (reports("prefix-quotas", " is full: ")) return say("warning", "Requests are failing or at risk", FULL_PREFIX);
  if (!isChecked) return say("info", "The cluster has a leader and no alarms");
  if (warnings.some((it) => REQUEST_CHECKS.includes(it))) return say("warning", "Requests are failing or at risk");
  if (healthy + unknown < members.length || warnings.includes("peer-urls")) {
    return say("warning", "The cluster is degraded");
  }
  const isPartial = unknown || findings.some(({ level, check }) => level === "unchecked" && check === "errors");
  return isPartial ? say("info", "The cluster was only partly checked") : say("ok", "The cluster is healthy");
}
