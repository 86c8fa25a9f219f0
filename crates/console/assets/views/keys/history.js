// The versions of a key, and the difference between any two.

import { getVersion, lastVersion, olderVersions } from "../../client/history.js";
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
  if (!from) return [empty("lease", "History has only this version.", "A difference needs two versions.")];
  const [older, newer] = await Promise.all([getVersion(key, from, signal), getVersion(key, to, signal)]);
  if (!newer) return [empty("search", `The key did not exist at revision ${to}.`, "Choose a version from the list.")];
  const restore = older && restoreButton(`Restore revision ${from}`, key, from, pane);
  return [h("header", {}, h("h3", {}, `Revision ${from} → ${to}`), restore), await diffView(older, newer, signal)];
}

/**
 * The change that made the opened version. If no older version remains, all changes since.
 * @type {(key: Bytes, opened: KeyValue, versions: KeyValue[], signal: AbortSignal) => Promise<Choice>}
 */
async function firstChoice(key, opened, versions, signal) {
  const at = versions.findIndex(({ mod_revision }) => mod_revision === opened.mod_revision);
  const isListed = at >= 0 && at < PAGE - 1;
  const before = isListed ? versions[at + 1] : (await olderVersions(key, opened, 1, signal)).versions[0];
  if (before) return { from: before.mod_revision, to: opened.mod_revision };
  return { from: at === 0 ? undefined : opened.mod_revision, to: versions[0].mod_revision };
}

/** @type {(key: Bytes, opened: KeyValue, pane: Pane) => Promise<HTMLElement>} */
export async function historyView(key, opened, pane) {
  const { params, signal, link } = pane;
  const { newest, deletedAt } = positive(params.rev) ? await lastVersion(key, opened, signal) : { newest: opened };
  const first = await olderVersions(key, newest, PAGE - 1, signal);
  const versions = [newest, ...first.versions];
  const { from, to } = await firstChoice(key, opened, versions, signal);
  /** @type {Choice} */
  const choice = { from: positive(params.from) ?? from, to: positive(params.to) ?? to };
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
    const deletion = deletedAt !== undefined && h("p", { class: "more" }, `Deleted at revision ${deletedAt}.`);
    fill(list, deletion, rows, error !== undefined && errorNotice(error), footer);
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
