// The overview: whether the cluster is healthy, and if not, why.

import { contact, onContactChange } from "../../client/contact.js";
import { call } from "../../client/http.js";
import { identity } from "../../client/identity.js";
import { label } from "../../lib/bytes.js";
import { h, patch } from "../../lib/dom.js";
import { clock, duration, integer } from "../../lib/format.js";
import { poll, successive } from "../../lib/poll.js";
import { button, card, facts, muted, pageHeader, sentence } from "../../parts/controls.js";
import { icon } from "../../parts/icons.js";
import { explain, loading } from "../../parts/states.js";
import { chartsSection } from "./charts.js";
import { readCluster } from "./cluster.js";
import { membersTable } from "./members.js";
import { verdict } from "./verdict.js";

/** @import { Finding, Member, Sample } from "../../client/types.js" */
/** @import { Child } from "../../lib/dom.js" */
/** @import { Cluster } from "./cluster.js" */

const COMPARE_TIMEOUT_MS = 600_000;
/**
 * By the level of the finding, whose message has the time and the duration.
 * @type {Record<string, string>}
 */
const PROOF_STATES = { ok: "Passed", unchecked: "Not run", warning: "Failed or overdue" };

/** @param {Finding} finding */
const isProblem = ({ level }) => level === "blocker" || level === "warning";

/**
 * A member as it was last seen. Its health may have changed since.
 * @type {(member: Member) => Member}
 */
const past = (member) => ({ ...member, health: "unknown" });

/** @type {(findings: Finding[], name: (finding: Finding) => string) => Finding[][]} */
const groupBy = (findings, name) =>
  [...new Set(findings.map(name))].map((group) => findings.filter((finding) => name(finding) === group));

/**
 * Findings that differ only in their message, such as one for each member, share an entry.
 * @param {Finding[]} findings
 */
function findingList(findings) {
  const groups = groupBy(findings, ({ level, check, remedy }) => `${level} ${check} ${remedy}`);
  const items = groups.map((group) => {
    const { level, check, remedy } = group[0];
    const messages = group.map(({ message }) => h("p", {}, sentence(message)));
    const tone = level === "ok" || level === "warning" || level === "blocker" ? level : "info";
    const title = check.replace("-", " ").replace("urls", "URLs");
    const name = h("strong", {}, icon(tone), title, h("span", { class: "hidden" }, `: ${level}`));
    return h("li", { class: tone }, name, h("div", {}, messages, remedy && muted(sentence(remedy))));
  });
  return items.length > 0 && h("ul", { class: "findings" }, items);
}

/** @type {(state: ReturnType<typeof verdict>, figures: Child, problems: Finding[]) => HTMLElement} */
function banner({ tone, title, summary }, figures, problems) {
  const text = h("div", { role: "status" }, h("h2", {}, title), h("p", {}, sentence(summary)));
  const headline = h("div", { class: `headline ${tone}` }, h("span", { class: "emblem" }, icon(tone)), text);
  return h("section", { class: "card verdict" }, h("div", {}, headline, figures), findingList(problems));
}

/** @type {(cluster: Cluster, sample: Sample | undefined) => HTMLElement} */
function figures({ members, status, findings, backupAge, isChecked }, sample) {
  const unknown = () => muted("Unknown");
  const leader = members.find(({ role }) => role === "leader");
  // A member that was not examined may be the leader, or have a backup.
  const isComplete = members.every(({ kind }) => kind);
  const noLeader = isComplete && status && !status.leader ? muted("None") : unknown();
  const hasBackup = findings.some((finding) => finding.check === "backup" && isProblem(finding));
  const noBackup = isComplete ? muted(hasBackup ? "None yet" : "Not set up") : unknown();
  const backup = backupAge === undefined ? noBackup : `${duration(backupAge)} ago`;
  const proof = findings.find((finding) => finding.check === "backup-proof");
  return facts([
    ["Leader", leader ? h("span", { class: "clipped" }, label(leader.name ?? leader.id)) : noLeader],
    isChecked && (sample ? [`Keys at ${clock(Number(sample.time_ms))}`, integer(sample.keys)] : ["Keys", unknown()]),
    ["Revision", status ? integer(status.header.revision) : unknown()],
    isChecked && ["Last backup", backup],
    proof !== undefined && ["Test restore", PROOF_STATES[proof.level]],
  ]);
}

