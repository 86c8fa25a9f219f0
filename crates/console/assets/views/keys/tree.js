// Draws the key tree, and handles its pointer and keyboard.

import { keySource } from "../../client/kv.js";
import { shortKey } from "../../lib/bytes.js";
import { h, patch } from "../../lib/dom.js";
import { counted, integer } from "../../lib/format.js";
import { successive } from "../../lib/poll.js";
import { icon } from "../../parts/icons.js";
import { empty, explain, failure, loading } from "../../parts/states.js";
import { Folders, isSame } from "./folders.js";

/** @import { Bytes } from "../../lib/bytes.js" */
/** @import { Entry } from "./folders.js" */
/** @typedef {{path: Bytes, isFolder: boolean}} Target */
/** @typedef {{parent: Entry, level: number, entry?: Entry}} Row Without an entry, it loads the next page. */

/** @type {(parent: Entry, level: number) => Row[]} */
function rowsOf(parent, level) {
  if (!parent.isOpen || !parent.contents) return [];
  const { children, next, pinned } = parent.contents;
  /** @param {Entry} entry */
  const subtree = (entry) => [{ parent, level, entry }, ...rowsOf(entry, level + 1)];
  return [
    ...children.flatMap(subtree),
    ...(next === null ? [] : [{ parent, level }]),
    ...(pinned ? subtree(pinned) : []),
  ];
}

/** @param {Row} row */
function rowContent({ parent, entry }) {
  if (!entry) {
    const { reading, error } = parent.contents ?? {};
    const text = reading ? "Loading…" : error ? `${explain(error).title} Try again` : "Show more";
    return [h("span", { class: "twist" }), h("span", { class: "name next" }, text)];
  }
  const name = shortKey(entry.path.slice(parent.path.lastIndexOf("/") + 1) || entry.path);
  return [
    h("span", { class: "twist" }, entry.isFolder && icon("chevron")),
    icon(entry.isFolder ? "folder" : "file"),
    h("span", { class: "name", title: name }, name),
    entry.isFolder && h("span", { class: "count", title: counted(entry.count, "key") }, integer(entry.count)),
  ];
}

