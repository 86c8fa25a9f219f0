// The tree, values, history and edits, on one member.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { assertAccessible, click, launch, row, see, treeItem, visit, withPage } from "./support/browser.js";
import { pod, rollout, secret } from "./support/kubernetes.js";
import { base64, startCluster } from "./support/servers.js";

let browser, cluster, client;
before(async () => {
  [browser, cluster] = await Promise.all([launch(), startCluster()]);
  client = cluster.client;
});
after(() => Promise.all([browser?.close(), cluster?.stop()]));

const at = (fragment, body, refused) => withPage(browser, { url: `${cluster.url}/ui/${fragment}`, refused }, body);
const value = (page) => page.getByRole("group", { name: "Value" });
const stored = async (key) => (await client.get(key))?.value.toString();
const numbered = (prefix, count) => Array.from({ length: count }, (_, i) => [prefix + String(i).padStart(3, "0"), "v"]);

test("an empty store says what to do, and a key can be created", () =>
  at("#/keys", async (page) => {
    await see(page, "No keys are here.");
    await click(page, "New key");
    await page.getByRole("dialog").getByLabel("Key", { exact: true }).fill("/first/\\xffé");
    await page.getByRole("textbox", { name: "Value" }).fill("héllo\n");
    await assertAccessible(page);
    await click(page, "Create");
    await treeItem(page, "\\xffé").waitFor();
    assert.equal(await stored(Buffer.concat([Buffer.from("/first/"), Buffer.of(255), Buffer.from("é")])), "héllo\n");
  }));

test("the tree counts, pages, searches, and works by keyboard", async () => {
  await client.putAll([...numbered("/tree/big/", 300), ...numbered("/tree/small/", 3), ["/tree/z", "last"]]);
  await at("#/keys?prefix=/tree/", async (page) => {
    await treeItem(page, "z").waitFor();
    assert.match(await treeItem(page, "tree/").innerText(), /304/);
    assert.match(await treeItem(page, "big/").innerText(), /300/);
    await treeItem(page, "big/").click();
    await treeItem(page, "127").waitFor();
    assert.equal(await treeItem(page, "128").count(), 0);
    await treeItem(page, "Show more").click();
    await treeItem(page, "255").waitFor();
    await click(page, "Next page", "link");
    await row(page, "099").waitFor();

    await page.keyboard.press("/");
    await page.keyboard.type("/tree/s\n");
    await see(page.locator(".detail > header"), "3 keys");
    await treeItem(page, "002").waitFor();
    assert.equal(await treeItem(page, "big/").count(), 0);
    for (const key of ["Tab", "Tab", "End", "ArrowUp", "Enter"]) await page.keyboard.press(key);
    await page.waitForURL(/key=\/tree\/small\/001$/);
    await value(page).waitFor();
    await assertAccessible(page);
    for (const key of ["ArrowLeft", "ArrowLeft"]) await page.keyboard.press(key);
    await treeItem(page, "002").waitFor({ state: "detached" });

    // A link to a key beyond the first page selects it.
    await visit(page, "#/keys?key=/tree/big/299");
    await page.getByRole("treeitem", { name: "299", selected: true }).waitFor();
    await visit(page, "#/keys?q=/nothing");
    await see(page, "No key starts with that.");
  });
});

test("Kubernetes objects are decoded, and a Secret is hidden until it is asked for", async () => {
  const cbor = Buffer.from("d9d9f7a2646b696e64665769646765746473697a65182a", "hex");
  const [podKey, secretKey] = ["/registry/pods/shop/cart-1", "/registry/secrets/shop/db"];
  await client.putAll([
    [podKey, pod("shop", "cart", "cart-1")],
    ["/registry/widgets/w", cbor],
  ]);
  for (const password of ["first-password", "second-password"]) {
    await client.put(secretKey, secret("shop", "db", { password }));
  }
  await at(`#/keys?key=${podKey}`, async (page) => {
    await see(value(page), '"kind": "Pod"');
    await see(page, "shop/cart-1 · v1");
    await click(page, "Hex");
    await see(value(page), "6b 38 73 00");
    await visit(page, "#/keys?key=/registry/widgets/w");
    await see(value(page), '"size": 42');
    for (const tab of ["value", "history"]) {
      await visit(page, `#/keys?key=${secretKey}&tab=${tab}`);
      await page.getByRole("button", { name: "Reveal value" }).waitFor();
      assert.doesNotMatch(await page.locator("body").textContent(), /-password/);
      await click(page, "Reveal value");
      await see(page, "second-password");
    }
  });
});