/**
 * Hashes the keys of every member, which is too costly to repeat with the other checks.
 * @type {(signal: AbortSignal) => Promise<Finding[]>}
 */
async function compareData(signal) {
  try {
    const { findings = [] } = await call("rusd/insight/doctor", { compare_data: true }, signal, COMPARE_TIMEOUT_MS);
    const found = findings.filter(({ check }) => check === "data");
    return found.map((finding) => ({ ...finding, message: `${finding.message} (at ${clock(Date.now())})` }));
  } catch (error) {
    const { title, advice } = explain(error);
    return [{ level: "unchecked", check: "data", message: title, remedy: advice }];
  }
}

/** @type {import("../../shell.js").View} */
export function view({ period }, signal) {
  const top = h("div", { class: "stack" }, h("div", { class: "card" }, loading()));
  const bottom = h("div", { class: "stack" });
  /**
   * @type {{cluster?: Cluster, readAt: number, error?: unknown, sample?: Sample, data?: Finding[],
   *   isComparing?: boolean, isReading?: boolean, isOutdated?: boolean, known?: Cluster}}
   */
  const state = { readAt: 0, error: contact.problem };

  async function compare() {
    if (state.isComparing) return;
    state.isComparing = true;
    draw();
    state.data = await compareData(signal);
    state.isComparing = false;
    draw();
  }

  function draw() {
    const { cluster, error, data, known } = state;
    const stale = () => known && card("Members", `as of ${clock(state.readAt)}`, membersTable(known.members.map(past)));
    if (error) {
      const { title, advice } = explain(error);
      const summary = `${advice} The state of the cluster is unknown.`;
      patch(top, banner({ tone: "blocker", title: title.replace(/\.$/, ""), summary }, null, []), stale());
      return patch(bottom);
    }
    if (!cluster) return;
    if (state.isOutdated) {
      const summary = "A member has failed or come back. The checks are running again.";
      patch(top, banner({ tone: "warning", title: "The state of the cluster is unknown", summary }, null, []), stale());
      return patch(bottom);
    }
    if (!cluster.members.length) {
      patch(top, banner(verdict(cluster), null, cluster.findings), stale());
      return patch(bottom);
    }
    const findings = [...(data ?? []), ...cluster.findings.filter(({ check }) => !data || check !== "data")];
    patch(
      top,
      banner(verdict({ ...cluster, findings }), figures(cluster, state.sample), findings.filter(isProblem)),
      card("Members", null, membersTable(cluster.members)),
    );
    const action = button(state.isComparing ? "Comparing…" : "Compare members’ data", compare);
    const others = findingList(findings.filter((finding) => !isProblem(finding)));
    patch(bottom, cluster.isChecked && card("Checks", action, others));
  }

  // During a failure, the reader is waiting for the next change.
  const isFailing = () =>
    state.error ||
    contact.problem ||
    !state.cluster?.members.length ||
    state.cluster.members.some(({ health = "" }) => ["unhealthy", "unreachable", "relaying"].includes(health));

  async function read() {
    state.isReading = true;
    try {
      const cluster = await readCluster(signal);
      Object.assign(state, { cluster, error: undefined });
      if (cluster.members.length) Object.assign(state, { known: cluster, readAt: Date.now() });
    } catch (error) {
      state.error = error;
    }
    state.isReading = state.isOutdated = false;
    draw();
  }

  const nextSignal = successive(signal);
  const keepReading = () => poll(nextSignal(), () => (isFailing() ? 2000 : 10_000), read);
  draw();
  keepReading();
  // A read of a frozen member fails much later.
  onContactChange(signal, () => {
    state.error = contact.problem ?? state.error;
    state.isOutdated = true;
    draw();
    if (!state.isReading) keepReading();
  });
  const charts =
    identity.isRoot &&
    chartsSection(period, signal, (sample) => {
      state.sample = sample;
      draw();
    });
  return { content: [pageHeader("Overview", "The health, members and load of this cluster."), top, charts, bottom] };
}
