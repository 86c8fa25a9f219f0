// Three members with a Kubernetes-like key space, users, quotas and a steady load: what the screenshots show.

import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { filler, keySpace, rollout } from "./kubernetes.js";
import { base64, prefixRange, scratch, startCluster } from "./servers.js";

export const ROLLOUT = "/registry/deploy.example/rollouts/payments/ledger";

async function addUsers(client) {
  await client.addRole("kubernetes", [["READWRITE", "/registry/"]]);
  await client.addRole("deployer", [
    ["READWRITE", "/registry/deploy.example/"],
    ["READ", "/registry/pods/"],
  ]);
  await client.addRole("auditor", [
    ["READ", "/registry/events/"],
    ["READ", "/registry/minions/"],
  ]);
  await client.addUser("kube-apiserver", ["kubernetes"]);
  await client.addUser("rollout-controller", ["deployer"]);
  await client.addUser("event-exporter", ["auditor"]);
  await client.addUser("on-call", ["auditor", "deployer"]);
}

async function addQuotas(client) {
  const quotas = [
    { prefix: base64("/registry/events/"), max_bytes: 4 << 20, max_keys: 3200 },
    { prefix: base64("/registry/configmaps/"), max_bytes: 16 << 20 },
    { prefix: base64("/registry/secrets/"), max_bytes: 2 << 20, max_keys: 1000, dry_run: true },
  ];
  for (const quota of quotas) await client.call("rusd/policy/quota/set", { quota });
}

/** Runs the action about `rate` times a second, in slow waves, until the signal aborts. */
async function repeat(signal, rate, period, action) {
  while (!signal.aborted) {
    await action().catch((error) => signal.aborted || console.error(error.message));
    const wave = 1 + 0.4 * Math.sin(Date.now() / period) + 0.2 * Math.sin((Date.now() / period) * 2.7);
    await sleep(1000 / (rate * wave));
  }
}

async function startLoad(client, entries, signal) {
  const [server, controller, exporter] = await Promise.all(
    ["kube-apiserver", "rollout-controller", "event-exporter"].map((name) => client.as(name)),
  );
  const picker = (resource) => {
    const some = entries.filter(([key]) => key.startsWith(`/registry/${resource}/`));
    return () => some[Math.floor(Math.random() ** 4 * some.length)];
  };
  const [lease, pod, event, node] = ["leases", "pods", "events", "minions"].map(picker);
  const list = (by, prefix) => by.call("kv/range", { ...prefixRange(prefix), limit: 10 });
  const scheduler = "/registry/leases/kube-system/kube-scheduler";
  repeat(signal, 14, 21_000, () => server.put(...lease()));
  repeat(signal, 3, 13_000, () => server.put(...pod()));
  repeat(signal, 5, 17_000, () => server.put(...event()));
  repeat(signal, 1, 17_000, () => server.put(scheduler, filler("Lease", "kube-system", "kube-scheduler", 300)));
  repeat(signal, 40, 29_000, () => server.get(pod()[0]));
  repeat(signal, 12, 11_000, () => server.get(node()[0]));
  repeat(signal, 6, 19_000, () => controller.get(ROLLOUT));
  repeat(signal, 2, 23_000, () => list(exporter, "/registry/events/"));
  const body = JSON.stringify({ create_request: prefixRange("/registry/") });
  fetch(`${server.url}/v3/watch`, { method: "POST", headers: { Authorization: server.token }, body, signal })
    .then((response) => response.body.pipeTo(new WritableStream()))
    .catch((error) => signal.aborted || console.error(error.message));
}

export async function startDemo() {
  const flags = [`--backup-url=file://${join(scratch, "backup")}`, "--quota-backend-bytes=134217728"];
  const cluster = await startCluster({ names: ["control-1", "control-2", "control-3"], flags });
  const { client } = cluster;
  const entries = keySpace();
  const events = entries.filter(([key]) => key.startsWith("/registry/events/"));
  for (let i = 0; i < 12; i++) {
    const { ID } = await client.call("lease/grant", { TTL: [3660, 900, 1800, 600][i % 4] + i * 15 });
    for (const entry of events.splice(0, 40 + ((i * 97) % 300))) entry.push(ID);
  }
  await client.putAll(entries);
  for (let generation = 2; generation <= 7; generation++) {
    await client.putAll(entries.slice(0, generation * 3));
    await client.put(ROLLOUT, rollout("payments", "ledger", generation));
  }
  await addQuotas(client);
  await addUsers(client);
  await client.enableAuth();
  const load = new AbortController();
  await startLoad(client, entries, load.signal);
  return { ...cluster, entries, stop: () => (load.abort(), cluster.stop()) };
}
