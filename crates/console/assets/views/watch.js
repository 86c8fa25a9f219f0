// Live watch: the changes under a prefix as they happen.

import { identity, mayRead } from "../client/identity.js";
import { follow, Position } from "../client/watch.js";
import { parseKey, shortKey, showKey } from "../lib/bytes.js";
import { fill, h, patch } from "../lib/dom.js";
import { EventLog, matches, SEARCHED_BYTES } from "../lib/events.js";
import { clock, counted, integer, size } from "../lib/format.js";
import { go, href, remember } from "../lib/route.js";
import { prefixOf, prefixSpan } from "../lib/spans.js";
import { badge, button, input, keyLink, linkButton, muted, pageHeader, status } from "../parts/controls.js";
import { icon } from "../parts/icons.js";
import { empty, failure, notice } from "../parts/states.js";
import { table } from "../parts/table.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Entry } from "../lib/events.js" */
/**
 * @typedef {object} Watch What outlasts the view.
 * @property {EventLog} log
 * @property {Position} position
 * @property {Bytes} [filter]
 * @property {HTMLElement} gap Says what was missed.
 * @property {{entries: Entry[], received: number}} [frozen] What is shown during a pause.
 */

const WATCHES_KEPT = 4;
const ROWS = 100;
const REDRAW_MS = 500;
const TONES = /** @type {const} */ ({ Create: "ok", Update: "info", Delete: "blocker" });

/** @type {Map<Bytes, Watch>} By prefix, the most recent last. */
const watches = new Map();

/** The next user must not see these events. */
const forgetWatches = () => watches.clear();

/**
 * The watch of the prefix as it was left, or a new one.
 * @param {Bytes} prefix
 */
function resume(prefix) {
  const watch = watches.get(prefix) ?? { log: new EventLog(), position: new Position(), gap: h("div") };
  watches.delete(prefix);
  watches.set(prefix, watch);
  if (watches.size > WATCHES_KEPT) watches.delete([...watches.keys()][0]);
  return watch;
}

/**
 * A link to the value of the event, or to the value that it deleted.
 * @param {Entry} entry
 */
function eventLink({ key, type, revision }) {
  const rev = type === "Delete" ? String(BigInt(revision) - 1n) : revision;
  return keyLink(key, href("keys", { key, rev }));
}

/** @param {Entry[]} entries */
const eventTable = (entries) =>
  table(
    "Events",
    [
      ["Received", (entry) => muted(clock(entry.time))],
      ["Revision", (entry) => entry.revision, "number"],
      ["Event", ({ type }) => badge(type, TONES[type])],
      ["Key", eventLink, "fill"],
      ["Value", (entry) => h("span", { class: "mono muted" }, entry.preview), "preview"],
      ["Size", (entry) => entry.type !== "Delete" && size(entry.size), "number"],
    ],
    entries,
  );

/**
 * Says where a filter may have missed its words. `others` are the events that do not match.
 * @type {(others: Entry[], dropped: number) => string}
 */
function filterLimits(others, dropped) {
  const partial = others.filter(({ head, size }) => head.length < size).length;
  const values = `The filter reads only the first ${size(SEARCHED_BYTES)} of a value, and no Secret`;
  return [
    partial > 0 && `${values}, so ${counted(partial, "more event")} may match.`,
    dropped > 0 && `The filter cannot search ${counted(dropped, "older event")} that the page has dropped.`,
  ]
    .filter(Boolean)
    .join(" ");
}

