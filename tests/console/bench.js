// Measures the console: the time to each first view, the CPU cost of an open page, and the size of the assets.

import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { launch, newPage } from "./support/browser.js";
import { ROOT, startCluster } from "./support/servers.js";

const { values: flags } = parseArgs({
  options: { keys: { type: "string", default: "1000000" }, seconds: { type: "string", default: "20" } },
});
const [keys, seconds] = [Number(flags.keys), Number(flags.seconds)];
if (!(keys >= 1000 && seconds > 0)) throw new Error("--keys must be at least 1000, and --seconds must be positive");

const RESOURCES = ["pods", "events", "configmaps", "secrets", "leases", "replicasets", "services", "endpoints"];
const RUNS = 3;
/** The URL of each view, and an element that exists once the view shows its data. */
const VIEWS = {
  overview: ["#/overview", ".verdict"],
  "key tree": ["#/keys", ".browser:has(.detail table) [aria-level='3']:nth-child(10)"],
  "one key": ["#/keys?key=/registry/pods/ns-0/object-0", ".browser:has(.code) [aria-selected=true]"],
  usage: ["#/usage", ".tile"],
};

const report = (name, value) => console.log(`| ${name} | ${value} |`);

async function populate(client) {
  let next = 0;
  const entry = (i) => [`/registry/${RESOURCES[i % 8]}/ns-${(i >> 3) % 100}/object-${i}`, "v".repeat(64)];
  const work = async () => {
    for (let from; (from = next) < keys;) {
      next += 128;
      if (from % 102_400 === 0) console.error(`writing keys: ${from} of ${keys}`);
      await client.putAll(Array.from({ length: Math.min(128, keys - from) }, (_, i) => entry(from + i)));
    }
  };
  await Promise.all(Array.from({ length: 8 }, work));
}

/** Milliseconds from the start of the navigation, with an empty cache, to the frame that shows the element. */
async function firstView(browser, url, selector) {
  const page = await newPage(browser);
  await page.goto(url, { waitUntil: "commit" });
  const shown = await page.waitForFunction((query) => document.querySelector(query) && performance.now(), selector);
  const milliseconds = await shown.jsonValue();
  await page.close();
  return milliseconds;
}

/** These threads scrub and checkpoint the new keys, whether or not a console is open. */
const STORAGE_THREADS = /^(engine|checkpoint|index)-/;

/** The CPU seconds that each other thread of the server has used. A sum would drop when a thread exits. */
const cpuSeconds = (pid) =>
  readdirSync(`/proc/${pid}/task`)
    .filter((task) => !STORAGE_THREADS.test(readFileSync(`/proc/${pid}/task/${task}/comm`, "utf8")))
    .map((task) => [task, Number(readFileSync(`/proc/${pid}/task/${task}/schedstat`, "utf8").split(" ")[0]) / 1e9]);

/** The percentage of a core that the server and all of Chromium's processes use. */
async function cpuShares(server, browser) {
  const session = await browser.newBrowserCDPSession();
  const read = async () => {
    const { processInfo } = await session.send("SystemInfo.getProcessInfo");
    return [new Map(cpuSeconds(server)), new Map(processInfo.map(({ id, cpuTime }) => [id, cpuTime]))];
  };
  const before = await read();
  await sleep(seconds * 1000);
  return (await read()).map((after, program) => {
    const used = [...after].reduce((sum, [id, total]) => sum + total - (before[program].get(id) ?? 0), 0);
    return `${((used / seconds) * 100).toFixed(2)}%`;
  });
}

const cluster = await startCluster({ flags: ["--quota-backend-bytes=17179869184"] });
await populate(cluster.client);
const browser = await launch();
console.log(`| With ${keys.toLocaleString("en-US")} keys | |\n|---|---:|`);
for (const [name, [fragment, selector]] of Object.entries(VIEWS)) {
  const times = [];
  for (let run = 0; run < RUNS; run++) times.push(await firstView(browser, `${cluster.url}/ui/${fragment}`, selector));
  report(`First view of ${name}, median of ${RUNS}`, `${Math.round(times.sort((a, b) => a - b)[RUNS >> 1])} ms`);
}

const page = await newPage(browser);
await sleep(2000);
const [serverIdle, browserIdle] = await cpuShares(cluster.process.pid, browser);
await page.goto(`${cluster.url}/ui/`);
await page.locator(".verdict").waitFor();
await sleep(2000);
const [serverOpen, browserOpen] = await cpuShares(cluster.process.pid, browser);
report("Server's share of a core, without and with an open overview", `${serverIdle}, ${serverOpen}`);
report("Chromium's share of a core, with a blank page and with the overview", `${browserIdle}, ${browserOpen}`);

const assets = join(ROOT, "crates/console/assets");
const files = readdirSync(assets, { recursive: true }).map((name) => statSync(join(assets, name)));
const bytes = files.filter((file) => file.isFile()).reduce((sum, file) => sum + file.size, 0);
report("Assets, uncompressed", `${Math.round(bytes / 1000)} kB`);
await browser.close();
await cluster.stop();
