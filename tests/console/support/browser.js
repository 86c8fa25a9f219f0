// Opens the console in headless Chromium, and checks what must hold on every page.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { passwordOf, PATIENCE_MS } from "./servers.js";

const viewport = { width: 1280, height: 800 };

export function launch(args = []) {
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const candidates = process.env.PATH.split(delimiter).flatMap((dir) => names.map((name) => join(dir, name)));
  const executablePath = process.env.CHROMIUM_BIN ?? candidates.find(existsSync);
  if (!executablePath) throw new Error("Chromium is not on PATH: install it, or set CHROMIUM_BIN");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic", ...args] });
}

async function newContext(browser) {
  const context = await browser.newContext({ viewport });
  context.setDefaultTimeout(PATIENCE_MS);
  // Chromium closes the window with its last page.
  await context.newPage();
  return context;
}

let sharedContext;

/** A page in a context of its own, which has an empty cache. */
export async function newPage(browser, options = {}) {
  const page = await browser.newPage({ viewport, ...options });
  page.setDefaultTimeout(PATIENCE_MS);
  return page;
}

/**
 * Runs a test on a new page. It fails on an uncaught exception, a JavaScript dialog, a request to another origin, or
 * a warning or error in the browser's console. Chromium logs each failed request there, so a test that causes one
 * names it in `refused`, as a pattern of "STATUS PATH".
 */
export async function withPage(browser, { url, refused = [], prepare, ...options }, body) {
  // A new context is slow to start, and the console stores nothing that could pass from one test to the next.
  const isPlain = !prepare && !Object.keys(options).length;
  if (isPlain) sharedContext ??= newContext(browser);
  const page = await (isPlain ? (await sharedContext).newPage() : newPage(browser, options));
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.stack));
  page.on("dialog", (dialog) => (problems.push(`dialog: ${dialog.message()}`), dialog.dismiss()));
  page.on("request", (request) => {
    if (new URL(request.url()).origin !== new URL(url).origin) problems.push(`request: ${request.url()}`);
  });
  page.on("console", (message) => {
    if (!["error", "warning"].includes(message.type())) return;
    const failed = /^Failed to load resource: .*?(\d{3}|ERR_\w+)/.exec(message.text());
    const text = failed ? `${failed[1]} ${new URL(message.location().url).pathname}` : message.text();
    if (!failed || !refused.some((pattern) => pattern.test(text))) problems.push(text);
  });
  try {
    await prepare?.(page);
    assert.equal((await page.goto(url)).status(), 200);
    await body(page);
    assert.deepEqual(problems, []);
  } catch (error) {
    const text = await page.locator("body").innerText();
    throw new Error(`${error.message}\n${problems.join("\n")}\nThe page shows:\n${text.slice(0, 2000)}`, {
      cause: error,
    });
  } finally {
    await page.close();
  }
}

/** Fails on a serious or critical finding of axe, and on a page that is wider than its window. */
export async function assertAccessible(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"], preload: false }));
  const serious = violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html} ${node.failureSummary}`));
  assert.deepEqual(serious, []);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page scrolls sideways");
}

/** Waits until the text is visible. */
export const see = (scope, text) => scope.getByText(text).filter({ visible: true }).first().waitFor();

export const click = (scope, name, role = "button") => scope.getByRole(role, { name, exact: true }).click();

/** Goes to another view without loading the page again, which would end the login. */
export const visit = (page, fragment) => page.evaluate((hash) => void (location.hash = hash), fragment);

export const setHidden = (page, hidden) =>
  page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);

export const row = (scope, text) => scope.getByRole("row").filter({ hasText: text });

/** Rows move while the tree loads, so this matches only when it has finished. */
export const treeItem = (page, name) =>
  page
    .locator("[role=tree][aria-busy=false]")
    .getByRole("treeitem")
    .filter({ has: page.getByText(name, { exact: true }) });

export async function signIn(page, user, password = passwordOf(user)) {
  await page.getByLabel("User name").fill(user);
  await page.getByLabel("Password").fill(password);
  await click(page, "Sign in");
}
