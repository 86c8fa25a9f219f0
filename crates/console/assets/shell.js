// The navigation, and the view that the URL names.

import { contact, keepContact, onContactChange } from "./client/contact.js";
import { credentials, unreachable } from "./client/http.js";
import { identity, onIdentityChange } from "./client/identity.js";
import { showName } from "./lib/bytes.js";
import { fill, h } from "./lib/dom.js";
import { clock } from "./lib/format.js";
import { successive } from "./lib/poll.js";
import { href, parse } from "./lib/route.js";
import { badge, button, iconButton, linkButton, pageHeader, sentence } from "./parts/controls.js";
import { askToDiscard, idleEdits } from "./parts/dialog.js";
import { icon } from "./parts/icons.js";
import { empty, explain, failure, loading, notice } from "./parts/states.js";
import { view as overview } from "./views/overview/view.js";

/** @import { Params } from "./lib/route.js" */
/**
 * @typedef {object} Page
 * @property {(HTMLElement | false)[]} content
 * @property {(params: Params, isStale: boolean) => void} [update] Follows a new URL of the same view, or reads its data
 *   again. Without it, the view starts anew.
 */
/** @typedef {(params: Params, signal: AbortSignal, login: AbortSignal) => Page} View A sign-out aborts `login`. */
/**
 * @typedef {object} Entry
 * @property {string} name
 * @property {string} title
 * @property {import("./parts/icons.js").IconName} icon
 * @property {() => Promise<{view: View}>} [fetch] The overview needs none: it must explain an outage at any moment.
 * @property {boolean} [isLocal] Whether the view works without a quorum.
 * @property {View} [open] Set once the view's module is loaded.
 */

/** The views that are not shown load after this delay, so that they still open once the member is down. */
const PRELOAD_MS = 1000;

/** @type {Entry[]} */
const VIEWS = [
  { name: "overview", title: "Overview", icon: "overview", isLocal: true, open: overview },
  { name: "usage", title: "Usage", icon: "usage", isLocal: true, fetch: () => import("./views/usage/view.js") },
  { name: "keys", title: "Keys", icon: "key", fetch: () => import("./views/keys/view.js") },
  { name: "watch", title: "Live watch", icon: "watch", fetch: () => import("./views/watch.js") },
  { name: "leases", title: "Leases", icon: "lease", fetch: () => import("./views/leases.js") },
  { name: "access", title: "Users and roles", icon: "users", fetch: () => import("./views/access/view.js") },
];

/** @param {Entry} entry */
async function loadView(entry) {
  if (entry.fetch) entry.open = (await entry.fetch()).view;
}

/**
 * The page that is shown until a view's module is loaded.
 * @type {(entry: Entry, signal: AbortSignal, onLoad: () => void) => Page}
 */
function placeholder(entry, signal, onLoad) {
  const element = h("div", {}, loading());
  // A browser remembers a failed import until the page is reloaded.
  const reload = () => location.reload();
  loadView(entry).then(
    () => signal.aborted || onLoad(),
    () => fill(element, failure(unreachable(), reload)),
  );
  return { content: [element] };
}

/** @type {View} */
const notFound = () => ({
  content: [
    pageHeader("Page not found", "The console has no page at this address."),
    empty(
      "search",
      "Nothing is here.",
      "Check the link, or start over.",
      linkButton("Open the overview", href("overview")),
    ),
  ],
});

/**
 * What is shown instead of a view that cannot work.
 * @type {(view: Entry) => Page | undefined}
 */
function obstacle({ title, isLocal }) {
  if (contact.problem?.isLockedOut) return { content: [pageHeader(title, ""), failure(contact.problem)] };
  if (!identity.isPending || isLocal) return undefined;
  const advice = "Reading them needs a quorum. The console keeps asking, and then opens this view.";
  return { content: [pageHeader(title, ""), empty("lock", "Your permissions are not known yet.", advice)] };
}