/** @type {(prefix: Bytes, filterText: Bytes | undefined, signal: AbortSignal) => HTMLElement} */
function eventsCard(prefix, filterText, signal) {
  const filter = input({
    type: "search",
    placeholder: "Filter events",
    "aria-label": "Filter events",
    value: showKey(filterText ?? ""),
  });
  const watch = Object.assign(resume(prefix), { filter: filterText });
  const [summary, body] = [h("div", { class: "actions" }), h("div")];
  const pause = button("Pause", togglePause);
  let state = status("Connecting", "neutral");
  let isScheduled = false;

  function togglePause() {
    const { frozen, log } = watch;
    watch.frozen = frozen ? undefined : { entries: [...log.entries], received: log.received };
    draw();
  }

  function clear() {
    watch.log = new EventLog();
    watch.frozen &&= { entries: [], received: 0 };
    draw();
  }

  function drawSummary() {
    const { frozen, log } = watch;
    const total = frozen ? `${integer(log.received - frozen.received)} new` : counted(log.received, "event");
    patch(summary, frozen ? status("Paused", "neutral") : state.cloneNode(true), muted(total));
    patch(pause, icon(frozen ? "play" : "pause"), frozen ? "Resume" : "Pause");
  }

  function draw() {
    const { entries, received } = watch.frozen ?? watch.log;
    const words = filter.value.toLowerCase().split(" ").filter(Boolean);
    const matching = entries.filter((entry) => matches(entry, words));
    const others = entries.filter((entry) => !matches(entry, words));
    const limits = words.length ? filterLimits(others, received - entries.length) : "";
    drawSummary();
    if (!entries.length)
      return patch(body, empty("watch", "Waiting for changes.", "Each write to this prefix appears here."));
    if (!matching.length) {
      const title = limits ? "Nothing matches in what was searched." : "No event matches.";
      return patch(body, empty("search", title, limits || "Change or clear the filter."));
    }
    const bounds = matching.length > ROWS ? `Showing the newest ${ROWS}. ${limits}` : limits;
    patch(body, eventTable(matching.slice(-ROWS).reverse()), bounds && h("footer", { class: "more" }, bounds));
  }

  /** @type {import("../client/watch.js").Listener} */
  const listener = {
    events(events) {
      watch.log.add(events, Date.now());
      if (isScheduled) return;
      isScheduled = true;
      setTimeout(() => {
        isScheduled = false;
        (watch.frozen ? drawSummary : draw)();
      }, REDRAW_MS);
    },
    connection(isConnected) {
      state = isConnected ? status("Live", "ok") : status("Reconnecting", "warning");
      drawSummary();
    },
    compacted: (revision) =>
      fill(
        watch.gap,
        notice("warning", "Events may have been missed.", `History before revision ${revision} was compacted.`),
      ),
    restored(revision) {
      const effect = `The earlier events were cleared. The watch has started anew, after revision ${revision}.`;
      fill(watch.gap, notice("warning", "The cluster was restored or replaced.", effect));
      clear();
    },
  };
  filter.oninput = () => {
    watch.filter = parseKey(filter.value) || undefined;
    remember("watch", { prefix, filter: watch.filter });
    draw();
  };
  draw();
  const search = h("div", { class: "search" }, icon("search"), filter);
  const toolbar = h(
    "div",
    { class: "toolbar" },
    summary,
    h("span", { class: "spacer" }),
    search,
    pause,
    button("Clear", () => {
      fill(watch.gap);
      clear();
    }),
  );
  const element = h("section", { class: "card events" }, toolbar, watch.gap, body);
  follow(prefixSpan(prefix), watch.position, listener, signal).catch((error) => {
    if (signal.aborted) return;
    watches.delete(prefix);
    fill(
      element,
      failure(error, () => go("watch", { prefix })),
    );
  });
  return element;
}

/** @type {import("../shell.js").View} */
export function view(params, signal, login) {
  login.addEventListener("abort", forgetWatches);
  const readable = identity.readable.flatMap((span) => prefixOf(span) ?? []);
  // The sidebar's link has no prefix, and returns to the watch that was open last.
  const [lastPrefix, last] = (params.prefix === undefined && [...watches].at(-1)) || [];
  const prefix = params.prefix ?? lastPrefix ?? readable[0] ?? "";
  const filter = params.filter ?? last?.filter;
  if (last) remember("watch", { prefix, filter });
  const chosen = input({ class: "mono", placeholder: "All keys", "aria-label": "Prefix", value: showKey(prefix) });
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    go("watch", { prefix: parseKey(chosen.value) });
  };
  const form = h(
    "form",
    { class: "actions prefix", onsubmit },
    chosen,
    h("button", { class: "button primary" }, "Watch"),
  );
  const choices = readable.slice(0, 8).map((each) => linkButton(shortKey(each), href("watch", { prefix: each })));
  const body = mayRead(prefixSpan(prefix))
    ? eventsCard(prefix, filter, signal)
    : empty("lock", "You may not read all of this prefix.", "Watch a prefix that your roles grant.", choices);
  return { content: [pageHeader("Live watch", "Changes under a prefix, as they happen.", form), body] };
}
