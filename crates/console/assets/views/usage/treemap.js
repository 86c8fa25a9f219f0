// The children of a prefix as tiles whose areas are their sizes, beside a table of the same.

import { fromBase64, shortKey } from "../../lib/bytes.js";
import { h } from "../../lib/dom.js";
import { compact, counted, percent, size } from "../../lib/format.js";
import { href } from "../../lib/route.js";
import { squarify } from "../../lib/squarify.js";
import { muted } from "../../parts/controls.js";
import { table } from "../../parts/table.js";

/** @import { Size, Sizes } from "../../client/types.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/** @typedef {{name: string, link: string | null, keys: number, live: number, history: number, hue: string}} Tile */

/** The aspect ratio that the layout assumes. The tiles stretch with the window. */
const ASPECT = 1.6;
const HUES = 7;
/** A child with a smaller share has no tile of its own, since that would be too small to click. */
const SHARE_MIN = 0.005;

/** @param {Size | undefined} of */
const amounts = (of) => ({
  keys: Number(of?.keys ?? 0),
  live: Number(of?.bytes ?? 0),
  history: Number(of?.history_bytes ?? 0),
});

/** @param {{live: number, history: number}} tile */
const weight = ({ live, history }) => live + history;

/**
 * The link to a child: deeper into the usage of a folder, or to a key.
 * @param {{prefix?: string, is_key?: boolean}} child
 */
export const childLink = ({ prefix, is_key: isKey }) =>
  isKey ? href("keys", { key: fromBase64(prefix) }) : href("usage", { prefix: fromBase64(prefix) });

/**
 * The tiles, and one more for what they leave of the total.
 * @type {(tiles: Tile[], total: Size | undefined) => Tile[]}
 */
function withRest(tiles, total) {
  const rest = { name: "Everything else", link: null, hue: "hue-rest", ...amounts(total) };
  for (const tile of tiles) {
    rest.keys -= tile.keys;
    rest.live -= tile.live;
    rest.history -= tile.history;
  }
  return [...tiles, rest].filter((tile) => weight(tile) > 0);
}

/** @type {(tiles: Tile[], whole: number) => HTMLElement} */
function treemap(tiles, whole) {
  const sorted = [...tiles].sort((a, b) => weight(b) - weight(a));
  /** @param {number} fraction */
  const share = (fraction) => `${(fraction * 100).toFixed(2)}%`;
  const elements = squarify(sorted.map(weight), ASPECT, 1).map((box, i) => {
    const tile = sorted[i];
    const title = `${tile.name}: ${size(weight(tile))}, ${percent(weight(tile) / whole)}, ${counted(tile.keys, "key")}`;
    const style = {
      left: share(box.x / ASPECT),
      top: share(box.y),
      width: share(box.width / ASPECT),
      height: share(box.height),
      "--history": share(tile.history / weight(tile)),
    };
    const text = h("span", {}, h("strong", {}, tile.name), h("span", {}, size(weight(tile))));
    const link = tile.link && { href: tile.link, "aria-label": title };
    return h(link ? "a" : "div", { class: `tile ${tile.hue}`, title, style, ...link }, text);
  });
  return h("div", { class: "treemap", role: "group", "aria-label": "Treemap of sizes" }, elements);
}

/** @type {(prefix: Bytes, sizes: Sizes) => HTMLElement} */
export function sizesView(prefix, { total, children = [] }) {
  const whole = weight(amounts(total));
  const tiles = children.map((child, i) => ({
    name: shortKey(fromBase64(child.prefix).slice(prefix.lastIndexOf("/") + 1) || prefix),
    link: childLink(child),
    hue: `hue-${i % HUES}`,
    ...amounts(child),
  }));
  /** @param {Tile} tile */
  const name = ({ name, link, hue }) => [
    h("span", { class: `swatch ${hue}` }),
    link ? h("a", { class: "mono", href: link, title: name }, name) : muted(name),
  ];
  const list = table(
    "Sizes",
    [
      ["Name", name, "fill"],
      ["Keys", (tile) => compact(tile.keys), "number"],
      ["Live", (tile) => size(tile.live), "number"],
      ["History", (tile) => muted(size(tile.history)), "number"],
    ],
    withRest(tiles, total),
  );
  const map = treemap(
    withRest(
      tiles.filter((tile) => weight(tile) >= whole * SHARE_MIN),
      total,
    ),
    whole,
  );
  const caption = h(
    "figcaption",
    {},
    h("span", { class: "swatch hatched" }),
    "History that compaction has not removed",
  );
  return h("div", { class: "sizes" }, h("figure", {}, map, caption), list);
}
