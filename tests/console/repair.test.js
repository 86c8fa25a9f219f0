// Finishing a repair on one member: old versions, deleted keys, leases and access, and dialogs that stay true.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { assertAccessible, click, launch, row, see, signIn, visit, withPage } from "./support/browser.js";
import { base64, prefixRange, startCluster, startProxy } from "./support/servers.js";

let browser, cluster, client;
before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster()]);
  client = cluster.client;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const at = (fragment, body, refused) => withPage(browser, { url: `${cluster.url}/ui/${fragment}`, refused }, body);
const value = (page) => page.getByRole("group", { name: "Value" });
const stored = async (key) => (await client.get(key))?.value.toString();
const remove = async (key) => (await client.call("kv/deleterange", { key: base64(key) })).header.revision;
const grant = async () => (await client.call("lease/grant", { TTL: 3600 })).ID;
const hex = (ID) => BigInt(ID).toString(16);
const numbered = (prefix, count, lease) =>
  Array.from({ length: count }, (_, i) => [`${prefix}${1000 + i}`, "v", lease]);

test("a version from before a compaction is compared, opened and restored, but not over an unseen change", async () => {
  const gone = await client.put("/old", "gone");
  const first = await client.put("/old", "first");
  await client.call("kv/compaction", { revision: await client.put("/other", "v") });
  await client.put("/old", "second");
  const body = async (page) => {
    await see(page.locator(".diff-line.delete"), "first");
    await page.getByRole("button", { name: `Restore revision ${first}` }).waitFor();
    await click(page, first, "link");
    await see(value(page), "first");
    await click(page, "Restore this version");
    const dialog = page.getByRole("dialog");
    await see(dialog.locator(".diff-line.delete"), "second");
    await client.call("kv/compaction", { revision: await client.put("/old", "third") });
    await click(dialog, "Restore");
    await see(dialog, "Conflict: the key was changed meanwhile.");
    await see(dialog.locator(".diff-line.delete"), "third");
    assert.equal(await stored("/old"), "third");
    await assertAccessible(page);
    await click(dialog, "Restore");
    await see(page, /^Restored\.$/);
    assert.equal(await stored("/old"), "first");
    await visit(page, `#/keys?key=/old&rev=${gone}`);
    await see(page, "That revision was compacted.");
  };
  await at("#/keys?key=/old&tab=history", body, [/^400 \/v3\/kv\/range/]);
});

test("deleted keys are listed on demand, and restored with the lease that remains", async (t) => {
  const [alive, ended] = [await grant(), await grant()];
  await client.put("/lost/compacted", "v");
  await client.call("kv/compaction", { revision: await remove("/lost/compacted") });
  await client.putAll([
    ["/lost/leased", "a", alive],
    ["/lost/expired", "b", ended],
    ["/lost/back", "c"],
    ["/lost0", "d"],
  ]);
  await client.call("lease/revoke", { ID: ended });
  for (const key of ["/lost/leased", "/lost/back", "/lost0"]) await remove(key);
  await client.put("/lost/back", "again");
  await at("#/keys?prefix=/lost/", async (page) => {
    const restore = async (name, effect) => {
      await visit(page, "#/keys?prefix=/lost/&tab=deleted");
      await click(row(page, name), "Restore");
      await see(page.getByRole("dialog"), effect);
      await click(page.getByRole("dialog"), "Restore");
      await page.waitForURL(new RegExp(`key=/lost/${name}$`));
      return client.get(`/lost/${name}`);
    };
    await click(page, "Deleted keys", "link");
    await see(page, "Older history was compacted.");
    assert.deepEqual(await page.locator(".detail tbody a").allTextContents(), ["back", "leased", "expired"]);
    assert.match(await row(page, "Exists again").innerText(), /back/);
    const leased = await restore("leased", `The key gets its lease ${hex(alive)} again`);
    const expired = await restore("expired", "The restored key will not expire.");
    assert.deepEqual(
      [`${leased.value}`, leased.lease, `${expired.value}`, expired.lease],
      ["a", alive, "b", undefined],
    );

    await remove("/lost/back");
    await visit(page, "#/keys?prefix=/lost/&tab=deleted&depth=1");
    await see(page, /^1 deletion in/);
    await click(page, "Search further back", "link");
    await see(page, /^4 deletions in/);

    await client.putAll(numbered("/lost/many/", 101));
    await client.call("kv/deleterange", prefixRange("/lost/many/"));
    await click(page, "Refresh");
    await see(page, /^105 deletions in/);
    await see(page, "Showing the newest 100.");
    assert.equal(await page.locator(".detail tbody tr").count(), 100);
    await visit(page, "#/keys?prefix=/lost/&tab=deleted&depth=1");
    await see(page, /^101 deletions in/);
    assert.equal(await page.getByText("Search further back").count(), 0);
  });

  const proxy = startProxy(cluster.members, "--read-only");
  t.after(proxy.stop);
  await withPage(browser, { url: `${await proxy.nextUrl()}#/keys?prefix=/lost/le&tab=deleted` }, async (page) => {
    await see(page, /^1 deletion in/);
    assert.equal(await page.getByRole("button", { name: "Restore" }).count(), 0);
  });
});

