// A table that scrolls sideways in a narrow window.

import { h } from "../lib/dom.js";

/** @import { Child } from "../lib/dom.js" */
/**
 * @template T
 * @typedef {[title: string, cell: (row: T) => Child, className?: string]} Column
 */

/**
 * @template T
 * @param {string} name
 * @param {Column<T>[]} columns
 * @param {T[]} rows
 */
export function table(name, columns, rows) {
  const head = columns.map(([title, , kind]) => h("th", { scope: "col", class: kind }, title));
  const body = rows.map((row) =>
    h(
      "tr",
      {},
      columns.map(([, cell, kind]) => h("td", { class: kind }, cell(row))),
    ),
  );
  return h(
    "div",
    { class: "table", tabindex: 0, role: "group", "aria-label": name },
    h("table", { "aria-label": name }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)),
  );
}
