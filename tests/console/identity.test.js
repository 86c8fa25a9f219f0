// An open page follows changes of authentication, and never guesses who its user is.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { click, launch, see, signIn, visit, withPage } from "./support/browser.js";
import { passwordOf, startCluster, startProxy, until } from "./support/servers.js";

const OFF = "Authentication is off.";

let browser;
before(async () => (browser = await launch()));
after(() => browser?.close());

/** A cluster in which `app` may use only `/app/`. */
async function startWithUsers(t, options) {
  const cluster = await startCluster(options);
  t.after(cluster.stop);
  const { client } = cluster;
  await client.putAll(["/app/1", "/other/1"].map((key) => [key, "v"]));
  await client.addRole("app", [["READWRITE", "/app/"]]);
  await client.addUser("app", ["app"]);
  const root = await client.enableAuth();
  const enable = () => client.call("auth/enable");
  const disable = async () => (await client.as("root")).call("auth/disable");
  const proxyOf = (...flags) => {
    const proxy = startProxy(cluster.members.slice(0, 1), ...flags);
    t.after(proxy.stop);
    return proxy;
  };
  return { ...cluster, root, enable, disable, proxyOf };
}

test("a page of a member follows auth disable and auth enable, and keeps an open edit", async (t) => {
  const { url, client, enable, disable } = await startWithUsers(t);
  await withPage(browser, { url: `${url}/ui/#/access`, refused: [/^40[01] /] }, async (page) => {
    await signIn(page, "app");
    await see(page, "Only root sees the others.");
    await disable();
    await see(page, OFF);
    await see(page.locator(".account"), "No authentication");
    await page.getByRole("button", { name: "New user" }).waitFor();
    await enable();
    await see(page, "Authentication is now on.");
    await disable();
    await see(page, OFF);

    await visit(page, "#/keys?key=/app/1");
    await click(page, "Edit");
    await page.getByRole("textbox", { name: "Value" }).fill("typed");
    await enable();
    await click(page, "Save");
    await signIn(page, "app");
    await see(page, "The keys that your roles may read.");
    await see(page.getByRole("group", { name: "Value" }), "typed");
    assert.equal(`${(await (await client.as("app")).get("/app/1")).value}`, "typed");
  });
});

test("a page of rusdctl follows auth disable and auth enable", async (t) => {
  const { enable, disable, proxyOf } = await startWithUsers(t);
  const [withUser, without] = [proxyOf(`--user=app:${passwordOf("app")}`), proxyOf()];
  await withPage(browser, { url: `${await withUser.nextUrl()}#/access` }, async (page) => {
    await see(page, "Only root sees the others.");
    await disable();
    await see(page, OFF);
    await withPage(browser, { url: `${await without.nextUrl()}#/access`, refused: [/^40[01] /] }, async (other) => {
      await see(other, OFF);
      await enable();
      await see(other, "Authentication is now on.");
    });
    await see(page, "Only root sees the others.");
    assert.equal(await page.getByText(OFF).count(), 0);
  });
});

test("rusdctl's user is not taken for root while there is no quorum", async (t) => {
  const { members, client, proxyOf } = await startWithUsers(t, { names: ["m1", "m2"] });
  const url = await proxyOf(`--user=app:${passwordOf("app")}`).nextUrl();
  await members[1].stop();
  await until("the loss of the leader", async () => (await fetch(`${client.url}/health`)).status === 503);
  await withPage(browser, { url: `${url}#/keys`, refused: [/^50[34] /] }, async (page) => {
    await see(page, "Your permissions are not known yet.");
    members[1].start();
    await see(page, "1 key that you may read");
  });
});

test("a changed password of rusdctl's user causes one failed login and one message", async (t) => {
  const { url, root, proxyOf } = await startWithUsers(t);
  const proxy = proxyOf(`--user=app:${passwordOf("app")}`);
  const message = "The password of rusdctl’s user was changed";
  const failedLogins = async () => {
    const lines = (await (await fetch(`${url}/metrics`)).text()).split("\n");
    const failed = lines.filter((it) => /^grpc_server_handled_total.*"Authenticate"/.test(it) && !it.includes('"OK"'));
    return failed.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  };
  const refused = [/^400 /];
  await withPage(browser, { url: `${await proxy.nextUrl()}#/keys`, refused }, async (page) => {
    await see(page, "1 key that you may read");
    await root.call("auth/user/changepw", { name: "app", password: "new" });
    // These calls all begin with the old token.
    await page.evaluate(async () => {
      const { callOnce } = await import("./client/http.js");
      await Promise.allSettled([1, 2, 3].map(() => callOnce("maintenance/status")));
    });
    await page.locator(".browser").waitFor({ state: "detached" });
    for (const view of ["Overview", "Live watch"]) {
      await click(page, view, "link");
      await page.getByRole("heading", { name: view }).waitFor();
      assert.equal(await page.getByText(message).count(), 1);
      assert.doesNotMatch(await page.locator("main").innerText(), /quorum/);
    }
  });
  await withPage(browser, { url: await proxy.nextUrl(), refused }, (page) => see(page, message));
  assert.equal(await failedLogins(), 1);
  assert.equal(proxy.output().match(/rejects the password of --user/g).length, 1);
  const again = `${await proxyOf("--user=app:new").nextUrl()}#/keys`;
  await withPage(browser, { url: again }, (page) => see(page, "1 key that you may read"));
});

test("a login on a frozen member shows that it waits, and is sent once", async (t) => {
  const { url, process: member } = await startWithUsers(t);
  await withPage(browser, { url: `${url}/ui/#/leases` }, async (page) => {
    let logins = 0;
    page.on("request", (request) => (logins += request.url().endsWith("/authenticate")));
    await see(page, "Sign in to rusd");
    process.kill(member.pid, "SIGSTOP");
    await signIn(page, "root");
    await see(page, "Waiting for the cluster…");
    await page.getByLabel("Password").press("Enter");
    await see(page, "This member does not answer.");
    process.kill(member.pid, "SIGCONT");
    await see(page, "No leases.");
    assert.equal(logins, 1);
  });
});