test("History lists all versions from wherever it is opened, and finds the deletions of its own key", async () => {
  const revisions = [];
  for (const text of ["first", "second", "third"]) revisions.push(await client.put("/lives", text));
  const listed = (page) => page.getByRole("table", { name: "Versions" }).getByRole("link").allTextContents();
  await at(`#/keys?key=/lives&rev=${revisions[0]}&tab=history`, async (page) => {
    await see(page, `Revision ${revisions[0]} → ${revisions[2]}`);
    assert.deepEqual(await listed(page), revisions.toReversed());

    await client.putAll(numbered("/lives/", 101));
    const deletion = await remove("/lives");
    await client.call("kv/deleterange", prefixRange("/lives/"));
    await client.put("/lives", "created again");
    await visit(page, `#/keys?key=/lives&rev=${revisions[1]}&tab=history`);
    await see(page, `Revision ${revisions[0]} → ${revisions[1]}`);
    await see(page, `Deleted at revision ${deletion}.`);
    assert.deepEqual(await listed(page), revisions.toReversed());

    await click(page, "Find deleted versions", "link");
    await see(page, /^1 deletion in/);
    await click(page.getByRole("table", { name: "Deleted keys" }), "lives", "link");
    await see(value(page), "third");
  });
});

test("a search that runs out of time says so, and a shorter one finds the newest deletion", async () => {
  for (let i = 0; i < 10; i++) await client.put("/slow", "");
  await remove("/slow");
  const prepare = (page) => page.clock.install();
  await withPage(browser, { url: `${cluster.url}/ui/#/keys?prefix=/slow`, prepare }, async (page) => {
    let hold;
    const held = new Promise((resolve) => (hold = resolve));
    await page.route("**/v3/watch", hold, { times: 1 });
    await click(page, "Deleted keys", "link");
    await held;
    await page.clock.fastForward(20_000);
    await see(page, "The search ran out of time.");
    await click(page, "Search only the newest revisions", "link");
    await click(row(page, "slow"), "Restore");
    await see(page.getByRole("dialog"), "The value is empty.");
  });
});

test("a conflict after a write without an answer does not deny that write", async () => {
  const rev = await client.put("/doubt", "old");
  await client.put("/doubt", "new");
  const body = async (page) => {
    const dialog = page.getByRole("dialog");
    await page.route("**/v3/kv/txn", (route) => route.fetch().then(() => route.abort()), { times: 1 });
    await click(page, "Restore this version");
    await click(dialog, "Restore");
    await see(dialog, "The change may have been applied.");
    await click(dialog, "Restore");
    await see(dialog, /Conflict.*An earlier attempt got no answer/);
    assert.equal(await stored("/doubt"), "old");
  };
  await at(`#/keys?key=/doubt&rev=${rev}`, body, [/^ERR_FAILED/]);
});

test("each change inside a long line is marked and in view", async () => {
  for (const length of [1500, 20_000]) {
    const x = "x".repeat(length);
    for (const [a, b] of ["12", "34"]) await client.put(`/long/${length}`, `${x}${a}${x}${b}${x}`);
  }
  await at("#/keys?key=/long/1500&tab=history", async (page) => {
    for (const length of [1500, 20_000]) {
      await visit(page, `#/keys?key=/long/${length}&tab=history`);
      const line = page.locator(".diff-line.insert", { hasText: `Show ${(length - 120).toLocaleString("en-US")} ` });
      await line.waitFor();
      assert.deepEqual(await page.locator("mark").allTextContents(), ["1", "2", "3", "4"]);
      assert.ok((await line.innerText()).length < 500);
    }
    await page.locator(".diff-line.insert button").first().click();
    await see(page, /x{20000}/);
  });
});

test("the editor says what happens to the lease after a conflict", async () => {
  await client.put("/again", "v", await grant());
  await at("#/keys?key=/again", async (page) => {
    await click(page, "Edit");
    await see(page, "The key keeps its lease.");
    const other = await grant();
    await client.put("/again", "w", other);
    await click(page, "Save");
    await see(page, `The key now has the lease ${hex(other)}, and keeps it.`);
    await remove("/again");
    await click(page, "Overwrite");
    await see(page, "The key will have no lease, so it will not expire.");
    await click(page, "Create again");
    await see(page, /^Saved\.$/);
    assert.deepEqual([await stored("/again"), (await client.get("/again")).lease], ["v", undefined]);
  });
});

test("a delete that was sent cannot be canceled, and its outcome is shown", async () => {
  await client.putAll(numbered("/sent/", 3));
  await at("#/keys?prefix=/sent/", async (page) => {
    let hold;
    const held = new Promise((resolve) => (hold = resolve));
    await page.route("**/v3/kv/txn", (route) => hold(route));
    await click(page, "Delete prefix");
    await click(page, "Delete 3 keys");
    const route = await held;
    assert.ok(await page.getByRole("button", { name: "Cancel" }).isDisabled());
    for (let i = 0; i < 3; i++) await page.keyboard.press("Escape");
    await visit(page, "#/watch");
    await see(page, /^Live$/);
    await see(page.getByRole("dialog"), "Waiting for the cluster…");
    await route.continue();
    await see(page, "Deleted 3 keys.");
    await page.getByRole("dialog").waitFor({ state: "detached" });
    assert.deepEqual([await client.count("/sent/"), new URL(page.url()).hash], [0, "#/watch"]);
  });
});

