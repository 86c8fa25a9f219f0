// What the console says while requests fail, and when it cannot know the state.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { click, launch, row, see, signIn, withPage } from "./support/browser.js";
import { base64, nextAddress, startCluster, startProxy, until } from "./support/servers.js";

let browser;
before(async () => (browser = await launch()));
after(() => browser?.close());

test("a full quota and a rate limit change the verdict, and a dead endpoint leaves no figures", async (t) => {
  const { members, client, stop } = await startCluster();
  const proxy = startProxy(members);
  t.after(() => Promise.all([proxy.stop(), stop()]));
  await client.call("rusd/policy/quota/set", { quota: { prefix: base64("/full/"), max_keys: 1 } });
  await client.call("rusd/policy/limit/set", { limit: { prefix: base64("/slow/"), bytes_per_second: 1 } });
  for (const user of ["app", ""]) {
    await client.call("rusd/policy/limit/set", { limit: { user, address: "192.0.2.1", bytes_per_second: 1 } });
  }
  for (const key of ["/full/1", "/slow/1"]) await client.put(key, "v".repeat(10_000));
  await withPage(browser, { url: `${await proxy.nextUrl()}#/usage`, refused: [/^503 /] }, async (page) => {
    await see(page, "Writes over quota on solo");
    for (const subject of ["app at 192.0.2.1", "Address 192.0.2.1"]) await see(page, subject);
    for (let i = 0; i < 5; i++) await assert.rejects(client.put("/slow/2", "v"));
    await click(page, "Overview", "link");
    await see(page, "Requests are failing or at risk");
    await see(page.locator(".headline"), "writes that add to it are refused");
    await see(page, 'The quota of prefix "/full/" is full');
    await see(page, 'The rate limit of prefix "/slow/" rejected 5 requests');
    await see(page, "Put calls (ResourceExhausted)");
    await stop();
    await click(page, "Leases", "link");
    await click(page, "Overview", "link");
    await see(page, "The state of the cluster is unknown");
    assert.doesNotMatch(await page.locator(".verdict").innerText(), /0 of 0|Keys|Not set up/);
  });
});

test("a full database is the verdict for every user, until its remedy is followed", async (t) => {
  const { url, client, stop } = await startCluster({ flags: ["--quota-backend-bytes=4194304"] });
  t.after(stop);
  await client.addUser("app", []);
  const root = await client.enableAuth();
  const fill = async () => {
    for (let i = 0; i < 100; i++) await root.put("/large", "v".repeat(500_000));
  };
  await assert.rejects(fill, /database space exceeded/);
  await withPage(browser, { url: `${url}/ui/` }, async (page) => {
    for (const user of ["app", "root"]) {
      await signIn(page, user);
      await see(page.locator(".headline"), "The cluster refuses writes");
      await see(page.locator(".verdict"), /Delete keys(,| and) compact.*--quota-backend-bytes.*etcdctl alarm disarm/);
      await see(row(page, "solo"), "NOSPACE");
      assert.doesNotMatch(await page.locator(".headline").innerText(), /healthy/);
      if (user === "app") await click(page, "Sign out");
    }
    const { header } = await root.call("kv/deleterange", { key: base64("/large") });
    await root.call("kv/compaction", { revision: header.revision, physical: true });
    await root.call("maintenance/alarm", { action: "DEACTIVATE", memberID: header.member_id, alarm: "NOSPACE" });
    await root.put("/small", "v");
    await see(page.locator(".headline"), "1 of 1 member healthy");
  });
});

test("a member that has left its recorded peer URL is degraded", async (t) => {
  const { url, client, start, stop } = await startCluster();
  t.after(stop);
  await stop();
  start(`--listen-peer-urls=http://${nextAddress()}:23800`);
  await until("the restart", () => client.put("k", "v"));
  await withPage(browser, { url: `${url}/ui/` }, async (page) => {
    await see(page, "The cluster is degraded");
    await see(page, "solo cannot be reached at its recorded peer URL");
    await see(page, "of free disk space");
  });
});

test("the login page says that the quorum is lost", async (t) => {
  const { url, client, stop } = await startCluster({ flags: ["--strict-reconfig-check=false"] });
  t.after(stop);
  const root = await client.enableAuth();
  await root.call("cluster/member/add", { peerURLs: [`http://${nextAddress()}:23800`] });
  await withPage(browser, { url: `${url}/ui/`, refused: [/^503 /] }, async (page) => {
    await see(page, "Signing in needs a quorum.");
    await signIn(page, "root");
    await see(page, "No quorum confirmed the login.");
  });
});
