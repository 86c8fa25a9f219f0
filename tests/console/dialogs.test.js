// Dialogs lose no typed text and no focus, and leave no old data behind them.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { assertAccessible, click, launch, row, see, treeItem, visit, withPage } from "./support/browser.js";
import { prefixRange, startCluster, until } from "./support/servers.js";

let browser, cluster, client;
before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster()]);
  client = cluster.client;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const at = (fragment, body, refused) => withPage(browser, { url: `${cluster.url}/ui/${fragment}`, refused }, body);
const value = (page) => page.getByRole("group", { name: "Value" });
const editor = (page) => page.getByRole("textbox", { name: "Value" });
const question = (page) => page.getByRole("dialog", { name: "Discard your changes?" });
const closed = (page) => page.locator("dialog").first().waitFor({ state: "detached" });
const focused = (page) => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.tagName);
const loseResponse = (page, path) =>
  page.route(`**/v3/${path}`, (route) => route.fetch().then(() => route.abort()), { times: 1 });

test("Escape, Back and a reload ask before they discard typed text", async () => {
  await client.put("/typed", "old");
  await at("#/leases", async (page) => {
    const isUnloadHeld = () => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));
    await visit(page, "#/keys?key=/typed");
    await click(page, "Edit");
    await click(page.getByRole("dialog"), "Hex");
    assert.equal(await isUnloadHeld(), false);
    await page.keyboard.press("Escape");
    await closed(page);

    await click(page, "Edit");
    await editor(page).fill("typed");
    assert.equal(await isUnloadHeld(), true);
    for (let i = 0; i < 3; i++) {
      await page.keyboard.press("Escape");
      await question(page).waitFor();
      await page.keyboard.press("Escape");
      await question(page).waitFor({ state: "detached" });
    }
    await page.goBack();
    await assertAccessible(page);
    await click(question(page), "Keep editing");
    await page.waitForURL(/key=\/typed$/);
    assert.equal(await editor(page).inputValue(), "typed");
    await page.goBack();
    await click(question(page), "Discard");
    await see(page, "No leases.");
    await closed(page);

    await click(page, "Users and roles", "link");
    await click(page, "New role");
    await page.keyboard.type("typed");
    await page.keyboard.press("Escape");
    await click(question(page), "Discard");
    await closed(page);
  });
});

test("a view reads its data again after a conflict or a lost response", async () => {
  await client.putAll(["edit", "delete", "kept"].map((name) => [`/stale/${name}`, "old"]));
  await client.addRole("doomed", []);
  const body = async (page) => {
    const dialog = page.getByRole("dialog");
    await click(page, "Edit");
    await client.put("/stale/edit", "theirs");
    await click(dialog, "Save");
    await see(dialog, "Conflict");
    await click(dialog, "Cancel");
    await see(value(page), "theirs");

    await treeItem(page, "delete").click();
    await see(value(page), "old");
    await loseResponse(page, "kv/txn");
    await click(page, "Delete");
    await click(dialog, "Delete");
    await click(dialog, "Close");
    await see(page, "This key does not exist.");
    await treeItem(page, "kept").waitFor();
    assert.equal(await treeItem(page, "delete").count(), 0);

    await click(page, "Users and roles", "link");
    await loseResponse(page, "auth/role/delete");
    await click(page, "Delete role doomed");
    await click(dialog, "Delete");
    await click(dialog, "Close");
    await see(page, "No roles.");
  };
  await at("#/keys?key=/stale/edit", body, [/^ERR_FAILED/]);
});

test("a save keeps the focus and the place in a long list", async () => {
  for (let i = 10; i < 50; i++) await client.addRole(`role${i}`, []);
  await client.put("/focus", "old");
  await at("#/access", async (page) => {
    const dialog = page.getByRole("dialog");
    await click(page, "Grant a permission to role45");
    // This moves the row.
    await client.addRole("role00", []);
    await page.keyboard.type("/granted/\n");
    await see(row(page, "role45"), "/granted/");
    assert.equal(await focused(page), "Grant a permission to role45");
    assert.ok((await page.evaluate(() => scrollY)) > 500);

    await click(page, "Revoke /granted/ from role45");
    await click(dialog, "Revoke");
    await see(row(page, "role45"), "None");
    assert.equal(await row(page, "role45").locator(":focus").count(), 1);

    await visit(page, "#/keys?key=/focus");
    await click(page, "Edit");
    await editor(page).fill("new");
    await click(dialog, "Save");
    await see(value(page), "new");
    await until("the focus", async () => (await focused(page)) === "Selection");
  });
});

test("a grant says which permission it replaces, also one that the page has not seen", async () => {
  await client.addRole("app", [["READ", "/app/"]]);
  const held = async () => (await client.call("auth/role/get", { role: "app" })).perm.map((it) => it.permType);
  await at("#/access", async (page) => {
    const dialog = page.getByRole("dialog");
    await click(page, "Grant a permission to app");
    await dialog.getByLabel("Key or prefix").fill("/app/");
    await dialog.getByLabel("Access").selectOption("WRITE");
    await see(dialog, /This replaces “Read” on these keys with “Write”\..*choose “Read and write”/);
    await dialog.getByLabel("Applies to").selectOption("Only this key");
    assert.equal(await dialog.getByText("This replaces").count(), 0);
    await dialog.getByLabel("Applies to").selectOption("prefix");

    await client.call("auth/role/grant", { name: "app", perm: { permType: "READWRITE", ...prefixRange("/app/") } });
    await click(dialog, "Grant");
    await see(dialog, "Conflict: the role was changed meanwhile.");
    await see(dialog, "This replaces “Read, write” on these keys with “Write”.");
    assert.deepEqual(await held(), ["READWRITE"]);
    await click(dialog, "Grant");
    await closed(page);
    assert.deepEqual(await held(), ["WRITE"]);
  });
});
