// The state of the key tree: which folders are open, and the children that were read so far.

import { childOf, countKeys, listChildren } from "../../client/listing.js";
import { keySpan, prefixSpan } from "../../lib/spans.js";

/** @import { Child, Source } from "../../client/listing.js" */
/** @import { Bytes } from "../../lib/bytes.js" */
/**
 * @typedef {object} Contents
 * @property {Entry[]} children
 * @property {Bytes | null} next Where the next page starts, or null after the last.
 * @property {Entry} [pinned] A child from a later page, shown because it leads to the selection.
 * @property {Promise<void>} [reading]
 * @property {unknown} [error]
 */
/** @typedef {Child & {isOpen?: boolean, contents?: Contents}} Entry */

const PAGE = 100;
const DEPTH_MAX = 32;

/** @type {(a: Pick<Child, "path" | "isFolder"> | undefined, b: Pick<Child, "path" | "isFolder">) => boolean} */
export const isSame = (a, b) => a?.path === b.path && a.isFolder === b.isFolder;

export class Folders {
  /**
   * @param {Source} source
   * @param {Bytes} prefix
   * @param {() => void} changed
   */
  constructor(source, prefix, changed) {
    this.source = source;
    this.changed = changed;
    /** @type {Entry} */
    this.root = { path: prefix, isFolder: true, count: 0 };
  }

  /**
   * Reads the next page of a folder.
   * @param {Entry} folder
   */
  more(folder) {
    const contents = (folder.contents ??= { children: [], next: "" });
    const goal = contents.children.length + PAGE;
    const read = async () => {
      while (contents.next !== null && contents.children.length < goal) {
        const { children, next } = await listChildren(this.source, folder.path, contents.next);
        for (const child of children) {
          const { pinned } = contents;
          if (isSame(pinned, child)) contents.pinned = undefined;
          contents.children.push(isSame(pinned, child) ? { ...pinned, ...child } : child);
        }
        contents.next = next;
        this.changed();
      }
    };
    contents.error = undefined;
    contents.reading ??= read()
      .catch((error) => void (contents.error = error))
      .finally(() => {
        contents.reading = undefined;
        this.changed();
      });
    this.changed();
    return contents.reading;
  }

  /** @param {Entry} folder */
  async #expand(folder) {
    folder.isOpen = true;
    this.changed();
    await (folder.contents ? folder.contents.reading : this.more(folder));
  }

  /**
   * Opens a folder, and each folder below that is the only child of its parent.
   * @param {Entry} folder
   */
  async open(folder) {
    for (let depth = 0; depth < DEPTH_MAX; depth++) {
      await this.#expand(folder);
      const [only, second] = folder.contents?.children ?? [];
      if (!only?.isFolder || second) return;
      folder = only;
    }
  }

  /**
   * Opens the folders that lead to a key, or to a folder and its children.
   * @param {Pick<Child, "path" | "isFolder">} target
   */
  async reveal(target) {
    let folder = this.root;
    for (let depth = 0; depth < DEPTH_MAX && target.path.startsWith(folder.path); depth++) {
      await this.#expand(folder);
      if (isSame(folder, target)) return;
      const { contents } = folder;
      const wanted = childOf(folder.path, target.path);
      if (!contents || (target.isFolder && !wanted.isFolder)) return;
      let child = [...contents.children, contents.pinned].find((entry) => isSame(entry, wanted));
      if (!child && contents.next !== null) {
        const count = await countKeys(this.source, (wanted.isFolder ? prefixSpan : keySpan)(wanted.path));
        if (count) child = contents.pinned = { ...wanted, count };
        this.changed();
      }
      if (!child?.isFolder) return;
      folder = child;
    }
  }

  /**
   * Opens the folders that are open in another tree.
   * @type {(old: Entry, folder?: Entry) => Promise<void>}
   */
  async reopen(old, folder = this.root) {
    await this.#expand(folder);
    for (const was of old.contents?.children.filter((child) => child.isOpen) ?? []) {
      const child = folder.contents?.children.find((entry) => isSame(entry, was));
      if (child) await this.reopen(was, child);
    }
  }
}
