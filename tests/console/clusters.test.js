// Clusters of three: rusd while members fail, and etcd through `rusdctl console`.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { click, launch, row, see, signIn, treeItem, visit, withPage } from "./support/browser.js";
import { pod } from "./support/kubernetes.js";
import {
  base64,
  Client,
  ETCD,
  nextAddress,
  passwordOf,
  run,
  RUSD,
  scratch,
  startCluster,
  startProxy,
  until,
} from "./support/servers.js";

const names = ["m1", "m2", "m3"];

let browser;
before(async () => (browser = await launch()));
after(() => browser?.close());

const leaderOf = (members) =>
  until("a leader", async () => {
    for (const member of members) {
      const { header, leader } = await member.client.call("maintenance/status");
      if (header.member_id === leader) return member;
    }
  });

test("open pages follow the death of the leader, and then of their own member", async (t) => {
  const { members, stop } = await startCluster({ names });
  t.after(stop);
  const leader = await leaderOf(members);
  const survivors = members.filter((member) => member !== leader);
  const [own, other] = survivors;
  const refused = [/^ERR_/, /^50[34] /];

  await withPage(browser, { url: `${leader.url}/ui/#/watch`, refused }, (watch) =>
    withPage(browser, { url: `${own.url}/ui/`, refused, colorScheme: "dark" }, async (page) => {
      await see(page, "3 of 3 members healthy");
      await see(watch, /^Live$/);
      await leader.stop();
      await see(watch, "Reconnecting");
      await leaderOf(survivors);
      await until("a write", () => other.client.put("/while-down", "v"));
      await see(page, "2 of 3 members healthy");
      await see(page, "The cluster needs attention");
      await see(row(page, leader.name), "Unreachable");
      await row(page, /Healthy\s*Leader/)
        .first()
        .waitFor();

      leader.start();
      await row(watch, "/while-down").first().waitFor();
      await own.stop();
      await page.getByRole("heading", { name: "This member does not answer" }).waitFor();
      own.start();
      await see(page, "3 of 3 members healthy");
    }),
  );
});

test("a standby's lag is shown in seconds, and grows while it is down", async (t) => {
  const { url, client, settings, stop } = await startCluster();
  t.after(stop);
  const host = nextAddress();
  const [own, peer] = [`http://${host}:23790`, `http://${host}:23800`];
  await client.call("cluster/member/add", { peerURLs: [peer], isLearner: true });
  const standby = run(RUSD, [
    "--name=standby",
    `--data-dir=${join(scratch, host)}`,
    ...["listen-client-urls", "advertise-client-urls"].map((flag) => `--${flag}=${own}`),
    ...["listen-peer-urls", "initial-advertise-peer-urls"].map((flag) => `--${flag}=${peer}`),
    `--initial-cluster=${settings["initial-cluster"]},standby=${peer}`,
    "--initial-cluster-state=existing",
  ]);
  t.after(standby.stop);
  await withPage(browser, { url: `${url}/ui/` }, async (page) => {
    const lag = (text) => row(page.getByRole("table", { name: "Members" }), text).locator("td:nth-child(5)");
    await see(lag(/Healthy\s*Standby/), /^\d+\.\d s$/);
    assert.match(await lag("solo").innerText(), /^\d+$/);
    await standby.stop();
    await client.put("missed", "v");
    await see(lag(/Unreachable\s*Standby/), /^([3-9]|\d\d+)\.\d s$/);
  });
});

test("a write that rusdctl could not send is not said to be possibly applied", async (t) => {
  const { members, client, stop } = await startCluster();
  const proxy = startProxy(members);
  t.after(() => Promise.all([proxy.stop(), stop()]));
  await client.put("k", "old");
  await withPage(browser, { url: `${await proxy.nextUrl()}#/keys?key=k`, refused: [/^503 /] }, async (page) => {
    const dialog = page.getByRole("dialog");
    await click(page, "Edit");
    await stop();
    // rusdctl has then noticed that its connection is closed.
    await see(page, "may be out of date");
    const response = page.waitForResponse("**/v3/kv/txn");
    await click(dialog, "Save");
    assert.equal((await (await response).json()).reason, "not-applied");
    await see(dialog, "The request could not be served.");
    assert.doesNotMatch(await dialog.innerText(), /may have been applied/);
  });
});

