// The overview, usage, live watch and leases, and every view in dark and in a narrow window.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { assertAccessible, click, launch, row, see, setHidden, visit, withPage } from "./support/browser.js";
import { secret } from "./support/kubernetes.js";
import { base64, scratch, startCluster, until } from "./support/servers.js";

const NAME = "<b>solo";
// Above 2^53, where a JavaScript number would round it.
const LEASE = { ID: "9223372036854775783", hex: "7fffffffffffffe7" };

let browser, cluster, client;
before(async () => {
  const flags = [`--backup-url=file://${join(scratch, "backup")}`, "--cors=*"];
  [browser, cluster] = await Promise.all([launch(), startCluster({ names: [NAME], flags })]);
  client = cluster.client;
  await client.call("lease/grant", { ID: LEASE.ID, TTL: 3000 });
  await client.putAll([
    ["/app/large/a/1", "x".repeat(30_000)],
    ["/app/large/b/1", "x".repeat(30_000)],
    ["/app/small/1", "x".repeat(20_000), LEASE.ID],
  ]);
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const at = (fragment, body, options) => withPage(browser, { url: `${cluster.url}/ui/${fragment}`, ...options }, body);

test("usage has a treemap to click into, the load, and quotas with their headroom", async () => {
  const quota = { prefix: base64("/app/large/"), max_keys: 10 };
  await client.call("rusd/history/quota/set", { quota, max_history_bytes: 900 });
  await at("#/usage", async (page) => {
    const tile = (name) => page.getByRole("group", { name: "Treemap" }).getByRole("link", { name });
    const [large, small] = [await tile("large/").boundingBox(), await tile("small/").boundingBox()];
    assert.ok(Math.abs((large.width * large.height) / (small.width * small.height) - 3) < 0.1);
    await see(page.getByRole("table", { name: "Quotas" }), "8 left");
    await see(page.getByRole("table", { name: "Quotas" }), "of 900 B");
    for (const [name, text] of [
      ["Hottest keys", "/app/small/1"],
      ["Busiest prefixes", "/app/small/"],
      ["Busiest clients", "127."],
    ]) {
      await until(
        name,
        async () => (await client.get("/app/small/1")) && row(page.getByRole("table", { name }), text).count(),
      );
    }
    await assertAccessible(page);
    await tile("large/").click();
    await tile("b/").waitFor();
    assert.match(page.url(), /#\/usage\?prefix=\/app\/large\/$/);
  });
});

test("usage shows a new prefix while it is open, unless a prefix was chosen", () => {
  const body = async (page) => {
    const [busiest, sizes] = ["Busiest prefixes", "Sizes"].map((name) => page.getByRole("table", { name }));
    const load = () => Promise.all([client.put("/flood/1", "v"), client.get("/app/small/1")]);
    await row(sizes, "large/").waitFor();
    await until("the new prefix", () => load().then(() => row(busiest, "/flood/").count()));
    // The sizes are read every 30 s, which is also the timeout of a request.
    await page.clock.fastForward(20_000);
    await row(sizes, "flood/").waitFor();
    await click(sizes, "app/", "link");
    await until("the chosen prefix", () => load().then(() => row(busiest, "/app/small/").count()));
    assert.equal(await page.getByText("flood").count(), 0);
  };
  return at("#/usage", body, { prepare: (page) => page.clock.install() });
});

test("a watch shows changes, filters, pauses, and misses nothing while its tab is hidden", async () => {
  const body = async (page) => {
    await see(page, /^Live$/);
    await client.put("/live/a", "<i>first");
    await client.put("/elsewhere", "unwatched");
    await client.put("/live/secrets/db", secret("live", "db", { password: "the-password" }));
    await client.call("kv/deleterange", { key: base64("/live/a") });
    await row(page, "Delete").waitFor();
    assert.match(await row(page, "<i>first").innerText(), /Create/);
    assert.doesNotMatch(await page.locator("body").textContent(), /the-password|unwatched/);
    await assertAccessible(page);

    await click(page, "Pause");
    await client.put("/live/paused", "v");
    await see(page, "1 new");
    assert.equal(await row(page, "/live/paused").count(), 0);
    await click(page, "Resume");
    await page.getByLabel("Filter events").fill("paused");
    assert.deepEqual(await page.locator("tbody a").allTextContents(), ["/live/paused"]);
    await page.getByLabel("Filter events").fill("");

    await setHidden(page, true);
    await see(page, "Reconnecting");
    await client.putAll(Array.from({ length: 1100 }, (_, i) => [`/live/many/${i}`, "v"]));
    await setHidden(page, false);
    await see(page, "1,104 events");
    assert.equal(await page.locator("tbody tr").count(), 100);

    await setHidden(page, true);
    await see(page, "Reconnecting");
    await client.put("/live/lost", "v");
    await client.call("kv/compaction", { revision: await client.put("/live/kept", "v") });
    await setHidden(page, false);
    await see(page, "Events may have been missed.");
    await row(page, "/live/kept").waitFor();
  };
  // The page looks up its last event, which was compacted.
  await at("#/watch?prefix=/live/", body, { refused: [/^400 \/v3\/kv\/range/] });
});

test("a filter searches beyond the preview and names its limits, and the sidebar returns to the watch", () =>
  at("#/watch?prefix=/filter/", async (page) => {
    const filter = page.getByLabel("Filter events");
    await see(page, /^Live$/);
    await client.put("/filter/near", `${"x".repeat(4000)} needle`);
    await filter.fill("needle");
    await row(page, "/filter/near").waitFor();
    await filter.fill("absent");
    await see(page, "No event matches.");

    await client.put("/filter/far", `${"x".repeat(5000)} absent`);
    await client.put("/filter/secrets/db", "absent");
    await see(page, /only the first 4 KiB of a value, and no Secret, so 2 more events may match/);
    assert.equal(await page.getByText("No event matches.").count(), 0);
    await filter.fill("needle");
    await see(page.locator("footer"), "2 more events may match");

    await click(page, "Leases", "link");
    await see(page, LEASE.hex);
    await client.put("/filter/meanwhile", "needle");
    await click(page, "Live watch", "link");
    await row(page, "/filter/meanwhile").waitFor();
    assert.deepEqual(await page.locator("tbody a").allTextContents(), ["/filter/meanwhile", "/filter/near"]);
    assert.match(page.url(), /#\/watch\?prefix=\/filter\/&filter=needle$/);
  }));

test("a lease counts down, and lists its keys", () =>
  at("#/leases", async (page) => {
    const timer = row(page, LEASE.hex).getByRole("timer");
    const first = await timer.innerText();
    await until("the countdown", async () => (await timer.innerText()) !== first);
    await assertAccessible(page);
    await click(page, LEASE.hex, "link");
    await click(page.getByRole("table", { name: "Keys of the lease" }), "/app/small/1", "link");
    await see(page.locator(".facts"), LEASE.hex);
    await visit(page, "#/leases?id=abc");
    await see(page, "This lease does not exist.");
    await visit(page, "#/leases?id=xyz");
    await see(page, "That is not a lease ID.");
  }));

test("the overview has the member, earlier samples, the backup and the findings", async () => {
  await until("two samples", async () => (await client.call("rusd/insight/metrics")).samples.length >= 2);
  await at("", async (page) => {
    await see(page, "The cluster is healthy");
    assert.match(await row(page, NAME).innerText(), /Healthy\s+Leader\s+rusd \d\S+ as 3\..* of \d/s);
    await see(page.locator(".verdict"), /\d+ s ago/);
    await see(page.locator(".verdict"), "exposure");
    const chart = page.locator(".chart", { hasText: "Database size" });
    await see(chart.locator(".legend"), /\d [KM]?i?B/);
    assert.match(await chart.locator(".line").first().getAttribute("d"), /^M.+L/);
    await chart.getByRole("group").press("ArrowLeft");
    await see(chart.locator("header"), /\d\d:\d\d:\d\d/);
    await click(page, "Compare members’ data");
    await see(page, /\(at \d\d:\d\d:\d\d\)/);
    await assertAccessible(page);
  });
});

test("a hidden tab sends no requests", () => {
  const prepare = async (page) => {
    await page.clock.install();
    await page.addInitScript(() => {
      const send = window.fetch;
      window.requests = 0;
      window.fetch = (...args) => (window.requests++, send(...args));
    });
  };
  const body = async (page) => {
    const requests = () => page.evaluate(() => window.requests);
    await see(page, "The cluster is healthy");
    await see(page, `on ${NAME}`);
    await setHidden(page, true);
    const before = await requests();
    await page.clock.runFor(120_000);
    assert.equal(await requests(), before);
    await setHidden(page, false);
    await until("polling to resume", async () => (await requests()) > before);
  };
  return at("", body, { prepare });
});

test("every view is accessible in dark and in a narrow window", () => {
  const views = {
    "#/overview": "The cluster is healthy",
    "#/keys?key=/app/small/1": "Mod revision",
    "#/watch": "Waiting for changes.",
    "#/leases": LEASE.hex,
    "#/access": "Authentication is off.",
    "#/usage": "Busiest clients",
    "#/nowhere": "Page not found",
  };
  const body = async (page) => {
    for (const [fragment, text] of Object.entries(views)) {
      await visit(page, fragment);
      await see(page, text);
      await page.locator(".loading").first().waitFor({ state: "detached" });
      await assertAccessible(page);
    }
  };
  return at("", body, { colorScheme: "dark", viewport: { width: 360, height: 740 } });
});
