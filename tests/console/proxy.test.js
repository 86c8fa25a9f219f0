// The console behind nginx. Browsers send Sec-Fetch-Site to loopback and over TLS, but not to a name without TLS.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { click, launch, newPage, row, see, visit, withPage } from "./support/browser.js";
import { HTTP_PORT, HTTPS_PORT, startNginx } from "./support/nginx.js";
import { startCluster } from "./support/servers.js";

const HOST = "proxy_set_header Host $host;";
const LOCATIONS = {
  "/": "",
  "/host/": HOST,
  "/tools/ingress/": `${HOST} proxy_set_header X-Forwarded-Proto $scheme; proxy_http_version 1.1;`,
};
const named = `http://console.test:${HTTP_PORT}`;

let browser, cluster, nginx;
before(async () => {
  cluster = await startCluster();
  await cluster.client.put("/json", '{"a":1}');
  nginx = await startNginx(cluster.url, LOCATIONS);
  const names = `--host-resolver-rules=MAP *.test ${nginx.address}`;
  browser = await launch([names, "--no-proxy-server", "--ignore-certificate-errors"]);
});
after(() => Promise.all([browser?.close(), nginx?.stop(), cluster?.stop()]));

for (const [name, base] of Object.entries({
  "default settings": () => `http://${nginx.address}:${HTTP_PORT}`,
  "default settings and a name": () => named,
  "Host $host and a sub-path": () => `http://${nginx.address}:${HTTP_PORT}/host`,
  "the TLS of an ingress and a sub-path": () => `https://console.test:${HTTPS_PORT}/tools/ingress`,
})) {
  test(`the pages, decoding and a watch work with ${name}`, () =>
    withPage(browser, { url: `${base()}/ui` }, async (page) => {
      await see(page, "1 of 1 member healthy");
      await visit(page, "#/keys?key=/json");
      await see(page.getByRole("group", { name: "Value" }), '"a": 1');
      await click(page, "Live watch", "link");
      await see(page, /^Live$/);
      await cluster.client.put("/watched", "v");
      await row(page, "/watched").waitFor();
    }));
}

test("an unknown name without TLS and another site are refused", async (t) => {
  const page = await newPage(browser);
  t.after(() => page.close());
  await page.goto(`http://other.test:${HTTP_PORT}/version`);
  const status = (url, headers) =>
    page.evaluate(([url, headers]) => fetch(url, { headers }).then((it) => it.status, String), [url, headers]);
  assert.equal(await status("/host/ui/api/config", { "X-Forwarded-Proto": "https", "Sec-Fetch-Site": "none" }), 421);
  assert.match(await status(`${named}/ui/api/config`, { "X-Rusd-Console": "1" }), /Failed to fetch/);
  assert.match(await status(`${named}/ui/app.js`, {}), /Failed to fetch/);
});

test("the proxy's own error is shown as a member that does not answer", () =>
  withPage(browser, { url: `${named}/ui/#/access`, refused: [/^502 /] }, async (page) => {
    await see(page, "Authentication is off.");
    await cluster.stop();
    await click(page, "Overview", "link");
    await page.getByRole("heading", { name: "This member does not answer" }).waitFor();
  }));
