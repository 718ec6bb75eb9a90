// What the worker thread promises: blocked event loops, crashes, suspend and process exit.

import assert from "node:assert/strict";
import { once } from "node:events";
import os from "node:os";
import * as file from "node:test";
import { test } from "node:test";
import type { Worker } from "node:worker_threads";
import { type Distlock, type Lock, LostError, type Warning } from "@distlock/client";
import { SLOT_BYTES, SLOTS } from "../src/mailbox.js";
import { aborted, connect, packageDir, proxy, run, serve } from "./helpers.mjs";

const server = await serve(file);

/** Requests twice as many locks as the mailbox has slots. */
function acquireMany(client: Distlock, prefix: string): Promise<Lock>[] {
  return Array.from({ length: 2 * SLOTS }, (_, i) => client.acquire(`${prefix}/${i}`, { ttl: "1h" }));
}

test("after three blocked TTLs, a live lock is held and a lost one is not", async (t) => {
  const direct = connect(t, server.url);
  const cutOff = connect(t, (await proxy(t, server)).url);
  const checks: ((lock: Lock) => void)[] = [
    (lock) => assert.equal(lock.signal.aborted, true),
    (lock) => assert.equal((lock.signal.reason as LostError).cause, "unreachable"),
    (lock) => assert.throws(() => lock.signal.throwIfAborted(), LostError),
    (lock) => assert.equal(lock.held, false),
    (lock) => assert.throws(() => lock.check(), LostError),
    (lock) => assert.throws(() => lock.passHeaders(), LostError),
  ];
  const lost = await Promise.all(checks.map((_, i) => cutOff.acquire(`lost/${i}`, { ttl: "2s" })));
  const [live, broken, recalled] = await Promise.all(["live", "broken", "recalled"].map((name) => direct.acquire(name, { ttl: "2s" })));

  // The event loop does not run from here on.
  assert.equal(server.blockOn("lock", "release", "broken", "--force", "--by", "ann"), 0);
  assert.equal(server.blockOn("lock", "release", "recalled", "--ask", "--by", "bob"), 0);
  assert.equal(server.blockOn("lock", "acquire", ...lost.map((lock) => lock.names[0]), "--wait", "1h"), 0);
  for (const [i, check] of checks.entries()) check(lost[i]);
  assert.notEqual(server.blockOn("lock", "acquire", "live", "--wait", "6s"), 0);
  assert.deepEqual([live.held, live.signal.aborted, live.passHeaders()["Distlock-Token"]], [true, false, `${live.token}`]);
  assert.throws(() => broken.check(), { cause: "force-released", by: "ann" });
  assert.deepEqual([recalled.recalled.aborted, recalled.recall?.by], [true, "bob"]);
});

test("an unawaited release goes out while the event loop is blocked", async (t) => {
  const lock = await connect(t, server.url).acquire("unawaited", { ttl: "1h" });
  const released = lock.release();
  assert.equal(server.blockOn("lock", "acquire", "unawaited", "--wait", "1m"), 0);
  await released;
});

test("a burst of unawaited releases goes out while the event loop is blocked", async (t) => {
  const locks = await Promise.all(acquireMany(connect(t, server.url), "burst"));
  const releases = locks.map((lock) => lock.release());
  const names = [0, SLOTS - 1, SLOTS, 2 * SLOTS - 1].map((i) => `burst/${i}`);
  assert.equal(server.blockOn("lock", "acquire", ...names, "--wait", "1m"), 0);
  await Promise.all(releases);
});

test("a small request does not overtake a large one", async (t) => {
  const client = connect(t, server.url);
  const large = "😀".repeat(SLOT_BYTES / 2);
  const lock = await client.acquire("large", { value: large });
  assert.equal((await client.get("large")).holders[0].metadata.value, large);
  await Promise.all([lock.setValue(`${large}!`), lock.setValue("small")]);
  assert.equal((await client.get("large")).holders[0].metadata.value, "small");
});

test("close leaves nothing of the requests that precede it", async (t) => {
  for (const isStarted of [false, true]) {
    const client = connect(t, server.url);
    if (isStarted) await client.acquire("closed/first", { ttl: "1h" });
    const refused = acquireMany(client, "closed").map((request) => assert.rejects(request, { name: "ClosedError" }));
    await client.close();
    await Promise.all(refused);
    for await (const lock of connect(t, server.url).list("closed/")) assert.equal(lock.holderCount, 0, lock.name);
  }
});

test("requests that a dead worker has not read fail, and its replacement does not run them", async (t) => {
  const client = connect(t, server.url);
  const started = once(process, "worker") as Promise<[Worker]>;
  await client.get("unread");
  void (await started)[0].terminate();
  await Promise.all(acquireMany(client, "unread").map((request) => assert.rejects(request, { reason: "WORKER_FAILED" })));
  assert.equal((await client.get("unread/0")).holderCount, 0);
});

test("the caller's thread enforces the deadline without the worker", async (t) => {
  const started = once(process, "worker") as Promise<[Worker]>;
  const lock = await connect(t, server.url).acquire("alone", { ttl: "1s" });
  void (await started)[0].terminate();
  assert.equal(server.blockOn("lock", "acquire", "alone", "--wait", "1h"), 0);
  assert.throws(() => lock.check(), { name: "LostError", cause: "unreachable" });
});

test("a dead worker loses its locks with a warning, and is replaced", async (t) => {
  const warnings: Warning[] = [];
  const client = connect(t, server.url, { onWarning: (warning) => warnings.push(warning) });
  const started = once(process, "worker") as Promise<[Worker]>;
  const lock = await client.acquire("crash", { ttl: "1h" });
  const waiting = assert.rejects(client.acquire("crash"), { name: "UnavailableError", reason: "WORKER_FAILED" });
  await (await started)[0].terminate();
  assert.match(String(await aborted(lock.signal)), /^LostError: lock "crash" lost: .*the renewal thread died/);
  await waiting;
  assert.deepEqual(warnings.map(({ kind }) => kind), ["worker-failed"]);
  await client.using("after the crash", {}, () => undefined);
});

test("a suspend counts against the TTL in both threads, but a wall-clock jump does not", async (t) => {
  const client = connect(t, server.url);
  const lock = await client.acquire("suspend", { ttl: "10m" });
  const [wall, uptime] = [Date.now, os.uptime];
  const date = t.mock.method(Date, "now", () => wall() + 3_600_000);
  assert.equal(lock.held, true);
  date.mock.mockImplementation(() => wall() + 7_200_000);
  t.mock.method(os, "uptime", () => uptime() + 3600);
  assert.equal(lock.held, false);
  // Only this thread saw the suspend, but the worker computes the next deadline.
  await client.using("after the suspend", { ttl: "10m" }, (_, next) => assert.ok(next.remaining > 0 && next.remaining <= 500_000));
});

test("a held lock does not keep the process alive, and any exit releases it", async (t) => {
  const client = connect(t, server.url);
  for (const [ending, code] of [["", 0], ["process.exit(3)", 3], ["throw new Error()", 1]] as const) {
    const script = `import { Distlock } from "@distlock/client"; console.log((await new Distlock("${server.url}").acquire("exit", { ttl: "1h" })).held); ${ending}`;
    const result = await run(process.execPath, ["--input-type=module", "-e", script], { cwd: packageDir }).catch((error) => error);
    assert.deepEqual([result.stdout, result.code ?? 0, (await client.get("exit")).holderCount], ["true\n", code, 0], ending);
  }
});
