// Quotas with their headroom, and rate limits.

import { call } from "../../client/http.js";
import { sourceOf } from "../../client/members.js";
import { fromBase64, label, shortKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { integer, size } from "../../lib/format.js";
import { href } from "../../lib/route.js";
import { badge, fullness, meter, muted } from "../../parts/controls.js";
import { empty } from "../../parts/states.js";
import { table } from "../../parts/table.js";

/** @import { HistoryStatus, LimitStatus, QuotaStatus } from "../../client/types.js" */

/** @type {(used: string | undefined, max: string | undefined, format: (n: number) => string) => HTMLElement} */
function headroom(used = "0", max, format) {
  if (!max) return h("span", {}, format(Number(used)), muted(", no limit"));
  const [fraction, left] = [Number(used) / Number(max), Number(max) - Number(used)];
  const amount = h("span", {}, format(Number(used)), muted(` of ${format(Number(max))}`));
  const rest = muted(left > 0 ? `${format(left)} left` : left < 0 ? `${format(-left)} over` : "Full");
  return h("div", { class: "gauge wide" }, amount, rest, meter(fraction, fullness(fraction)));
}

/** @type {(of: LimitStatus["limit"]) => (HTMLElement | false | undefined)[]} */
function subject({ prefix, user, address, dry_run: isDryRun }) {
  const path = fromBase64(prefix);
  const link = h("a", { class: "mono", href: href("usage", { prefix: path }) }, shortKey(path) || "All keys");
  const client = user && address ? `${user} at ${address}` : address ? `Address ${address}` : user;
  return [client ? h("strong", {}, label(client)) : link, isDryRun && badge("Not enforced")];
}

/** @param {{exceeded?: string}} status */
const exceeded = ({ exceeded: count }) => (count ? integer(count) : muted("0"));

/** @type {(status?: HistoryStatus) => HTMLElement} */
const history = (status) =>
  status ? headroom(status.history_bytes, status.max_history_bytes, size) : muted("Unknown");

/** @type {(quotas: QuotaStatus[], histories: HistoryStatus[], member: string) => HTMLElement} */
const quotaTable = (quotas, histories, member) =>
  table(
    "Quotas",
    [
      ["Prefix", ({ quota }) => subject(quota), "fill"],
      ["Size", ({ bytes, quota }) => headroom(bytes, quota.max_bytes, size)],
      ["Keys", ({ keys, quota }) => headroom(keys, quota.max_keys, integer), "gap"],
      ["History", ({ quota }) => history(histories.find(({ prefix }) => prefix === quota.prefix)), "gap"],
      [`Writes over quota on ${member}`, exceeded, "number"],
    ],
    quotas,
  );

/** @type {(limits: LimitStatus[], member: string) => HTMLElement} */
const limitTable = (limits, member) =>
  table(
    "Rate limits",
    [
      ["Rate limit on", ({ limit }) => subject(limit), "fill"],
      ["Requests", ({ limit: { requests_per_second: n } }) => (n ? `${integer(n)}/s` : muted("–")), "number"],
      ["Bytes", ({ limit: { bytes_per_second: n } }) => (n ? `${size(n)}/s` : muted("–")), "number"],
      [`Requests over limit on ${member}`, exceeded, "number"],
    ],
    limits,
  );

/** @param {AbortSignal} signal */
async function listHistories(signal) {
  return (await call("rusd/history/quota/list", { serializable: true }, signal)).quotas ?? [];
}

/** @param {AbortSignal} signal */
export async function quotasView(signal) {
  const [quotaList, limitList, histories] = await Promise.all([
    call("rusd/policy/quota/list", { serializable: true }, signal),
    call("rusd/policy/limit/list", { serializable: true }, signal),
    listHistories(signal),
  ]);
  const [{ quotas = [] }, { limits = [] }] = [quotaList, limitList];
  if (!quotas.length && !limits.length) {
    return empty("usage", "No quota is set.", ["Bound a prefix with ", h("code", {}, "rusdctl quota set"), "."]);
  }
  return [
    quotas.length > 0 && quotaTable(quotas, histories, await sourceOf(quotaList, signal)),
    limits.length > 0 && limitTable(limits, await sourceOf(limitList, signal)),
  ];
}
