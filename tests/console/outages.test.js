// Open pages while their member freezes, loses its quorum, or comes back from a restore.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { connect } from "node:net";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { connect as connectTls } from "node:tls";
import { promisify } from "node:util";
import { click, launch, row, see, setHidden, signIn, visit, withPage } from "./support/browser.js";
import { Client, nextAddress, passwordOf, RUSD, scratch, startCluster, startProxy, until } from "./support/servers.js";

let browser;
before(async () => (browser = await launch()));
after(() => browser?.close());

const rusdutl = (...args) => promisify(execFile)(join(dirname(RUSD), "rusdutl"), args);

test("a watch says that the cluster was restored, even if the revision has passed it again", async (t) => {
  const { url, client, settings, start, stop } = await startCluster();
  t.after(stop);
  const restart = async (step) => {
    await stop();
    await step();
    start();
    await until("the restart", () => client.count("/"));
  };
  const snapshot = join(scratch, "snapshot.db");
  const names = ["name", "data-dir", "initial-cluster", "initial-advertise-peer-urls"];
  const restore = () => {
    rmSync(settings["data-dir"], { recursive: true });
    return rusdutl(
      "snapshot",
      "restore",
      snapshot,
      "--bump-revision=0",
      ...names.map((it) => `--${it}=${settings[it]}`),
    );
  };
  await client.put("/saved", "v");
  await withPage(browser, { url: `${url}/ui/#/watch`, refused: [/^ERR_/, /^503 /] }, async (page) => {
    await see(page, /^Live$/);
    await restart(() => rusdutl("snapshot", "export", settings["data-dir"], snapshot));
    for (const key of ["/lost/1", "/lost/2"]) await client.put(key, "v");
    await row(page, "/lost/2").waitFor();
    assert.equal(await page.getByText("was restored").count(), 0);

    await restart(restore);
    await see(page, /The cluster was restored.*after revision 2\./);
    await client.put("/later", "v");
    await row(page, "/later").waitFor();
    assert.equal(await page.locator("tbody tr").count(), 1);

    // The same ID and term, and a higher revision.
    await setHidden(page, true);
    await restart(restore);
    for (const key of ["/unseen/1", "/unseen/2"]) await client.put(key, "v");
    await setHidden(page, false);
    await see(page, /The cluster was restored.*after revision 4\./);

    // No event either, so only the shorter log shows it. A grant adds an entry, but no revision.
    for (let i = 0; i < 10; i++) await client.call("lease/grant", { TTL: 3600 });
    await visit(page, "#/watch?prefix=/quiet/");
    await page.getByText("was restored").waitFor({ state: "detached" });
    await see(page, /^Live$/);
    await setHidden(page, true);
    await restart(restore);
    for (const key of ["/quiet/1", "/other/1", "/other/2"]) await client.put(key, "v");
    await setHidden(page, false);
    await see(page, /The cluster was restored.*after revision 5\./);
  });
});

test("a frozen member is unknown within 10 s of the page's clock, in every view", async (t) => {
  const { url, members, stop } = await startCluster();
  t.after(stop);
  const { pid } = members[0].process;
  const prepare = (page) => page.clock.pauseAt(Date.now() + 3_600_000);
  const freeze = async (page) => {
    process.kill(pid, "SIGSTOP");
    for (let second = 0; second < 10; second++) await page.clock.runFor(1000);
  };
  const thaw = async (page, text) => {
    process.kill(pid, "SIGCONT");
    await page.clock.resume();
    await see(page, text);
  };
  await withPage(browser, { url: `${url}/ui/`, prepare }, async (page) => {
    await see(page, "The cluster is healthy");
    await freeze(page);
    await see(page.locator(".verdict"), "The state of the cluster is unknown.");
    await see(row(page, "solo"), "Unknown");
    await thaw(page, "The cluster is healthy");
  });
  await withPage(browser, { url: `${url}/ui/#/watch`, prepare }, async (page) => {
    await see(page, /^Live$/);
    await freeze(page);
    await see(page, "Reconnecting");
    await see(page, /This member does not answer\..*this page may be out of date/);
    await thaw(page, /^Live$/);
    await page.getByText("out of date").waitFor({ state: "detached" });
  });
});

test("through rusdctl, a change of member ends the verdict before the next checks do", async (t) => {
  const { members, stop } = await startCluster();
  const proxy = startProxy(members);
  t.after(() => Promise.all([proxy.stop(), stop()]));
  await withPage(browser, { url: await proxy.nextUrl() }, async (page) => {
    await see(page, "1 of 1 member healthy");
    let id = 0;
    const status = () => ({ json: { leader: "1", header: { member_id: String(++id) } } });
    await page.route("**/insight/doctor", () => {});
    await page.route("**/maintenance/status", (route) => route.fulfill(status()));
    await see(page.locator(".verdict"), "The checks are running again.");
    await see(row(page, "solo"), "Unknown");
  });
});