export class Tree {
  #list = h("div", { class: "tree", role: "tree", tabindex: 0, "aria-label": "Keys", hidden: true });
  #state = h("div");
  element = h("div", { class: "tree-scroll" }, this.#list, this.#state);
  /** @type {Folders | undefined} */
  #folders;
  /** @type {Row[]} */
  #rows = [];
  /** @type {Row | undefined} The row that the keyboard is on. */
  #active;
  /** @type {Target | undefined} */
  #selected;
  /** The calls of `show` that have not finished. */
  #showing = 0;
  #nextSignal;
  #choose;

  /**
   * @param {AbortSignal} signal
   * @param {(target: Target) => void} choose
   */
  constructor(signal, choose) {
    this.#nextSignal = successive(signal);
    this.#choose = choose;
    this.#list.onkeydown = (event) => this.#onKey(event);
  }

  /**
   * Shows the keys that start with the prefix, and selects one.
   * @type {(prefix: Bytes, selected: Target | undefined, isStale: boolean) => Promise<void>}
   */
  async show(prefix, selected, isStale) {
    const old = this.#folders;
    const isNew = old?.root.path !== prefix;
    const folders =
      old && !isNew && !isStale ? old : new Folders(keySource(this.#nextSignal()), prefix, () => this.#draw());
    this.#folders = folders;
    this.#selected = selected;
    this.#showing++;
    this.#draw();
    if (old && isStale && !isNew) await folders.reopen(old.root);
    const opening = isNew && folders.open(folders.root);
    const active = this.#active;
    // The pane beside the tree reports why a selection cannot be read.
    await Promise.all([opening, ...(selected ? await folders.reveal(selected).catch(() => []) : [])]);
    this.#showing--;
    this.#draw();
    const at = this.#rows.findIndex(({ entry }) => selected && isSame(entry, selected));
    if (at >= 0 && this.#selected === selected && this.#active === active) this.#moveTo(at);
  }

  #activeIndex() {
    const active = this.#active;
    /** @param {Row} row */
    const matches = ({ entry, parent }) =>
      active?.entry ? isSame(entry, active.entry) : !entry && parent === active?.parent;
    return Math.max(0, this.#rows.findIndex(matches));
  }

  #draw() {
    const folders = this.#folders;
    if (!folders) return;
    const { children = [], next, error } = folders.root.contents ?? {};
    this.#rows = children.length ? rowsOf(folders.root, 1) : [];
    const active = this.#activeIndex();
    patch(
      this.#list,
      this.#rows.map((row, i) => this.#rowElement(row, i, i === active)),
    );
    this.#list.hidden = !children.length;
    this.#list.ariaBusy = String(this.#showing > 0 || this.#rows.some(({ parent }) => parent.contents?.reading));
    this.#list.setAttribute("aria-activedescendant", `row-${active}`);
    if (children.length) patch(this.#state);
    else if (error)
      patch(
        this.#state,
        failure(error, () => folders.more(folders.root)),
      );
    else if (next !== null) patch(this.#state, loading());
    else if (folders.root.path)
      patch(this.#state, empty("search", "No key starts with that.", "Try a shorter prefix."));
    else patch(this.#state, empty("folder", "No keys.", "Keys that you may read appear here."));
  }

  /** @type {(row: Row, index: number, isActive: boolean) => HTMLElement} */
  #rowElement(row, index, isActive) {
    const attributes = {
      id: `row-${index}`,
      role: "treeitem",
      class: isActive && "active",
      style: { "--level": String(row.level) },
      "aria-level": row.level,
      "aria-expanded": row.entry?.isFolder ? String(Boolean(row.entry.isOpen)) : null,
      "aria-selected": String(this.#selected !== undefined && isSame(row.entry, this.#selected)),
      /** @param {MouseEvent} event */
      onclick: ({ target }) => this.#activate(row, target instanceof Element && Boolean(target.closest(".twist"))),
    };
    return h("div", attributes, rowContent(row));
  }

  /** @type {(row: Row, onlyToggle: boolean) => void} */
  #activate(row, onlyToggle) {
    const { entry, parent, level } = row;
    if (!entry) {
      this.#active = { parent, level, entry: parent.contents?.children.at(-1) };
      return void this.#folders?.more(parent);
    }
    this.#active = row;
    const isSelected = this.#selected !== undefined && isSame(entry, this.#selected);
    if (entry.isOpen && (onlyToggle || isSelected)) entry.isOpen = false;
    else if (entry.isFolder) this.#folders?.open(entry);
    this.#draw();
    if (!entry.isFolder || (!onlyToggle && !isSelected)) this.#choose(entry);
  }

  /** @param {number} index */
  #moveTo(index) {
    this.#active = this.#rows[index] ?? this.#active;
    this.#draw();
    // scrollIntoView would also scroll the page.
    const [row, pane] = [this.#list.children[this.#activeIndex()].getBoundingClientRect(), this.element];
    const { top, bottom } = pane.getBoundingClientRect();
    pane.scrollTop += Math.min(0, row.top - top - 8) + Math.max(0, row.bottom - bottom + 8);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const at = this.#activeIndex();
    const row = this.#rows[at];
    /** @type {Record<string, (() => void) | undefined>} */
    const actions = {
      ArrowDown: () => this.#moveTo(at + 1),
      ArrowUp: () => this.#moveTo(at - 1),
      Home: () => this.#moveTo(0),
      End: () => this.#moveTo(this.#rows.length - 1),
      ArrowRight: () => (row.entry?.isOpen ? this.#moveTo(at + 1) : row.entry?.isFolder && this.#activate(row, true)),
      ArrowLeft: () =>
        row.entry?.isOpen
          ? this.#activate(row, true)
          : this.#moveTo(this.#rows.findIndex(({ entry }) => entry === row.parent)),
      Enter: () => this.#activate(row, false),
      " ": () => this.#activate(row, false),
    };
    const action = actions[event.key];
    if (!action || event.altKey || event.metaKey) return;
    event.preventDefault();
    action();
  }
}
