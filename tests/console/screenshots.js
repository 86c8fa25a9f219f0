// Takes the screenshots of docs/guides/console.md from a live cluster.
// With --all, also saves every screen in light, dark and narrow to target/screenshots.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { launch, newPage, signIn, visit } from "./support/browser.js";
import { ROLLOUT, startDemo } from "./support/demo.js";
import { ROOT } from "./support/servers.js";

const { values: flags } = parseArgs({
  options: {
    all: { type: "boolean", default: false },

    seconds: { type: "string", default: "300" },
  },
});
const [out, drafts] = [join(ROOT, "docs/images"), join(ROOT, "target/screenshots")];

const LOOKS = {
  light: { viewport: { width: 1280, height: 860 } },
  dark: { viewport: { width: 1280, height: 860 }, colorScheme: "dark" },
  narrow: { viewport: { width: 390, height: 844 } },
};
const PUBLISHED = { light: ["overview", "usage", "keys"], dark: ["history"] };

/** The URL of each screen, and an element that shows that it has loaded. */
function screens({ entries }) {
  const first = (prefix) => entries.find(([key]) => key.startsWith(prefix))[0];
  return {
    overview: ["#/overview", ".verdict"],
    usage: ["#/usage", ".tile"],
    prefix: ["#/keys?prefix=/registry/pods/", ".detail table"],
    keys: [`#/keys?key=${first("/registry/pods/checkout/")}`, ".code"],
    history: [`#/keys?key=${ROLLOUT}&tab=history`, ".diff"],
    secret: [`#/keys?key=${first("/registry/secrets/")}`, ".concealed"],
    watch: ["#/watch?prefix=/registry/", ".events tr:nth-child(30)"],
    leases: ["#/leases", "[role=timer]"],
    access: ["#/access", ".grant"],
  };
}

/** Saves the page as WebP, which is a third of the size of PNG. Chromium does the encoding. */
async function save(page, name) {
  const session = await page.context().newCDPSession(page);
  const clip = { x: 0, y: 0, ...page.viewportSize(), scale: 1.5 };
  const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 82, clip });
  writeFileSync(join(out, `console-${name}.webp`), Buffer.from(data, "base64"));
}

mkdirSync(out, { recursive: true });
const demo = await startDemo();
console.log(`Running the load for ${flags.seconds} s, to fill the charts.`);
await sleep(Number(flags.seconds) * 1000);
const browser = await launch(["--font-render-hinting=none", "--disable-lcd-text"]);
for (const [look, options] of Object.entries(LOOKS)) {
  const wanted = Object.entries(screens(demo)).filter(([name]) => flags.all || PUBLISHED[look]?.includes(name));
  if (!wanted.length) continue;
  const page = await newPage(browser, options);
  const shoot = async (name) => {
    if (PUBLISHED[look]?.includes(name)) await save(page, name);
    if (flags.all) await page.screenshot({ path: join(drafts, `${name}-${look}.png`), fullPage: true });
  };
  await page.goto(`${demo.url}/ui/`);
  await page.getByLabel("Password").waitFor();
  await shoot("login");
  await signIn(page, "root");
  for (const [name, [fragment, ready]] of wanted) {
    // Leaving the view first closes the folders that the last screen opened.
    await visit(page, "#/none");
    await page.getByText("Page not found").waitFor();
    await visit(page, fragment);
    await page.locator(ready).first().waitFor();
    await page.locator(".loading, [aria-busy=true]").first().waitFor({ state: "detached" });
    await page.mouse.move(0, 0);
    await sleep(700);
    await shoot(name);
  }
  await page.close();
}
await browser.close();
await demo.stop();
console.log(`Wrote the screenshots to ${out}${flags.all ? ` and ${drafts}` : ""}.`);
