// Messages keep their order and their contents, whether shared memory or the port carries them.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { MessageChannel, Worker } from "node:worker_threads";
import { buildSync } from "esbuild";
import { type Deadline, DeadlineAllocator } from "../src/deadline.js";
import { Mailbox, SLOT_BYTES, SLOTS } from "../src/mailbox.js";
import type { Handle } from "../src/messages.js";
import { receiveRequests, RequestSender } from "../src/requests.js";
import { packageDir } from "./helpers.mjs";

type Item = string | object;

/** Returns a function that sends items in one turn of the event loop, checks their arrival, and returns how often it used the port. */
function open(t: TestContext): (items: Item[]) => Promise<number> {
  const { port1, port2 } = new MessageChannel();
  t.after(() => port1.close());
  const sender = new Mailbox<object>(port1);
  const post = t.mock.method(port1, "postMessage");
  let receive: (items: Item[]) => void;
  new Mailbox<object>(port2, sender.memory).listen((items) => receive(items));
  return async (items) => {
    post.mock.resetCalls();
    const received: Item[] = [];
    await new Promise<void>((resolve) => {
      receive = (batch) => received.push(...batch) >= items.length && resolve();
      for (const item of items) sender.send(item);
    });
    assert.deepEqual(received, items);
    return post.mock.callCount();
  };
}

function numbered(count: number): string[] {
  return Array.from({ length: count }, (_, i) => `message ${i}`);
}

test("a burst needs one wakeup, also when the slots and the count wrap around", async (t) => {
  const transfer = open(t);
  for (const count of [1, SLOTS, SLOTS - 1, 3, SLOTS]) assert.equal(await transfer(numbered(count)), 1, `posts for ${count} messages`);
});

test("the port carries what overflows the slots, until they are free again", async (t) => {
  const transfer = open(t);
  assert.equal(await transfer(numbered(SLOTS + 1)), 2);
  assert.equal(await transfer(numbered(4 * SLOTS)), 1 + 3 * SLOTS);
  assert.equal(await transfer(numbered(SLOTS)), 1);
});

test("large messages, empty ones and objects keep their positions", async (t) => {
  const transfer = open(t);
  const nearLimit = [-4, -3, -1, 0].flatMap((extra) => ["", "a", "é", "😀"].map((last) => "a".repeat(SLOT_BYTES + extra) + last));
  await transfer([...nearLimit, "😀".repeat(100_000), "", { an: "object" }].flatMap((item) => [item, "small"]));
});

test("a receiver on another thread misses nothing while the sender's event loop is blocked", async (t) => {
  const total = 100_000;
  const item = (n: number): string => String(n).padEnd(n % 997 === 0 ? 5000 : n % 50);
  const contents = `
    const { port, memory, progress } = require("node:worker_threads").workerData;
    const item = ${item};
    let count = 0;
    new (require("./src/mailbox.ts").Mailbox)(port, memory).listen((items) => {
      for (const each of items) if (each !== item(count++)) Atomics.add(progress, 1, 1);
      Atomics.store(progress, 0, count);
      Atomics.notify(progress, 0);
    });
    require("node:worker_threads").parentPort.postMessage("listening");`;
  const [bundle] = buildSync({ stdin: { contents, resolveDir: packageDir }, bundle: true, platform: "node", write: false }).outputFiles;
  const { port1, port2 } = new MessageChannel();
  const sender = new Mailbox(port1);
  const progress = new Int32Array(new SharedArrayBuffer(8)); // the received messages, and the wrong ones
  const worker = new Worker(bundle.text, { eval: true, workerData: { port: port2, memory: sender.memory, progress }, transferList: [port2] });
  t.after(() => worker.terminate());
  await once(worker, "message");

  for (let sent = 0, burst = 1; sent < total; burst = (burst * 7) % 601) {
    for (let i = 0; i < burst; i++) sender.send(item(sent++));
    for (let seen = Atomics.load(progress, 0); seen < sent; seen = Atomics.load(progress, 0)) {
      assert.notEqual(Atomics.wait(progress, 0, seen, 60_000), "timed-out", `received ${seen} messages, want ${sent}`);
    }
  }
  assert.equal(progress[1], 0, "wrong messages");
});

test("each request shares its own deadline, even if requests alternate between pages", async (t) => {
  const { port1, port2 } = new MessageChannel();
  t.after(() => port1.close());
  const sender = new RequestSender(port1);
  const allocator = new DeadlineAllocator();
  const deadlines = Array.from({ length: 600 }, () => allocator.allocate());
  const sent = deadlines.map((_, i) => deadlines[(i * 77) % deadlines.length]);
  const received: Deadline[] = [];
  await new Promise<void>((resolve) => {
    receiveRequests(port2, sender.memory, (requests) => {
      for (const request of requests) received.push((request as { args: { handle: Handle } }).args.handle.deadline);
      if (received.length === sent.length) resolve();
    });
    for (const [id, deadline] of sent.entries()) sender.send({ id, operation: "grant", args: { handle: { id, deadline } } });
  });
  for (const [i, deadline] of received.entries()) {
    assert.ok(sent[i].remaining() > 0, `deadline ${i} has ended with another`);
    deadline.move(0, "recalled");
    assert.deepEqual([sent[i].remaining(), sent[i].cause], [0, "recalled"], `deadline ${i}`);
  }
});