/** @param {() => void} signOut */
function account(signOut) {
  const { user, authEnabled, config } = identity;
  const name = showName(user) || (authEnabled === false ? "No authentication" : "rusdctl’s credentials");
  return h(
    "div",
    { class: "account" },
    config.read_only && badge("Read-only", "info"),
    h(
      "div",
      {},
      h("a", { href: href("access"), title: name }, name),
      h("small", {}, `${config.mode === "server" ? "rusd" : "rusdctl"} ${config.version}`),
    ),
    credentials.token && iconButton("logout", "Sign out", signOut),
  );
}

function contactNotice() {
  if (!contact.problem || contact.problem.isLockedOut) return null;
  const { title, advice } = explain(contact.problem);
  const age = `The cluster’s state has been unknown since ${clock(contact.since)}, so this page may be out of date.`;
  // Declining signs out, so there is no error to show.
  const signIn = contact.problem.needsLogin && button("Sign in again", () => credentials.renew().catch(() => {}));
  return notice("warning", title, sentence(`${advice} ${age} `), signIn);
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  const search = document.querySelector("main input[type=search]");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
}

/** @type {(signal: AbortSignal, signOut: () => void) => HTMLElement} */
export function shell(signal, signOut) {
  const main = h("main");
  const links = VIEWS.map((view) => h("a", { href: href(view.name) }, icon(view.icon), view.title));
  const nextSignal = successive(signal);
  const focusHeading = () => main.querySelector("h1")?.focus({ preventScroll: true });
  /** @type {{name: string, page: Page} | undefined} */
  let shown;
  const outage = h("div", { class: "stack" });
  // The overview says it in its verdict.
  const drawOutage = () => fill(outage, shown?.name !== "overview" && contactNotice());

  let isStale = false;
  let isAsking = false;

  /** @param {boolean} isFirst */
  function route(isFirst) {
    const wasStale = isStale;
    isStale = false;
    const { view: name, params } = parse(location.hash);
    if (shown?.name === name && shown.page.update) return shown.page.update(params, wasStale);
    const view = VIEWS.find((candidate) => candidate.name === name);
    const left = nextSignal();
    const page =
      (view && obstacle(view)) ??
      (view && !view.open
        ? placeholder(view, left, () => route(isFirst))
        : (view?.open ?? notFound)(params, left, signal));
    shown = { name, page };
    fill(main, outage, shown.page.content);
    drawOutage();
    document.title = `${view?.title ?? "Page not found"} · rusd`;
    links.forEach((link, i) => (link.ariaCurrent = VIEWS[i] === view ? "page" : null));

    scrollTo(0, 0);
    if (!isFirst) focusHeading();
  }

  /** @param {HashChangeEvent} event */
  async function navigate({ oldURL }) {
    if (isAsking) return;
    const edited = idleEdits();
    isAsking = edited.length > 0;
    const mayLeave = !isAsking || (await askToDiscard(signal, edited));
    isAsking = false;
    // Back cannot be canceled, so this adds the entry again.
    if (!mayLeave) history.pushState(null, "", oldURL);
    else if (!signal.aborted) route(false);
  }

  /** A dialog belongs to the view as it is, and would close with it. */
  const refresh = () => isStale && !isAsking && !document.querySelector("dialog[open]") && route(false);

  function onStale() {
    isStale = true;
    refresh();
  }

  /** What a view offers depends on the permissions, so it starts anew. */
  function reopen() {
    sidebar.lastElementChild?.replaceWith(account(signOut));
    if (shown) shown.page.update = undefined;
    onStale();
  }

  addEventListener("hashchange", navigate, { signal });
  addEventListener("stale", onStale, { signal });
  addEventListener("close", refresh, { signal, capture: true });
  addEventListener("keydown", focusSearch, { signal });
  keepContact(signal);
  onContactChange(signal, drawOutage);
  onContactChange(signal, () => contact.problem?.isLockedOut && reopen());
  onIdentityChange(signal, reopen);
  route(true);
  setTimeout(() => Promise.allSettled(VIEWS.map(loadView)), PRELOAD_MS);
  const sidebar = h(
    "header",
    { class: "sidebar" },
    button("Skip to content", focusHeading, { kind: "skip" }),
    h("div", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "rusd"),
    h("nav", { "aria-label": "Views" }, links),
    account(signOut),
  );
  return h("div", { class: "shell" }, sidebar, main);
}