test("history compares any two versions, and says where compaction ended it", async () => {
  const revisions = [];
  for (let generation = 1; generation <= 23; generation++) {
    revisions.push(await client.put("/history", rollout("shop", "cart", generation)));
  }
  const body = async (page) => {
    await see(page, `Revision ${revisions[21]} → ${revisions[22]}`);
    await click(page, "Show older");
    await see(page, "The key was created here.");
    await page.getByLabel(`Compare from revision ${revisions[0]}`, { exact: true }).check();
    await page.getByLabel(`Compare to revision ${revisions[4]}`, { exact: true }).check();
    await see(page, `Revision ${revisions[0]} → ${revisions[4]}`);
    await page.reload();
    await see(page.locator(".diff-line.delete"), '"generation": 1,');
    await see(page.locator(".diff-line.insert"), '"generation": 5,');
    await assertAccessible(page);

    await client.call("kv/compaction", { revision: revisions[20] });
    await page.reload();
    await see(page, "Older versions were compacted.");
    await see(page, "That revision was compacted.");
    await client.call("kv/deleterange", { key: base64("/history") });
    await visit(page, "#/keys?key=/history");
    await page.getByRole("textbox", { name: "Revision" }).fill(revisions[21]);
    await click(page, "Read");
    await see(value(page), '"generation": 22,');
  };
  await at("#/keys?key=/history&tab=history", body, [/^400 \/v3\/kv\/range/]);
});

test("an edit that conflicts shows the other change, and overwrites only when told to", async () => {
  const { ID } = await client.call("lease/grant", { TTL: 3600 });
  await client.put("/edit", "original", ID);
  await at("#/keys?key=/edit", async (page) => {
    await click(page, "Edit");
    await page.getByRole("textbox", { name: "Value" }).fill("mine");
    const revision = await client.put("/edit", "theirs", ID);
    await click(page, "Save");
    await see(page, `Conflict: the key was changed at revision ${revision}.`);
    await see(page.locator("dialog .diff-line.insert"), "theirs");
    assert.equal(await stored("/edit"), "theirs");
    await assertAccessible(page);
    await click(page, "Overwrite");
    await see(value(page), "mine");
    assert.deepEqual([await stored("/edit"), (await client.get("/edit")).lease], ["mine", ID]);

    await click(page, "New key");
    await page.keyboard.type("edit\n");
    await see(page, "Conflict: the key already exists.");
    await page.keyboard.press("Enter");
    await page.keyboard.press("Escape");
    await click(page, "Discard");
    await page.locator("dialog").first().waitFor({ state: "detached" });
    assert.equal(await stored("/edit"), "mine");
    await click(page, "Delete");
    await client.put("/edit", "newer");
    await click(page.getByRole("dialog"), "Delete");
    await see(page, "It was not deleted.");
    assert.equal(await stored("/edit"), "newer");
    await click(page, "Delete anyway");
    await see(page, /^Deleted\.$/);
    assert.equal(await stored("/edit"), undefined);
  });
});

test("deleting a prefix shows the count, and deletes no key that was not counted", async () => {
  await client.putAll([...numbered("/doomed/", 12), ["/doomed0", "neighbor"]]);
  await at("#/keys?prefix=/doomed/", async (page) => {
    await click(page, "Delete prefix");
    await see(page, "Delete 12 keys");
    await client.put("/doomed/late", "v");
    await click(page, "Delete 12 keys");
    await see(page, "Conflict: keys were created since the count.");
    assert.equal(await client.count("/doomed/"), 13);
    await click(page, "Delete 13 keys");
    await see(page, "Deleted 13 keys.");
    assert.deepEqual([await client.count("/doomed/"), await stored("/doomed0")], [0, "neighbor"]);
  });
});

