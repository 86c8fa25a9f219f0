// Starts real members and `rusdctl console`. Each gets a loopback address of its own, so no port is ever contended.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const ROOT = fileURLToPath(new URL("../../..", import.meta.url));
export const RUSD = process.env.RUSD_BIN ?? join(ROOT, "target/debug/rusd");
export const RUSDCTL = join(dirname(RUSD), "rusdctl");
export const ETCD = process.env.ETCD_BIN ?? join(ROOT, "target/go-bin/etcd");

/** How long any condition may take. Only a failing test waits this long. */
export const PATIENCE_MS = Number(process.env.CONSOLE_PATIENCE_MS ?? 90_000);

const children = new Set();
export const scratch = mkdtempSync(join(tmpdir(), "rusd-console-"));
process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(scratch, { recursive: true, force: true, maxRetries: 10 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

let addresses = 0;
export const nextAddress = () => `127.${1 + ((process.pid >> 8) % 250)}.${process.pid & 255}.${++addresses}`;

/** Returns the first truthy result of the probe. An error counts as a falsy result. */
export async function until(what, probe) {
  const deadline = Date.now() + PATIENCE_MS;
  let cause;
  while (Date.now() < deadline) {
    try {
      const result = await probe();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    await sleep(50);
  }
  throw new Error(`timed out waiting for ${what}`, { cause });
}

export function run(program, args) {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(ETCD|ETCDCTL|RUSD)_/.test(name)));
  // A debug build then serves the assets from this directory, in place of the embedded ones.
  if (process.env.RUSD_CONSOLE_ASSETS) env.RUSD_CONSOLE_ASSETS = process.env.RUSD_CONSOLE_ASSETS;
  const child = spawn(program, args, { env, stdio: ["ignore", "pipe", "pipe"] });
  const handle = {
    pid: child.pid,
    output: "",
    async stop(signal) {
      if (children.has(child) && child.kill(signal === "SIGTERM" ? signal : "SIGKILL")) await once(child, "exit");
    },
  };
  const record = (text) => (handle.output = (handle.output + text).slice(-20_000));
  child.stdout.on("data", record);
  child.stderr.on("data", record);
  child.on("error", record);
  child.on("exit", () => children.delete(child));
  children.add(child);
  return handle;
}

/** Strings are taken as UTF-8. */
export const base64 = (data) => Buffer.from(data).toString("base64");

export const prefixRange = (prefix) => ({
  key: base64(prefix),
  range_end: base64(prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)),
});

/** A client of the JSON gateway. */
export class Client {
  constructor(url, token) {
    Object.assign(this, { url, token });
  }

  async call(path, body = {}) {
    const response = await fetch(`${this.url}/v3/${path}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", ...(this.token && { Authorization: this.token }) },
      body: JSON.stringify(body),
      signal: AbortSignal.timeout(PATIENCE_MS),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${text}`);
    return JSON.parse(text);
  }

  /** Returns the revision. */
  async put(key, value, lease) {
    return (await this.call("kv/put", { key: base64(key), value: base64(value), lease })).header.revision;
  }

  /** Writes `[key, value, lease]` entries, in transactions of the largest size that etcd allows by default. */
  async putAll(entries) {
    for (let at = 0; at < entries.length; at += 128) {
      const success = entries
        .slice(at, at + 128)
        .map(([key, value, lease]) => ({ request_put: { key: base64(key), value: base64(value), lease } }));
      await this.call("kv/txn", { success });
    }
  }

  async get(key) {
    const kv = (await this.call("kv/range", { key: base64(key) })).kvs?.[0];
    return kv && { ...kv, value: Buffer.from(kv.value ?? "", "base64") };
  }

  async count(prefix) {
    return Number((await this.call("kv/range", { ...prefixRange(prefix), count_only: true })).count ?? 0);
  }

  /** Adds a role with `[type, prefix]` permissions. */
  async addRole(name, permissions) {
    await this.call("auth/role/add", { name });
    for (const [permType, prefix] of permissions) {
      await this.call("auth/role/grant", { name, perm: { permType, ...prefixRange(prefix) } });
    }
  }

  async addUser(name, roles) {
    await this.call("auth/user/add", { name, password: passwordOf(name) });
    for (const role of roles) await this.call("auth/user/grant", { user: name, role });
  }

  /** Returns a client of root. */
  async enableAuth() {
    await this.addRole("root", []);
    await this.addUser("root", ["root"]);
    await this.call("auth/enable");
    return this.as("root");
  }

  async as(name) {
    const { token } = await new Client(this.url).call("auth/authenticate", { name, password: passwordOf(name) });
    return new Client(this.url, token);
  }
}

export const passwordOf = (user) => `password of ${user}`;

/** Starts a cluster, and waits until every member serves. */
export async function startCluster({ names = ["solo"], program = RUSD, flags = [] } = {}) {
  const hosts = names.map(nextAddress);
  const peers = names.map((name, i) => `${name}=http://${hosts[i]}:23800`).join(",");
  const members = names.map((name, i) => {
    const [url, peer] = [`http://${hosts[i]}:23790`, `http://${hosts[i]}:23800`];
    const settings = {
      name,
      "data-dir": join(scratch, hosts[i]),
      "listen-client-urls": url,
      "advertise-client-urls": url,
      "listen-peer-urls": peer,
      "initial-advertise-peer-urls": peer,
      "initial-cluster": peers,
      "bcrypt-cost": 4,
    };
    const args = [...Object.entries(settings).map(([flag, value]) => `--${flag}=${value}`), ...flags];
    const member = {
      name,
      url,
      settings,
      client: new Client(url),
      start: (...more) => (member.process = run(program, [...args, ...more])),
      stop: () => member.process.stop(),
      /** After a clean stop, the member does not apply its logins again. */
      restart: () => member.process.stop("SIGTERM").then(() => member.start()),
    };
    member.start();
    return member;
  });
  for (const member of members) {
    await until(`${member.name} to serve`, () => member.client.call("kv/range", { key: "AA==" })).catch((cause) => {
      throw new Error(`${program} did not start:\n${member.process.output}`, { cause });
    });
  }
  return { members, ...members[0], stop: () => Promise.all(members.map((member) => member.stop())) };
}

/** Starts `rusdctl console`. `nextUrl` waits for a URL that it has not returned before. */
export function startProxy(members, ...flags) {
  const endpoints = members.map(({ url }) => url).join(",");
  const timeouts = ["--dial-timeout=60s", "--command-timeout=60s"];
  const proxy = run(RUSDCTL, ["console", `--endpoints=${endpoints}`, "--listen=127.0.0.1:0", ...timeouts, ...flags]);
  let used = 0;
  const printed = () => [...proxy.output.matchAll(/Console: (\S+)\n/g)];
  const nextUrl = async () => {
    await until("rusdctl to print a URL", () => printed().length > used);
    used = printed().length;
    return printed().at(-1)[1];
  };
  return { nextUrl, stop: proxy.stop, output: () => proxy.output };
}
