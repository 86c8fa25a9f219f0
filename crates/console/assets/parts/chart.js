// A line chart over time. The pointer or the arrow keys choose the sample that the legend shows.

import { h, patch, svg } from "../lib/dom.js";
import { clock } from "../lib/format.js";

/** @import { Sample } from "../client/types.js" */
/** @typedef {{name: string, field: string}} Series */
/**
 * @typedef {object} Spec
 * @property {string} title
 * @property {Series[]} series
 * @property {(value: number) => string} format
 * @property {boolean} [hasGaps] An absent field is unknown, and not zero.
 * @property {boolean} [isBytes]
 */
/** @typedef {{samples: Sample[], from: number, to: number, interval: number}} Data */

const [HEIGHT, LEFT, RIGHT, TOP, BOTTOM] = [136, 58, 6, 8, 22];
const TIME_STEPS = [15, 30, 60, 120, 300, 600, 900, 1800].map((seconds) => seconds * 1000);

/**
 * The top of an axis with two equal, round steps.
 * @type {(max: number, isBytes?: boolean) => number}
 */
function axisTop(max, isBytes) {
  const unit = isBytes ? 1024 ** Math.floor(Math.log2(max) / 10) : 1;
  const decade = 10 ** Math.floor(Math.log10(max / unit)) * unit;
  return ([1, 2, 3, 4, 6, 8].find((step) => step * decade >= max) ?? 10) * decade;
}

/** @type {(spec: Spec, sample: Sample | undefined, series: Series) => number | null} */
function valueOf(spec, sample, { field }) {
  if (!sample || (spec.hasGaps && sample[field] === undefined)) return null;
  return Number(sample[field] ?? 0);
}

/**
 * The runs of samples without a gap, as points in time and value.
 * @type {(spec: Spec, data: Data, series: Series) => [number, number][][]}
 */
function runs(spec, { samples, interval }, series) {
  /** @type {[number, number][][]} */
  const found = [];
  let previous = -Infinity;
  for (const sample of samples) {
    const [time, value] = [Number(sample.time_ms), valueOf(spec, sample, series)];
    if (value === null) continue;
    if (time - previous > interval * 2.5) found.push([]);
    found.at(-1)?.push([time, value]);
    previous = time;
  }
  return found;
}

/** @type {(spec: Spec, data: Data, width: number, chosen: Sample | undefined) => SVGElement} */
function plot(spec, data, width, chosen) {
  const lines = spec.series
    .map((series) => runs(spec, data, series))
    .map((line, i) => (i > 0 && line.flat().every(([, value]) => value === 0) ? [] : line));
  const max = Math.max(0, ...lines.flat(2).map(([, value]) => value));
  const top = axisTop(max || (spec.hasGaps ? 0.001 : 2), spec.isBytes);
  /** @param {number} time */
  const x = (time) =>
    Math.round(10 * (LEFT + ((time - data.from) / (data.to - data.from)) * (width - LEFT - RIGHT))) / 10;
  /** @param {number} value */
  const y = (value) => Math.round(10 * (TOP + (1 - value / top) * (HEIGHT - TOP - BOTTOM))) / 10;

  const marks = [0, top / 2, top].flatMap((value) => [
    svg("path", { class: value ? "grid" : "axis", d: `M${LEFT} ${y(value) + 0.5}H${width - RIGHT}` }),
    svg("text", { x: LEFT - 8, y: y(value) + 4, "text-anchor": "end" }, value ? spec.format(value) : "0"),
  ]);
  const step = TIME_STEPS.find((ms) => x(data.from + ms) - LEFT >= 72) ?? 3_600_000;
  for (let time = Math.ceil(data.from / step) * step; x(time) < width - 24; time += step) {
    const text = clock(time).slice(0, step < 60_000 ? 8 : 5);
    marks.push(svg("text", { x: x(time), y: HEIGHT - 4, "text-anchor": "middle" }, text));
  }
  const shapes = lines.map((line, i) => {
    const traces = line.map((run) => `M${run.map(([time, value]) => `${x(time)} ${y(value)}`).join("L")}h0`);
    const areas = traces.map((trace, n) => `${trace}V${y(0)}H${x(line[n][0][0])}z`);
    const value = valueOf(spec, chosen, spec.series[i]);
    return svg(
      "g",
      { class: `series-${i}` },
      i === 0 && svg("path", { class: "area", d: areas.join("") }),
      svg("path", { class: "line", d: traces.join("") }),
      value !== null && svg("circle", { cx: x(Number(chosen?.time_ms)), cy: y(value), r: 3.5 }),
    );
  });
  const cursor = chosen && svg("path", { class: "axis", d: `M${x(Number(chosen.time_ms))} ${TOP}V${y(0)}` });
  return svg("svg", { height: HEIGHT, "aria-hidden": "true" }, svg("g", {}, marks), shapes.reverse(), cursor);
}

/** @type {(spec: Spec, signal: AbortSignal) => {element: HTMLElement, show: (data: Data) => void}} */
export function chart(spec, signal) {
  /** @type {Data} */
  let data = { samples: [], from: 0, to: 1, interval: 1 };
  /** @type {Sample | undefined} */
  let chosen;
  let width = 0;
  const time = h("span", { class: "muted" });
  const legend = h("dl", { class: "legend" });
  const name = `${spec.title} chart. The arrow keys choose a time.`;
  const area = h("div", { class: "plot", tabindex: 0, role: "group", "aria-label": name });

  function draw() {
    const entries = spec.series.map((series, i) => {
      const value = valueOf(spec, chosen ?? data.samples.at(-1), series);
      const text = value === null ? "–" : spec.format(value);
      return h("div", { class: `series-${i}` }, h("dt", {}, series.name), h("dd", {}, text));
    });
    patch(legend, entries);
    patch(time, chosen && clock(Number(chosen.time_ms)));
    if (width > LEFT * 2 && data.from) patch(area, plot(spec, data, width, chosen));
  }

  /** @param {Sample | undefined} sample */
  function choose(sample) {
    if (sample === chosen) return;
    chosen = sample;
    draw();
  }

  area.onpointermove = ({ clientX }) => {
    const fraction = (clientX - area.getBoundingClientRect().left - LEFT) / (width - LEFT - RIGHT);
    const earliest = data.from + fraction * (data.to - data.from) - data.interval / 2;
    choose(data.samples.find((sample) => Number(sample.time_ms) >= earliest) ?? data.samples.at(-1));
  };
  area.onpointerleave = area.onblur = () => choose(undefined);
  area.onkeydown = ({ key }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step) choose(chosen ? (data.samples[data.samples.indexOf(chosen) + step] ?? chosen) : data.samples.at(-1));
  };
  const observer = new ResizeObserver(([entry]) => {
    width = entry.contentRect.width;
    draw();
  });
  observer.observe(area);
  signal.addEventListener("abort", () => observer.disconnect());

  const heading = h("div", {}, h("h3", {}, spec.title), time);
  return {
    element: h("section", { class: "card chart" }, h("header", {}, heading, legend), area),
    show(next) {
      data = next;
      if (chosen && !data.samples.includes(chosen)) chosen = undefined;
      draw();
    },
  };
}