test("HTML, control characters and invalid UTF-8 stay text, and survive an edit", async () => {
  const html = "<img src=x onerror=alert(1)><b>bold";
  const raw = Buffer.from([0x61, 0x0d, 0x0a, 0x00, 0x1b, 0xff, 0xfe]);
  const rawKey = Buffer.concat([Buffer.from("/odd/"), raw]);
  await client.putAll([
    [`/odd/${html}`, html],
    [rawKey, raw],
    ["/odd/\u202egnp.exe", "a\r\n\u202eb"],
  ]);
  await at("#/keys?prefix=/odd/", async (page) => {
    await treeItem(page, html).click();
    await see(value(page), html);
    assert.equal(await page.locator("main img, main b").count(), 0);
    await treeItem(page, "\\u{202e}gnp.exe").click();
    await see(page, "/odd/\\u{202e}gnp.exe");
    await click(page, "Text");
    await see(value(page), "\\u{202e}b");
    await treeItem(page, "a\\x0d\\x0a\\x00\\x1b\\xff\\xfe").click();
    await page.reload();
    await see(value(page), "61 0d 0a 00 1b ff fe");

    await click(page, "Edit");
    const dialog = page.getByRole("dialog");
    await click(dialog, "Text");
    await see(dialog, "it can only be edited as hex");
    const area = dialog.getByRole("textbox");
    const digits = await area.inputValue();
    await area.fill(`${digits} 8`);
    await click(dialog, "Save");
    await see(dialog, "Hex needs two digits");
    await area.fill(`${digits} 80`);
    await click(dialog, "Save");
    await see(value(page), "ff fe 80");
    assert.deepEqual((await client.get(rawKey)).value, Buffer.concat([raw, Buffer.of(0x80)]));
  });
});

test("keys and values that differ only in white space look different", async () => {
  await client.putAll(["a", "a ", "a\u00a0"].map((name) => [`/blank/${name}`, "v"]));
  await at("#/keys?prefix=/blank/", async (page) => {
    await treeItem(page, "a\\x20").waitFor();
    await row(page, "a\\x20").waitFor();
    assert.deepEqual(await page.locator(".detail tbody a").allTextContents(), ["a", "a\\x20", "a\\u{a0}"]);
    for (const [old, next, expected] of [
      ["abc", "abc\n", ["abc", "abc↵"]],
      ["abc\n", "abd", ["abc↵", "abd"]],
      ["abc", "abc\ndef", ["abc", "abc↵", "def"]],
      ["abc", "abc \t", ["abc", "abc·→"]],
      ["abc", "abd", ["abc", "abd"]],
    ]) {
      const [from, to] = [await client.put("/blank/a", old), await client.put("/blank/a", next)];
      await visit(page, `#/keys?key=/blank/a&tab=history&from=${from}&to=${to}`);
      await see(page, `Revision ${from} → ${to}`);
      assert.deepEqual(await page.locator(".diff-line > :last-child").allTextContents(), expected);
    }
  });
});

test("a value and a key of 1.5 MB are shown in parts", async () => {
  const large = Array.from({ length: 15_000 }, (_, i) => `line ${i} `.padEnd(99, "x")).join("\n");
  await client.put("/large/value", large);
  await client.put("/large/value", large.replace("line 7000 ", "edit 7000 "));
  await client.put(`/large/${"k".repeat(1_500_000)}end`, "of a long key");
  await at("#/keys?key=/large/value", async (page) => {
    await see(page, "Showing the first 3%.");
    await click(page, "Show more");
    await see(page, "Showing the first 6%.");
    assert.ok(large.startsWith(`${(await value(page).locator("div").allTextContents()).join("\n")}\n`));
    const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download value")]);
    assert.ok(readFileSync(await download.path()).equals((await client.get("/large/value")).value));
    await click(page, "History", "link");
    await see(page.locator(".diff-line.insert"), "edit 7000");
    await treeItem(page, /k…k+end$/).click();
    await see(value(page), "of a long key");
  });
});

test("a value is shown although it cannot be decoded", async () => {
  await client.put("/undecoded", "plain text");
  const body = async (page) => {
    await page.route("**/api/decode", (route) => route.fulfill({ status: 429, json: { code: 8, message: "busy" } }));
    await visit(page, "#/keys?key=/undecoded");
    await see(page, "This value was not decoded.");
    await see(value(page), "plain text");
  };
  await at("#/keys", body, [/^429 /]);
});
