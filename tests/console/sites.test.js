// A page of another site, in a browser that can reach a member.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { after, before, test } from "node:test";
import { launch, newPage } from "./support/browser.js";
import { base64, nextAddress, startCluster } from "./support/servers.js";

const NOTHING = { writes: false, reads: false, watches: false, seesFlags: false };
const EVERYTHING = { writes: true, reads: true, watches: true, seesFlags: true };

const site = createServer((_, response) => response.end("another site"));
let browser, cluster, page, sitePort;
before(async () => {
  const siteAddress = nextAddress();
  await once(site.listen(0, siteAddress), "listening");
  sitePort = site.address().port;
  cluster = await startCluster({ flags: [`--cors=http://named.test:${sitePort}`] });
  await cluster.client.put("/stored", "v");
  const names = `MAP rebound.test ${new URL(cluster.url).hostname}, MAP *.test ${siteAddress}`;
  browser = await launch([`--host-resolver-rules=${names}`, "--no-proxy-server"]);
  page = await newPage(browser);
});
after(() => Promise.all([browser?.close(), cluster?.stop(), site.close()]));

/** What a page at `origin` can do with the member at `url`. */
async function access(origin, url) {
  await page.goto(`${origin}/health`);
  const keys = { planted: base64(origin), stored: base64("/stored") };
  const found = await page.evaluate(
    async ({ url, planted, stored }) => {
      const text = (path, options) => fetch(url + path, options).then((it) => it.text(), String);
      const post = (path, key, mode) => text(path, { method: "POST", body: JSON.stringify({ key }), mode });
      await post("/v3/kv/put", planted, "no-cors");
      const socket = new WebSocket(`${url.replace("http", "ws")}/v3/watch`);
      const watches = await new Promise((resolve) => {
        socket.onopen = () => resolve(true);
        socket.onerror = () => resolve(false);
      });
      const reads = (await post("/v3/kv/range", stored, "cors")).includes("kvs");
      return { reads, watches, seesFlags: (await text("/debug/vars")).includes("cmdline") };
    },
    { url, ...keys },
  );
  const { kvs } = await cluster.client.call("kv/range", { key: keys.planted });
  return { writes: kvs !== undefined, ...found };
}

test("another site gets nothing", async () => {
  assert.deepEqual(await access(`http://other.test:${sitePort}`, cluster.url), NOTHING);
});

test("a site whose name now leads to the member gets nothing", async () => {
  const rebound = `http://rebound.test:${new URL(cluster.url).port}`;
  assert.deepEqual(await access(rebound, rebound), NOTHING);
});

test("a site in --cors gets everything", async () => {
  assert.deepEqual(await access(`http://named.test:${sitePort}`, cluster.url), EVERYTHING);
});