test("rusdctl console logs in again when a restarted member has forgotten the token", async (t) => {
  const { members, client, stop } = await startCluster({ names });
  await until("authentication", () => client.put("k", "v"));
  await client.enableAuth();
  const [withUser, without] = [startProxy(members, `--user=root:${passwordOf("root")}`), startProxy(members)];
  t.after(() => Promise.all([withUser.stop(), without.stop(), stop()]));
  const assertHealthy = async (page) => {
    await click(page, "Overview", "link");
    await see(page, "3 of 3 members healthy");
    assert.doesNotMatch(await page.locator(".verdict").innerText(), /auth token|Status calls|needs attention/);
  };
  const refused = [/^40[01] /, /^503 /];
  await withPage(browser, { url: `${await without.nextUrl()}#/leases`, refused }, async (page) => {
    await signIn(page, "root");
    await see(page, "No leases.");
    const url = `${await withUser.nextUrl()}#/leases`;
    const token = (await client.as("root")).token;
    await members[2].restart();
    await until("the restart", () =>
      members[2].client
        .call("kv/range", { key: "AA==" })
        .catch(String)
        .then((it) => /user name is empty/.test(it)),
    );
    await assert.rejects(new Client(members[2].url, token).get("k"), /invalid auth token/);
    await withPage(browser, { url, refused }, async (other) => {
      await see(other, "No leases.");
      // These diagnoses all begin with the old token.
      const reports = await other.evaluate(async () => {
        const { callOnce } = await import("./client/http.js");
        return Promise.all([1, 2, 3].map(() => callOnce("rusd/insight/doctor", {}, { timeout: 60_000 })));
      });
      assert.doesNotMatch(JSON.stringify(reports), /auth token|Status calls/);
      await assertHealthy(other);
    });

    await click(page, "Overview", "link");
    await see(page, "Your login has expired");
    await page.getByLabel("Password").fill(passwordOf("root"));
    await click(page, "Sign in");
    await assertHealthy(page);
  });
});

test("etcd works through rusdctl console", async (t) => {
  // An election on a busy machine would fail the writes of this test.
  const flags = ["--heartbeat-interval=500", "--election-timeout=5000", "--unsafe-no-fsync"];
  const { members, client: anonymous, stop } = await startCluster({ names, program: ETCD, flags });
  t.after(stop);
  const { ID } = await anonymous.call("lease/grant", { TTL: 3600 });
  for (const phase of ["Pending", "Running"]) await anonymous.put("/pods/cart", pod("shop", "cart", "cart", phase), ID);
  await anonymous.put("/config", "old");
  const client = await anonymous.enableAuth();
  const proxy = startProxy(members, `--user=root:${passwordOf("root")}`);
  const readOnly = startProxy(members, `--user=root:${passwordOf("root")}`, "--read-only");
  t.after(() => Promise.all([proxy.stop(), readOnly.stop()]));

  const url = await proxy.nextUrl();
  const refused = [/^501 \/v3\/rusd\/usage\/sizes/, /^401 \/ui\/api\/session/];
  await withPage(browser, { url, refused }, async (page) => {
    await see(page, "3 of 3 members healthy");
    assert.doesNotMatch(page.url(), /token/);
    assert.equal(await row(page, /etcd 3\./).count(), 3);
    await click(page, "Usage", "link");
    await see(page, "This needs rusd.");
    await visit(page, "#/keys?key=/pods/cart&tab=history");
    await see(page.locator(".diff-line.delete"), "Pending");
    await treeItem(page, "config").click();
    await click(page.locator(".detail", { hasText: "/config" }), "Edit");
    await page.getByRole("textbox", { name: "Value" }).fill("new");
    await click(page, "Save");
    await see(page, "Saved.");
    assert.equal((await client.get("/config")).value.toString(), "new");
    await click(page, "Live watch", "link");
    await see(page, /^Live$/);
    await client.put("/watched", "v");
    await row(page, "/watched").waitFor();
    await client.call("kv/deleterange", { key: base64("/watched") });
    await visit(page, "#/keys?prefix=/&tab=deleted");
    await see(page, /^1 deletion in/);
    await click(page, "Leases", "link");
    await row(page, "/pods/cart").waitFor();
    await click(page, "Users and roles", "link");
    await see(page, "Every key, and all administration");

    await page.reload();
    await page.getByLabel("Newest URL").fill(url);
    await click(page, "Continue");
    await see(page, "Each URL works once.");
    await page.getByLabel("Newest URL").fill(await proxy.nextUrl());
    await click(page, "Continue");
    await see(page, "Every key, and all administration");
  });

  await withPage(browser, { url: `${await readOnly.nextUrl()}#/keys?key=/config` }, async (page) => {
    await see(page.getByRole("group", { name: "Value" }), "new");
    await see(page, "Read-only");
    assert.equal(await page.getByRole("button", { name: /Edit|Delete|New key/ }).count(), 0);
  });
});
