// The charts of one member's last hour.

import { call } from "../../client/http.js";
import { label } from "../../lib/bytes.js";
import { fill, h } from "../../lib/dom.js";
import { clock, compact, latency, size } from "../../lib/format.js";
import { poll } from "../../lib/poll.js";
import { remember } from "../../lib/route.js";
import { chart } from "../../parts/chart.js";
import { muted, segments } from "../../parts/controls.js";
import { errorNotice } from "../../parts/states.js";

/** @import { Metrics, Sample } from "../../client/types.js" */

/** @type {Record<string, number>} */
const PERIODS = { "5m": 300_000, "15m": 900_000, "1h": 3_600_000 };
const SAMPLES_MAX = 720;

/** @type {(title: string, metric: string) => import("../../parts/chart.js").Spec} */
const percentiles = (title, metric) => ({
  title,
  format: latency,
  hasGaps: true,
  series: ["p50", "p99"].map((name) => ({ name, field: `${metric}_${name}_seconds` })),
});

/** @type {import("../../parts/chart.js").Spec[]} */
const SPECS = [
  {
    title: "Requests per second",
    format: compact,
    series: ["Reads", "Writes", "Errors"].map((name) => ({ name, field: `${name.toLowerCase()}_per_second` })),
  },
  percentiles("Request latency", "latency"),
  percentiles("Disk sync time", "sync"),
  {
    title: "Database size",
    format: size,
    isBytes: true,
    series: [
      { name: "In use", field: "db_in_use_bytes" },
      { name: "On disk", field: "db_bytes" },
    ],
  },
];

/**
 * `onSample` gets no sample while the member does not answer.
 * @type {(initial: string | undefined, signal: AbortSignal, onSample: (newest?: Sample) => void) => HTMLElement}
 */
export function chartsSection(initial, signal, onSample) {
  const charts = SPECS.map((spec) => chart(spec, signal));
  const source = muted("Loading…");
  const problem = h("div", { class: "stack" });
  let period = Object.keys(PERIODS).find((name) => name === initial) ?? "1h";
  /** @type {Metrics | undefined} */
  let metrics;
  /** @type {Sample[]} */
  let samples = [];

  function draw() {
    if (!metrics) return;
    const to = Number(metrics.now_ms);
    // A member that has just started fills the width with the time that it has.
    const from = Math.max(to - PERIODS[period], Math.min(to - 60_000, Number(samples[0]?.time_ms ?? to)));
    const shown = samples.filter((sample) => Number(sample.time_ms) >= from);
    for (const { show } of charts) show({ samples: shown, from, to, interval: Number(metrics.interval_ms) });
    fill(
      source,
      samples.length ? `on ${label(metrics.member_name ?? "this member")}` : "Waiting for the first sample…",
    );
  }

  async function refresh() {
    let reply = await call("rusd/insight/metrics", { since_ms: samples.at(-1)?.time_ms ?? "0" }, signal);
    if (metrics && reply.member_id !== metrics.member_id) {
      reply = await call("rusd/insight/metrics", {}, signal);
      samples = [];
    }
    metrics = reply;
    samples = [...samples, ...(reply.samples ?? [])].slice(-SAMPLES_MAX);
    onSample(samples.at(-1));
    fill(problem);
    draw();
  }

  /** @param {unknown} error */
  function fail(error) {
    fill(problem, errorNotice(error));
    const name = label(metrics?.member_name ?? "this member");
    fill(source, metrics && `on ${name}, as of ${clock(Number(metrics.now_ms))}`);
    onSample();
  }

  poll(signal, 5000, () => refresh().catch(fail));
  const periods = segments("Period", Object.keys(PERIODS), period, (choice) => {
    period = choice;
    remember("overview", { period });
    draw();
  });
  return h(
    "section",
    { class: "stack" },
    h("header", { class: "section-header" }, h("h2", {}, "Activity"), source, h("span", { class: "spacer" }), periods),
    problem,
    h(
      "div",
      { class: "columns" },
      charts.map(({ element }) => element),
    ),
  );
}
