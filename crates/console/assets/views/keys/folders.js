// The state of the key tree: which folders are open, and the children that were read so far.

import { childOf, countKeys, listChildren } from "../../client/listing.js";
import { keySpan, prefixSpan } from "../../lib/spans.js";

/** @import { Batch, Child, Source } from "../../client/listing.js" */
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
      /** @type {(from: Bytes | null, had: number) => Promise<Batch> | null} */
      const ask = (from, had) => (from !== null && had < goal ? listChildren(this.source, folder.path, from) : null);
      for (let batch = ask(contents.next, contents.children.length); batch;) {
        /** @type {Batch} */
        const { children, next, counted } = await batch;
        // The next batch is read while the last folder is counted. If the count fails, that is the error to show.
        batch = ask(next, contents.children.length + children.length);
        batch?.catch(() => {});
        await counted;
        for (const child of children) {
          const { pinned } = contents;
          if (isSame(pinned, child)) contents.pinned = undefined;
          contents.children.push(pinned && isSame(pinned, child) ? Object.assign(pinned, child) : child);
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
   * Opens the folders that lead to a key, or to a folder and its children. It does not wait for their other children,
   * and returns the reads that are still in progress.
   * @param {Pick<Child, "path" | "isFolder">} target
   */
  async reveal(target) {
    const reads = [];
    /** @type {Entry | undefined} */
    let folder = this.root;
    while (folder?.isFolder && target.path.startsWith(folder.path) && reads.length < DEPTH_MAX) {
      reads.push(this.#expand(folder));
      const wanted = childOf(folder.path, target.path);
      if (!folder.contents || (target.isFolder && !wanted.isFolder)) break;
      folder = await this.#find(folder.contents, wanted);
    }
    return reads;
  }

  /**
   * Finds a child. If its page was not read yet, pins it.
   * @type {(contents: Contents, wanted: Child) => Promise<Entry | undefined>}
   */
  async #find(contents, wanted) {
    const known = () => [...contents.children, contents.pinned].find((entry) => isSame(entry, wanted));
    if (known() || contents.next === null) return known();
    const count = await countKeys(this.source, (wanted.isFolder ? prefixSpan : keySpan)(wanted.path));
    if (count && !known()) contents.pinned = { ...wanted, count };
    this.changed();
    return known();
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
