// Values and a key space like those that kube-apiserver stores.

import { createHash } from "node:crypto";

function varint(n) {
  const bytes = [];
  for (; n > 127; n = Math.floor(n / 128)) bytes.push((n % 128) | 128);
  return Buffer.from([...bytes, n]);
}

/** Encodes `[number, value]` fields. A value is an integer, a string, a buffer, or the fields of a nested message. */
function message(fields) {
  const encoded = fields.map(([number, value]) => {
    if (typeof value === "number") return [varint(number * 8), varint(value)];
    const bytes = Array.isArray(value) ? message(value) : Buffer.from(value);
    return [varint(number * 8 + 2), varint(bytes.length), bytes];
  });
  return Buffer.concat(encoded.flat());
}

const fields = (object) => Object.entries(object).map(([number, value]) => [Number(number), value]);
const map = (number, object) => Object.entries(object).map(([key, value]) => [number, fields({ 1: key, 2: value })]);
const digest = (text, length) => createHash("sha256").update(text).digest("hex").slice(0, length);
const uid = (name) => digest(name, 32).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");

/** An object in Kubernetes' protobuf envelope. `body` has the fields after the metadata. */
export function protobufObject({ apiVersion = "v1", kind, namespace = "", name, labels = {}, body = [] }) {
  const metadata = [...fields({ 1: name, 3: namespace, 5: uid(name), 8: [[1, 1_764_000_000]] }), ...map(11, labels)];
  const envelope = fields({ 1: fields({ 1: apiVersion, 2: kind }), 2: [[1, metadata], ...body] });
  return Buffer.concat([Buffer.from("k8s\0"), message(envelope)]);
}

export const secret = (namespace, name, data) =>
  protobufObject({ kind: "Secret", namespace, name, body: [...map(2, data), [3, "Opaque"]] });

export function pod(namespace, app, name, phase = "Running") {
  const settings = Array.from({ length: 24 }, (_, i) => [7, fields({ 1: `SETTING_${i}`, 2: digest(app + i, 40) })]);
  const container = [...fields({ 1: app, 2: `images.example/${app}:1.42.0` }), ...settings];
  const body = fields({ 2: fields({ 2: container, 3: "Always", 10: `node-${digest(name, 1)}` }), 3: [[1, phase]] });
  const labels = { "app.kubernetes.io/name": app, "pod-template-hash": digest(app, 9), tier: "backend" };
  return protobufObject({ kind: "Pod", namespace, name, labels, body });
}

/** A custom resource, which Kubernetes stores as JSON. */
export const rollout = (namespace, name, generation) =>
  JSON.stringify({
    apiVersion: "deploy.example/v1",
    kind: "Rollout",
    metadata: { name, namespace, uid: uid(name), generation, labels: { team: namespace, tier: "backend" } },
    spec: {
      replicas: 8 + generation * 2,
      image: `images.example/${name}:1.${35 + generation}.0`,
      resources: { cpu: "500m", memory: "512Mi" },
      strategy: { canary: { maxSurge: "25%", ...(generation > 5 && { analysis: "error-rate" }), weight: 20 } },
      paused: false,
    },
    status: { phase: generation % 2 ? "Progressing" : "Healthy", readyReplicas: 8 + generation },
  });

const APPS = {
  checkout: ["cart", "orders", "pricing"],
  "kube-system": ["coredns", "kube-proxy"],
  monitoring: ["alertmanager", "node-exporter"],
  payments: ["fraud-check", "gateway", "ledger"],
  search: ["indexer", "query"],
};

/** An object of about this size whose content does not matter. */
export const filler = (kind, namespace, name, bytes) =>
  protobufObject({ kind, namespace, name, body: [[2, [[1, digest(name, 64).repeat(Math.ceil(bytes / 64))]]]] });

/** About 6,000 `[key, value]` entries. */
export function keySpace() {
  const entries = [];
  const add = (resource, namespace, name, value) =>
    entries.push([["/registry", resource, namespace, name].filter(Boolean).join("/"), value]);
  const fill = (resource, kind, namespace, name, bytes) =>
    add(resource, namespace, name, filler(kind, namespace, name, bytes));
  for (const [namespace, apps] of Object.entries(APPS)) {
    fill("namespaces", "Namespace", "", namespace, 200);
    for (const app of apps) {
      const named = (count) =>
        Array.from({ length: count }, (_, i) => `${app}-${digest(app, 9)}-${digest(app + i, 5)}`);
      for (const name of named(40 + app.length * 13)) add("pods", namespace, name, pod(namespace, app, name));
      for (const name of named(230)) fill("events", "Event", namespace, `${name}.${digest(name, 8)}`, 450);
      for (const name of named(21)) fill("replicasets", "ReplicaSet", namespace, name, 3000);
      for (const name of named(11)) fill("configmaps", "ConfigMap", namespace, name, 9000);
      for (const name of named(14)) fill("endpointslices", "EndpointSlice", namespace, name, 1800);
      for (const name of named(17))
        add("secrets", namespace, name, secret(namespace, name, { key: digest(name, 64).repeat(40) }));
      fill("deployments", "Deployment", namespace, app, 14_000);
      fill("services/specs", "Service", namespace, app, 6000);
      add("deploy.example/rollouts", namespace, app, rollout(namespace, app, 1));
    }
  }
  for (let i = 1; i <= 120; i++) {
    fill("minions", "Node", "", `node-${i}`, 5000);
    fill("leases", "Lease", "kube-node-lease", `node-${i}`, 300);
    fill("clusterroles", "ClusterRole", "", `role-${i}`, 900);
  }
  return entries;
}
