// Logins, permissions, and users and roles.

import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { assertAccessible, click, launch, row, see, signIn, treeItem, visit, withPage } from "./support/browser.js";
import { Client, passwordOf, scratch, startCluster } from "./support/servers.js";

const SECRET = "the key that signs this test's tokens";

let browser, cluster;
before(async () => {
  writeFileSync(join(scratch, "jwt"), SECRET);
  const flags = [`--auth-token=jwt,sign-method=HS256,priv-key=${join(scratch, "jwt")},ttl=1h`];
  [browser, cluster] = await Promise.all([launch(), startCluster({ flags })]);
  const { client } = cluster;
  await client.putAll(["/apps/a/1", "/apps/a/2", "/apps/b/1", "/private/1"].map((key) => [key, `value of ${key}`]));
  await client.addRole("reader", [["READ", "/apps/a/"]]);
  await client.addUser("viewer", ["reader"]);
  await client.enableAuth();
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const at = (fragment, body, refused) => withPage(browser, { url: `${cluster.url}/ui/${fragment}`, refused }, body);

/** The same token, with an expiry in the past. This needs no wait, and no login can expire too early. */
function expired(token) {
  const [header, payload] = token.split(".");
  const claims = { ...JSON.parse(Buffer.from(payload, "base64url")), exp: Math.floor(Date.now() / 1000) - 3600 };
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
  return `${signed}.${createHmac("sha256", SECRET).update(signed).digest("base64url")}`;
}

test("a login leads to the linked view, and is kept only in memory", () => {
  const body = async (page) => {
    await signIn(page, "root", "wrong");
    await see(page, "The user name or password is wrong.");
    await assertAccessible(page);
    const login = page.waitForResponse("**/v3/auth/authenticate");
    await signIn(page, "root");
    const copy = new Client(cluster.url, (await (await login).json()).token);
    await see(page, "value of /private/1");
    const { cookies, origins } = await page.context().storageState({ indexedDB: true });
    assert.deepEqual([cookies, origins, await page.evaluate(() => sessionStorage.length)], [[], [], 0]);
    await click(page, "Sign out");
    await see(page, /Your token works until it expires\..*change your password/);
    await copy.call("auth/user/changepw", { name: "root", password: passwordOf("root") });
    await assert.rejects(copy.call("auth/user/list"), /invalid auth token/);
    assert.doesNotMatch(await page.locator("body").textContent(), /private/);
  };
  return at("#/keys?key=/private/1", body, [/^400 \/v3\/auth\/authenticate/]);
});

test("a user with one readable prefix sees that prefix, and causes no refused request", () =>
  at("#/keys", async (page) => {
    await signIn(page, "viewer");
    await see(page, "2 keys that you may read");
    await treeItem(page, "1").click();
    await see(page, "value of /apps/a/1");
    const items = await page.getByRole("treeitem").allInnerTexts();
    assert.deepEqual(
      items.map((text) => text.replace(/\s+/g, " ").trim()),
      ["/ 2", "apps/ 2", "a/ 2", "1", "2"],
    );
    assert.equal(await page.getByRole("button", { name: /Edit|Delete|New key/ }).count(), 0);
    await click(page, "Overview", "link");
    await see(page, "The cluster has a leader and no alarms");
    await click(page, "Usage", "link");
    await see(page, "Usage needs the root role.");
    await click(page, "Live watch", "link");
    await see(page, /^Live$/);
    await (await cluster.client.as("root")).put("/apps/a/2", "changed");
    await row(page, "changed").waitFor();
    await visit(page, "#/watch?prefix=/apps/");
    await see(page, "You may not read all of this prefix.");
    await click(page, "Users and roles", "link");
    await see(page.getByRole("table", { name: "Roles" }), "/apps/a/");
    assert.equal(await row(page, "root").count(), 0);
  }));

test("a link to a key that the user may not read says so", () => {
  const body = async (page) => {
    await signIn(page, "viewer");
    await see(page, "Permission denied.");
  };
  return at("#/keys?key=/private/1", body, [/^403 \/v3\/kv\/range/]);
});

test("an expired token asks for the password, and the open edit is then saved", () => {
  const body = async (page) => {
    await signIn(page, "root");
    await click(page, "Edit");
    await page.getByRole("textbox", { name: "Value" }).fill("typed before the expiry");
    let token;
    const expire = (route) => {
      const headers = route.request().headers();
      token = headers.authorization;
      return route.continue({ headers: { ...headers, authorization: expired(token) } });
    };
    // A second login within the same second gets the same token.
    await page.route("**/v3/auth/authenticate", async (route) =>
      route.fulfill({ response: await route.fetch(), json: { token } }),
    );
    await page.route("**/v3/kv/txn", expire, { times: 2 });
    await click(page, "Save");
    await see(page, "Your login has expired");
    // A sign-out would lose the text.
    await page.keyboard.press("Escape");
    await see(page.getByRole("dialog"), "The login is no longer valid.");
    await click(page, "Save");
    await see(page, "Your login has expired");
    await page.getByLabel("Password").fill(passwordOf("root"));
    await click(page, "Sign in");
    await see(page.getByRole("group", { name: "Value" }), "typed before the expiry");

    await page.route("**/v3/lease/leases", expire, { times: 1 });
    await click(page, "Leases", "link");
    await click(page, "Cancel");
    await see(page, "Sign in to rusd");
  };
  return at("#/keys?key=/apps/b/1", body, [/^401 \/v3\//]);
});

test("signing out ends a simple token, and a failure to end it is shown", async () => {
  const own = await startCluster();
  try {
    await own.client.enableAuth();
    const body = async (page) => {
      const login = page.waitForResponse("**/v3/auth/authenticate");
      await signIn(page, "root");
      const copy = new Client(own.url, (await (await login).json()).token);
      await copy.call("auth/user/list");
      await click(page, "Sign out");
      await see(page, "Sign in to rusd");
      await assert.rejects(copy.call("auth/user/list"), /invalid auth token/);
      assert.equal(await page.getByText("until it expires").count(), 0);

      await signIn(page, "root");
      await page.route("**/v3/rusd/session/end", (route) => route.abort());
      await click(page, "Sign out");
      await see(page, "The cluster did not confirm the sign-out.");
    };
    await withPage(browser, { url: `${own.url}/ui/#/keys`, refused: [/^ERR_FAILED \/v3\/rusd\/session/] }, body);
  } finally {
    await own.stop();
  }
});

test("a live watch shows no write after its permission is revoked, and says why", async () => {
  const own = await startCluster();
  try {
    await own.client.addRole("reader", [["READ", "/apps/"]]);
    await own.client.addUser("viewer", ["reader"]);
    const root = await own.client.enableAuth();
    await withPage(browser, { url: `${own.url}/ui/#/watch` }, async (page) => {
      await signIn(page, "viewer");
      await see(page, /^Live$/);
      await root.call("auth/user/revoke", { name: "viewer", role: "reader" });
      await root.put("/apps/1", "written later");
      await see(page, "Permission denied.");
      assert.doesNotMatch(await page.locator("body").textContent(), /written later/);
    });
  } finally {
    await own.stop();
  }
});

test("root manages users and roles, whose names stay text", () =>
  at("#/access", async (page) => {
    const [user, role] = ["<b>user", "<i>role"];
    const submit = async (opener, entries, verb) => {
      await click(page, opener);
      const dialog = page.getByRole("dialog");
      for (const [name, text] of Object.entries(entries)) await dialog.getByLabel(name).fill(text);
      await click(dialog, verb);
      await dialog.waitFor({ state: "detached" });
    };
    await signIn(page, "root");
    await submit("New role", { "Role name": role }, "Create");
    await submit(`Grant a permission to ${role}`, { "Key or prefix": "/apps/" }, "Grant");
    await submit("New user", { "User name": user, Password: passwordOf(user) }, "Create");
    await submit(`Grant a role to ${user}`, {}, "Grant");
    await see(row(page, user), role);
    assert.equal(await (await cluster.client.as(user)).count("/apps/"), 3);
    assert.equal(await page.locator("main b, main i").count(), 0);
    await assertAccessible(page);

    await submit(`Revoke /apps/ from ${role}`, {}, "Revoke");
    await assert.rejects((await cluster.client.as(user)).count("/apps/"), /permission denied/);
    await submit(`Revoke ${role} from ${user}`, {}, "Revoke");
    await submit(`Delete role ${role}`, {}, "Delete");
    await submit(`Delete user ${user}`, {}, "Delete");
    const root = await cluster.client.as("root");
    assert.deepEqual((await root.call("auth/user/list")).users, ["root", "viewer"]);
    assert.deepEqual((await root.call("auth/role/list")).roles, ["reader", "root"]);
  }));
