// Small pieces that every view uses.

import { label, shortKey } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { href } from "../lib/route.js";
import { icon } from "./icons.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { Child } from "../lib/dom.js" */
/** @import { IconName } from "./icons.js" */
/** @typedef {"ok" | "warning" | "blocker" | "info" | "neutral"} Tone */

/** @type {(text: string, onclick: () => void, options?: {icon?: IconName, kind?: string}) => HTMLButtonElement} */
export const button = (text, onclick, options = {}) =>
  h(
    "button",
    { type: "button", class: `button ${options.kind ?? ""}`, onclick },
    options.icon && icon(options.icon),
    text,
  );

/** @type {(name: IconName, text: string, onclick: () => void) => HTMLButtonElement} */
export const iconButton = (name, text, onclick) =>
  h("button", { type: "button", class: "icon-button", "aria-label": text, title: text, onclick }, icon(name));

/** @type {(text: string, target: string, name?: IconName) => HTMLElement} */
export const linkButton = (text, target, name) => h("a", { class: "button", href: target }, name && icon(name), text);

/** @type {(text: string, tone?: Tone) => HTMLElement} */
export const badge = (text, tone = "neutral") => h("span", { class: `badge ${tone}` }, text);

/** @type {(text: string, tone: Tone) => HTMLElement} */
export const status = (text, tone) => h("span", { class: `status ${tone}` }, text);

/** @param {...Child} children */
export const muted = (...children) => h("span", { class: "muted" }, ...children);

/**
 * A sentence that has commands between backticks, as those of `doctor` do.
 * @param {string} text
 */
export const sentence = (text) =>
  label(text)
    .split("`")
    .map((part, i) => (i % 2 ? h("code", {}, part) : part));

/**
 * A bar that illustrates a number which is also given as text.
 * @type {(fraction: number, tone?: Tone) => HTMLElement}
 */
export function meter(fraction, tone = "info") {
  const width = `${(Math.min(1, Math.max(0, fraction || 0)) * 100).toFixed(1)}%`;
  return h("span", { class: `meter ${tone}` }, fraction > 0 && h("span", { style: { width } }));
}

/**
 * The tone of a used fraction of a quota.
 * @type {(fraction: number) => Tone}
 */
export const fullness = (fraction) => (fraction >= 1 ? "blocker" : fraction >= 0.8 ? "warning" : "info");

/** @type {(title: string, description: Child, ...actions: Child[]) => HTMLElement} */
export const pageHeader = (title, description, ...actions) =>
  h(
    "header",
    { class: "page-header" },
    h("div", {}, h("h1", { tabindex: -1 }, title), h("p", {}, description)),
    h("div", { class: "actions" }, ...actions),
  );

/** @type {(title: Child, aside: Child, ...body: Child[]) => HTMLElement} */
export const card = (title, aside, ...body) =>
  h("section", { class: "card" }, h("header", {}, h("h2", {}, title), h("div", { class: "aside" }, aside)), ...body);

/** @param {([string, Child] | false)[]} pairs */
export const facts = (pairs) =>
  h(
    "dl",
    { class: "facts" },
    pairs.map((pair) => pair && h("div", {}, h("dt", {}, pair[0]), h("dd", {}, pair[1]))),
  );

/**
 * Buttons of which one is pressed.
 * @template {string} T
 * @param {string} name
 * @param {readonly T[]} choices
 * @param {T} chosen
 * @param {(choice: T) => boolean | void} choose Returns false to refuse the choice.
 */
export function segments(name, choices, chosen, choose) {
  const buttons = choices.map((choice) => {
    const onclick = () => choose(choice) !== false && press(choice);
    return h("button", { type: "button", onclick }, choice);
  });
  /** @param {T} choice */
  const press = (choice) => buttons.forEach((b, i) => b.setAttribute("aria-pressed", String(choices[i] === choice)));
  press(chosen);
  return h("div", { class: "segments", role: "group", "aria-label": name }, buttons);
}

/** @type {(text: string, control: HTMLElement) => HTMLElement} */
export const field = (text, control) => h("label", { class: "field" }, h("span", {}, text), control);

/** @type {(attributes: Record<string, string | boolean>) => HTMLInputElement} */
export const input = (attributes) =>
  h("input", { type: "text", autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

/**
 * A link to a key. Where space is short, the folders are cut before the name is.
 * @param {Bytes} key
 * @param {string} target
 */
export function keyLink(key, target = href("keys", { key })) {
  const text = shortKey(key);
  const name = text.slice(0, -1).lastIndexOf("/") + 1;
  const parts = [text.slice(0, name), text.slice(name)].map((part) => h("span", {}, part));
  return h("a", { class: "key mono", href: target, title: text, "aria-label": text }, parts);
}

/**
 * A path in which each folder links to `view?prefix=FOLDER`.
 * @type {(view: string, path: Bytes) => HTMLElement[]}
 */
export function pathLinks(view, path) {
  const parts = path.length > 1000 ? [path] : (path.match(/[^/]*\/|[^/]+/g) ?? []);
  return parts.map((part, i) => {
    if (i === parts.length - 1) return h("span", {}, shortKey(part));
    return h("a", { href: href(view, { prefix: parts.slice(0, i + 1).join("") }) }, shortKey(part));
  });
}