test("through rusdctl, an expired login is shown, and is not tried again and again", async (t) => {
  const { url, client, members, stop } = await startCluster();
  await client.enableAuth();
  const proxy = startProxy(members);
  t.after(() => Promise.all([proxy.stop(), stop()]));
  const prepare = (page) => page.clock.install();
  await withPage(browser, { url: `${await proxy.nextUrl()}#/access`, prepare, refused: [/^40[01] /] }, async (page) => {
    const listing = page.waitForRequest((it) => it.url().endsWith("/role/list"));
    await signIn(page, "root");
    await see(page, "Every key, and all administration");
    await new Client(url, (await listing).headers().authorization).call("rusd/session/end");
    await see(page, /The login is no longer valid\..*may be out of date/);
    const sent = [];
    page.on("request", (request) => sent.push(request.url()));
    await page.clock.runFor(10_000);
    await click(page, "Sign in again");
    await page.getByLabel("Password").fill(passwordOf("root"));
    assert.deepEqual(sent, []);
    await click(page, "Sign in");
    await page.getByText("no longer valid").waitFor({ state: "detached" });
  });
});

test("a lost quorum is named with its remedy, above the view and in a failed write", async (t) => {
  const { url, client, stop } = await startCluster({ flags: ["--strict-reconfig-check=false"] });
  t.after(stop);
  const remedy = /This member has no leader\..*lost its quorum.*Start or reconnect the other members/;
  await withPage(browser, { url: `${url}/ui/#/keys`, refused: [/^50[34] /] }, async (page) => {
    await see(page, "No keys are here.");
    await client.call("cluster/member/add", { peerURLs: [`http://${nextAddress()}:23800`] });
    await see(page, remedy);
    // This is what the member answers after 7 s.
    const json = { code: 14, message: "etcdserver: request timed out" };
    await page.route("**/v3/kv/txn", (route) => route.fulfill({ status: 503, json }));
    await click(page, "New key");
    await page.keyboard.type("k\n");
    await see(page.getByRole("dialog"), remedy);
    await click(page, "Close");
    await visit(page, "#/overview");
    await see(page.locator(".verdict"), "quorum");
  });
});

test("a member that restarts without a quorum says whom it waits for, and serves no call", async (t) => {
  const { url, client, members, start, stop } = await startCluster({ names: ["m1", "m2"] });
  t.after(stop);
  await client.put("k", "stored");
  const refused = [/^ERR_/, /^503 /];
  const reason = /serves no client yet\..*no connection to m2 at http.*Start or reconnect the other members/;
  await withPage(browser, { url: `${url}/ui/#/keys`, refused }, async (open) => {
    await see(open, "1 key");
    await stop();
    start();
    await see(open, reason);

    // A call behind a request for a page is not answered either.
    const { hostname, port, host } = new URL(url);
    const range = `POST /v3/kv/range HTTP/1.1\r\nHost: ${host}\r\nContent-Length: 14\r\n\r\n{"key":"aw=="}`;
    const socket = connect(port, hostname);
    socket.write(`GET /ui/icon.svg HTTP/1.1\r\nHost: ${host}\r\n\r\n${range}`);
    assert.deepEqual((await text(socket)).match(/HTTP\/1\.1 \d+/g), ["HTTP/1.1 200"]);

    await withPage(browser, { url: `${url}/ui/#/keys?key=k`, refused }, async (page) => {
      await see(page, reason);
      members[1].start();
      await see(page, "stored");
    });
    await open.getByText("out of date").waitFor({ state: "detached" });
  });
});

test("a member that waits shows its page at an https URL, and keeps HTTP/2 for other clients", async (t) => {
  const { url: plain, client, members, start, stop } = await startCluster({ names: ["m1", "m2"] });
  t.after(stop);
  await client.put("k", "stored");
  await stop();
  const url = plain.replace("http:", "https:");
  // Chromium does not accept the P-521 key of --auto-tls.
  const [cert, key] = ["waiting.crt", "waiting.key"].map((name) => join(scratch, name));
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=m1".split(" ");
  await promisify(execFile)("openssl", [...request, "-out", cert, "-keyout", key]);
  start(`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`, `--cert-file=${cert}`, `--key-file=${key}`);

  const { hostname: host, port } = new URL(url);
  const negotiate = async (ALPNProtocols) => {
    const socket = connectTls({ host, port, ALPNProtocols, rejectUnauthorized: false });
    await once(socket, "secureConnect");
    socket.destroy();
    return socket.alpnProtocol;
  };
  const protocolOf = (page) => page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol);
  const options = { url: `${url}/ui/#/keys?key=k`, refused: [/^503 /], ignoreHTTPSErrors: true };
  // A proxy offers both protocols, and may send gRPC calls on this connection once the member serves.
  assert.equal(await until("the member to listen", () => negotiate(["h2", "http/1.1"])), "h2");
  assert.equal(await negotiate(["h2"]), "h2");
  await withPage(browser, options, async (page) => {
    await see(page, /serves no client yet\..*no connection to m2 at http/);
    members[1].start();
    await see(page, "stored");
  });
  await withPage(browser, options, async (page) => assert.equal(await protocolOf(page), "h2"));
});