test("a long list of a lease shows its age, and a revoke shows the keys that go", async () => {
  const ID = await grant();
  await client.putAll(numbered("/held/", 201, ID));
  const body = async (page) => {
    await see(page.locator(".facts"), /^201$/);
    await client.put("/held/0", "v", ID);
    await page.clock.runFor(7000);
    await see(page, /^Listed ([7-9]|\d\d) s ago$/);
    await click(page, "Refresh");
    await see(page.locator(".facts"), /^202$/);

    await client.put("/held/00", "v", ID);
    await click(page, "Revoke");
    const dialog = page.getByRole("dialog");
    await see(dialog, "203 keys");
    await client.put("/held/last", "v", ID);
    await click(dialog, "Revoke");
    await see(dialog, "Conflict: keys were attached meanwhile.");
    await see(dialog, /^\/held\/last$/);
    assert.equal(await client.count("/held/"), 204);
    await assertAccessible(page);
    await click(dialog, "Revoke");
    await see(page, /^Revoked\.$/);
    assert.equal(await client.count("/held/"), 0);
  };
  const prepare = (page) => page.clock.install();
  await withPage(browser, { url: `${cluster.url}/ui/#/leases?id=${hex(ID)}`, prepare }, body);
});

test("a full database and a full quota of a prefix are explained", async () => {
  const { header } = await client.call("maintenance/status");
  const alarm = (action) => client.call("maintenance/alarm", { action, memberID: header.member_id, alarm: "NOSPACE" });
  await client.put("/full/1", "v");
  await client.call("rusd/policy/quota/set", { quota: { prefix: base64("/full/"), max_keys: 1 } });
  const body = async (page) => {
    await click(page, "New key");
    await page.keyboard.type("2\n");
    await see(page, /The quota of a prefix is full\..*rusdctl quota set/);
    await alarm("ACTIVATE");
    await page.getByRole("dialog").getByLabel("Key", { exact: true }).fill("/elsewhere");
    await click(page, "Create");
    await see(page, /The database is full\..*compact.*defragment.*etcdctl alarm disarm/);
  };
  await at("#/keys?prefix=/full/", body, [/^429 /]).finally(() => alarm("DEACTIVATE"));
});

test("names are trimmed and keys are not, a role gets all keys, and the tables fit a narrow window", async () => {
  const long = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
  await client.addRole(long, [["READWRITE", `/registry/${long}/`]]);
  await client.addUser(long, [long]);
  await client.addUser("other ", []);
  await at("#/access", async (page) => {
    const dialog = page.getByRole("dialog");
    const submit = async (opener, verb, enter) => {
      await click(page, opener);
      await enter();
      await click(dialog, verb);
      await dialog.waitFor({ state: "detached" });
    };
    await page.setViewportSize({ width: 360, height: 740 });
    await submit("New role", "Create", () => dialog.getByLabel("Role name").fill(" ops "));
    await submit("New user", "Create", async () => {
      await dialog.getByLabel("Password").fill("p");
      await dialog.getByLabel("User name").fill(" ");
      assert.equal(await dialog.locator("input:invalid").count(), 1);
      await dialog.getByLabel("User name").fill("ann ");
    });
    await submit("Grant a permission to ops", "Grant", () => dialog.getByLabel("Applies to").selectOption("All keys"));
    await see(row(page, "ops"), "all keys");
    await submit("Grant a permission to ops", "Grant", () => dialog.getByLabel("Key or prefix").fill("/k "));
    assert.deepEqual((await client.call("auth/user/list")).users, ["ann", "other ", long]);
    const { perm } = await client.call("auth/role/get", { role: "ops" });
    assert.deepEqual(perm, [{ key: "AA==", range_end: "AA==" }, prefixRange("/k ")]);
    await see(page, "other\\x20");
    const overflows = await page
      .locator(".table")
      .evaluateAll((all) => all.map((it) => it.scrollWidth - it.clientWidth));
    assert.deepEqual(overflows, [0, 0]);
    await assertAccessible(page);
  });
});

test("Back keeps the events of a watch and adds those in between, and a sign-out forgets them", async () => {
  const root = await client.enableAuth();
  await at("#/watch?prefix=/back/", async (page) => {
    await signIn(page, "root");
    await see(page, /^Live$/);
    await root.put("/back/1", "before");
    await click(page, "/back/1", "link");
    await see(value(page), "before");
    await root.put("/back/2", "between");
    await page.goBack();
    await row(page, "between").waitFor();
    assert.deepEqual(await page.locator("tbody a").allTextContents(), ["/back/2", "/back/1"]);
    await click(page, "Sign out");
    await signIn(page, "root");
    await see(page, "Waiting for changes.");
  });
});
