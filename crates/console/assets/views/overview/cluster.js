// Reads the state of the cluster.

import { call, Code, hasCode } from "../../client/http.js";
import { identity } from "../../client/identity.js";
import { hexId } from "../../lib/format.js";
import { NO_LEADER, NO_SPACE } from "../../parts/states.js";
import { withVersions } from "./versions.js";

/** @import { Finding, Member, Report, Status } from "../../client/types.js" */
/**
 * @typedef {object} Cluster
 * @property {Member[]} members
 * @property {Finding[]} findings
 * @property {boolean} isChecked Whether `doctor` examined the cluster. If not, only one member's state is known.
 * @property {Status} [status]
 * @property {number} [backupAge]
 */

/**
 * What any user may see: the list of members, and the status of the one that answers.
 * @type {(signal: AbortSignal) => Promise<Cluster>}
 */
async function readAsUser(signal) {
  const [status, { members = [] }] = await Promise.all([
    call("maintenance/status", {}, signal),
    call("cluster/member/list", {}, signal),
  ]);
  // Listing alarms needs a leader.
  const { alarms = [] } = status.leader ? await call("maintenance/alarm", { action: "GET" }, signal) : {};
  /** @type {Finding[]} */
  const findings = alarms.map(({ alarm, memberID }) => ({
    level: "blocker",
    check: "alarms",
    message: `Member ${hexId(memberID)} has raised the alarm ${alarm}.`,
    remedy:
      alarm === "NOSPACE" ? `${NO_SPACE.title} ${NO_SPACE.advice}` : "Ask an administrator to run rusdctl doctor.",
  }));
  if (!status.leader) {
    findings.push({ level: "blocker", check: "quorum", message: NO_LEADER.title, remedy: NO_LEADER.advice });
  }
  const relaying = status.errors?.find((error) => error.startsWith("relaying: "));
  if (relaying) {
    const remedy = "Ask an administrator to check its disk.";
    findings.push({ level: "blocker", check: "health", message: `This member is ${relaying}.`, remedy });
  }
  const own = { health: relaying ? "relaying" : "answering", version: status.version, db_bytes: status.dbSize ?? "0" };
  return {
    isChecked: false,
    status,
    findings,
    members: members.map(({ ID, name, clientURLs, isLearner }) => ({
      id: hexId(ID),
      name,
      endpoint: clientURLs?.[0],
      role: ID === status.leader ? "leader" : isLearner ? "learner" : "voter",
      alarms: alarms.filter(({ memberID }) => memberID === ID).map(({ alarm }) => alarm),
      ...(ID === status.header.member_id && { ...own, quota_bytes: status.dbSizeQuota }),
    })),
  };
}

/** @type {(signal: AbortSignal) => Promise<Cluster>} */
export async function readCluster(signal) {
  if (!identity.isRoot) return readAsUser(signal);
  try {
    const [report, status] = await Promise.all([
      call("rusd/insight/doctor", {}, signal),
      call("maintenance/status", {}, signal, 3000).catch(() => undefined),
    ]);
    const { members = [], findings = [], backup_age_seconds: backupAge } = report;
    return { isChecked: true, members: await withVersions(members, signal), findings, status, backupAge };
  } catch (error) {
    if (hasCode(error, Code.denied)) return readAsUser(signal);
    throw error;
  }
}
