// What the console says while requests fail, and when it cannot know the state.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { click, launch, see, signIn, withPage } from "./support/browser.js";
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
  for (const key of ["/full/1", "/slow/1"]) await client.put(key, "v".repeat(10_000));
  await withPage(browser, { url: `${await proxy.nextUrl()}#/usage`, refused: [/^503 /] }, async (page) => {
    await see(page, "Writes over quota on solo");
    for (let i = 0; i < 5; i++) await assert.rejects(client.put("/slow/2", "v"));
    await click(page, "Overview", "link");
    await see(page, "Requests are failing or at risk");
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
