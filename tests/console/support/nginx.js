// Starts nginx in front of a member. Only its file paths differ from the defaults.

import { execFileSync } from "node:child_process";
import { existsSync, mkdtempSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { nextAddress, run, scratch, until } from "./servers.js";

const NGINX = process.env.NGINX_BIN ?? "/usr/sbin/nginx";

export const [HTTP_PORT, HTTPS_PORT] = [23880, 23843];

/** Serves the upstream URL under each path of `locations`, with that path's directives. */
export async function startNginx(upstream, locations) {
  const [dir, address] = [mkdtempSync(join(scratch, "nginx-")), nextAddress()];
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=proxy";
  execFileSync("openssl", request.split(" "), { cwd: dir, stdio: "pipe" });
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((it) => `${it}_temp_path ${dir}/${it};`);
  const blocks = Object.entries(locations).map(([path, it]) => `location ${path} { proxy_pass ${upstream}/; ${it} }`);
  writeFileSync(
    join(dir, "nginx.conf"),
    `daemon off; master_process off; pid ${dir}/pid; events {}
    http {
      access_log off; ${temporary.join(" ")}
      server {
        listen ${address}:${HTTP_PORT}; listen ${address}:${HTTPS_PORT} ssl;
        ssl_certificate cert; ssl_certificate_key key;
        ${blocks.join("\n")}
      }
    }`,
  );
  const nginx = run(NGINX, ["-p", dir, "-c", join(dir, "nginx.conf"), "-e", "stderr"]);
  // It writes this file once it listens.
  await until("nginx", () => existsSync(join(dir, "pid"))).catch((cause) => {
    throw new Error(`${NGINX} did not start:\n${nginx.output}`, { cause });
  });
  return { address, stop: nginx.stop };
}
