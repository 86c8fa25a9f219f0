// The versions of a key, and the difference between any two.

import { getVersion, olderVersions } from "../../client/history.js";
import { fill, h } from "../../lib/dom.js";

import { successive } from "../../lib/poll.js";
import { positive, remember } from "../../lib/route.js";
import { button, muted } from "../../parts/controls.js";
import { diffView } from "../../parts/diff.js";
import { empty, errorNotice, load } from "../../parts/states.js";
import { table } from "../../parts/table.js";
import { deletionsLink } from "./deleted.js";
import { restoreButton } from "./restore.js";

/** @import { KeyValue } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Pane } from "./view.js" */
/** @typedef {{from?: string, to: string}} Choice */

const PAGE = 20;
const ENDS = { created: "The key was created here.", compacted: "Older versions were compacted." };

/** @type {(key: Bytes, choice: Choice, pane: Pane, signal: AbortSignal) => Promise<HTMLElement[]>} */
async function comparison(key, { from, to }, pane, signal) {
  if (!from)
    return [empty("lease", "There is only one version.", "A difference appears when the key is written again.")];
  const [older, newer] = await Promise.all([getVersion(key, from, signal), getVersion(key, to, signal)]);
  if (!newer) return [empty("search", `The key did not exist at revision ${to}.`, "Choose a version from the list.")];
  const restore = older && restoreButton(`Restore revision ${from}`, key, from, pane);
  return [h("header", {}, h("h3", {}, `Revision ${from} → ${to}`), restore), await diffView(older, newer, signal)];
}

/** @type {(key: Bytes, newest: KeyValue, pane: Pane) => Promise<HTMLElement>} */
export async function historyView(key, newest, pane) {
  const { params, signal, link } = pane;
  const first = await olderVersions(key, newest, PAGE - 1, signal);
  const versions = [newest, ...first.versions];
  /** @type {Choice} */
  const choice = {
    from: positive(params.from) ?? versions[1]?.mod_revision,
    to: positive(params.to) ?? newest.mod_revision,
  };
  const list = h("div", { class: "versions", tabindex: -1 });
  const difference = h("div", { class: "difference" });
  const nextSignal = successive(signal);

  function compare() {
    const current = nextSignal();
    load(difference, current, () => comparison(key, choice, pane, current));
  }

  /** @param {"from" | "to"} side */
  const radio =
    (side) =>
    (/** @type {KeyValue} */ { mod_revision: revision }) => {
      const onchange = () => {
        choice[side] = revision;
        remember("keys", { ...params, ...choice });
        compare();
      };
      const name = `Compare ${side} revision ${revision}`;
      return h("input", {
        type: "radio",
        name: side,
        checked: choice[side] === revision,
        "aria-label": name,
        onchange,
      });
    };

  /** @param {KeyValue} kv */
  const revisionCell = ({ mod_revision: rev, version }) => [
    h("a", { href: link({ key, rev }) }, rev),
    muted(`v${version}`),
  ];

  /** @type {(end: keyof typeof ENDS | "limit", error?: unknown) => void} */
  function draw(end, error) {
    const rows = table(
      "Versions",
      [
        ["From", radio("from")],
        ["To", radio("to")],
        ["Revision", revisionCell],
      ],
      versions,
    );
    const last = end === "limit" ? button("Show older", older) : ENDS[end];
    const footer = h("footer", { class: "more" }, last, end === "created" && deletionsLink(key, pane));
    fill(list, rows, error !== undefined && errorNotice(error), footer);
  }

  async function older() {
    list.focus({ preventScroll: true });
    list.querySelector("footer")?.replaceChildren("Loading…");
    try {
      const page = await olderVersions(key, versions[versions.length - 1], PAGE, signal);
      versions.push(...page.versions);
      draw(page.end);
    } catch (error) {
      draw("limit", error);
    }
  }

  draw(first.end);
  compare();
  return h("div", { class: "history" }, list, difference);
}
