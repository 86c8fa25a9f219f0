// The modules that need no browser, on seeded random input.

import assert from "node:assert/strict";
import { test } from "node:test";
import { childOf, listChildren } from "../../crates/console/assets/client/listing.js";
import { Position } from "../../crates/console/assets/client/watch.js";
import * as bytes from "../../crates/console/assets/lib/bytes.js";
import { EventLog, EVENTS_MAX, KEY_BYTES_MAX, SEARCHED_BYTES } from "../../crates/console/assets/lib/events.js";
import { href, parse } from "../../crates/console/assets/lib/route.js";
import { covers, fromRequest, keySpan, prefixSpan, union } from "../../crates/console/assets/lib/spans.js";
import { squarify } from "../../crates/console/assets/lib/squarify.js";

function generator(seed) {
  const below = (n) => (seed = (seed * 48271) % 2147483647) % n;
  const word = (pieces, max) => Array.from({ length: below(max + 1) }, () => pieces[below(pieces.length)]).join("");
  return { below, word };
}

/** A Range over sorted keys, which refuses what is outside the readable spans. */
function fakeSource(keys, readable) {
  const source = { readable, calls: 0 };
  source.range = async (request) => {
    const span = fromRequest(request);
    assert.ok(covers(readable, span), "the request is outside the grants");
    source.calls++;
    const found = keys.filter((key) => span.start <= key && key < span.end);
    const kvs = found.slice(0, request.limit ?? 0).map((key) => ({ key: btoa(key) }));
    return { kvs, more: found.length > kvs.length, count: String(found.length) };
  };
  return source;
}

async function listAll(source, prefix) {
  const all = [];
  for (let from = ""; from !== null;) {
    const { children, next, counted } = await listChildren(source, prefix, from);
    await counted;
    all.push(...children);
    from = next;
  }
  return all;
}

test("any key survives its display, its URL and hex", () => {
  const { word } = generator(1);
  const texts = [
    "a",
    "\\",
    "\\x41",
    "\\u{41}",
    "é",
    "\u202e",
    "\ufeff",
    "😀",
    "\n",
    "\0",
    "%41",
    "&",
    "?",
    "=",
    "#",
    " ",
    "\u00a0",
  ];
  const pieces = [...texts.map(bytes.fromText), "\xff", "\xc3", "\x80", "\xed\xa0\x80", "\xf4\x90"];
  for (let i = 0; i < 3000; i++) {
    const key = word(pieces, 8);
    assert.equal(bytes.parseKey(bytes.showKey(key)), key);
    assert.equal(bytes.parseKey(bytes.shortKey(key)), key);
    assert.doesNotMatch(bytes.shortKey(key), /^\s|\s$|\u00a0/);
    assert.doesNotMatch(bytes.showKey(key), /[\p{Cc}\p{Cf}\ufffd]/u);
    assert.equal(parse(new URL(href("keys", { key }), "http://localhost").hash).params.key, key);
    assert.equal(bytes.fromHex(bytes.toHex(key)), key);
  }
});

test("the tree lists exactly the readable keys, and asks for no others", async () => {
  for (let seed = 1; seed <= 150; seed++) {
    const { below, word } = generator(seed * 7919);
    const name = (max) => word(["/", "/", "a", "b", "0", "\0", "\xff"], max);
    const keys = [...new Set(Array.from({ length: 1500 }, () => name(7)))].filter(Boolean).sort();
    const grant = () => [prefixSpan(name(3)), keySpan(`a${name(2)}`), { start: `/${name(2)}`, end: name(3) }][below(3)];
    const readable = union(Array.from({ length: 1 + below(6) }, grant));
    const prefix = name(2);
    const expected = [];
    for (const key of keys.filter((key) => key.startsWith(prefix) && covers(readable, keySpan(key)))) {
      const child = childOf(prefix, key);
      if (expected.at(-1)?.path === child.path) expected.at(-1).count++;
      else expected.push(child);
    }
    assert.deepEqual(await listAll(fakeSource(keys, readable), prefix), expected, `seed ${seed}`);
  }
});

test("a folder costs two requests, however many keys it has", async () => {
  const keys = ["a", "b", "c"].flatMap((folder) => Array.from({ length: 20_000 }, (_, i) => `${folder}/${i}`)).sort();
  const source = fakeSource(keys, [prefixSpan("")]);
  assert.deepEqual(
    (await listAll(source, "")).map(({ count }) => count),
    [20_000, 20_000, 20_000],
  );
  assert.ok(source.calls <= 7, `${source.calls} requests`);
});

test("the tiles of a treemap have their share of the area, and do not overlap", () => {
  const { below } = generator(5);
  for (let round = 0; round < 100; round++) {
    const weights = Array.from({ length: 1 + below(30) }, () => 1 + below(1000)).sort((a, b) => b - a);
    const total = weights.reduce((sum, weight) => sum + weight);
    const boxes = squarify(weights, 2, 1);
    const shared = (a, b, at, size) => Math.min(a[at] + a[size], b[at] + b[size]) - Math.max(a[at], b[at]) > 1e-9;
    boxes.forEach((box, i) => {
      assert.ok(Math.abs(box.width * box.height - (2 * weights[i]) / total) < 1e-9);
      assert.ok(box.x + box.width < 2 + 1e-9 && box.y + box.height < 1 + 1e-9);
      assert.ok(
        !boxes.slice(0, i).some((other) => shared(box, other, "x", "width") && shared(box, other, "y", "height")),
      );
    });
  }
});

test("the log of events is bounded in entries and in bytes", () => {
  const log = new EventLog();
  const event = (key, value) => ({ kv: { key: btoa(key), value: btoa(value), mod_revision: "2" } });
  for (let i = 0; i < 3 * EVENTS_MAX; i++) log.add([event(`key ${i}`, "v".repeat(2000))], 0);
  assert.deepEqual([log.entries.length, log.received], [EVENTS_MAX, 3 * EVENTS_MAX]);
  assert.equal(log.entries.at(-1).key, `key ${3 * EVENTS_MAX - 1}`);
  assert.ok(log.entries.every(({ preview }) => preview.length < 200));
  log.add([event("large", "v".repeat(3 * SEARCHED_BYTES))], 0);
  assert.equal(log.entries.at(-1).head.length, SEARCHED_BYTES);
  for (let i = 0; i < 10; i++) log.add([event("k".repeat(KEY_BYTES_MAX / 4), "")], 0);
  assert.equal(log.entries.length, 4);
});

test("a watch that is cut anywhere passes each event on once", () => {
  const { below } = generator(3);
  const all = Array.from({ length: 600 }, (_, i) => ({ kv: { key: String(i), mod_revision: String(1 + (i >> 4)) } }));
  const position = new Position();
  const passed = [];
  while (position.revision <= BigInt(all.at(-1).kv.mod_revision)) {
    position.restart();
    const stream = all.filter(({ kv }) => BigInt(kv.mod_revision) >= position.revision);
    for (let messages = below(6); messages > 0; messages--) {
      const events = stream.splice(0, 1 + below(20));
      const fragment = stream[0]?.kv.mod_revision === events.at(-1)?.kv.mod_revision;
      passed.push(...position.advance({ events, fragment }));
    }
  }
  assert.deepEqual(passed, all);
});
