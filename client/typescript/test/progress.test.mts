// Progress reports, mostly in virtual time. client/conformance has the rules that all clients share.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { buildSync } from "esbuild";
import errors from "../src/errors.js";
import { ProgressReader, ProgressWriter } from "../src/progress.js";
import { merged, replaced, withReport } from "../src/worker/metadata.js";
import { Reporter } from "../src/worker/reporter.js";
import { connect, packageDir, serve } from "./helpers.mjs";
import { virtualTime } from "./virtual.mjs";

interface Reporting {
  writer: ProgressWriter;
  reporter: Reporter;
  /** The text of each attempt. */
  sent: string[];
  advance(milliseconds: number): Promise<void>;
}

/** Starts a reporter whose first attempts fail with the given errors. */
function start(t: TestContext, ...failures: Error[]): Reporting {
  const advance = virtualTime(t, 500);
  const writer = new ProgressWriter();
  const sent: string[] = [];
  const reporter = new Reporter(new ProgressReader(writer.memory), async (text) => {
    sent.push(text);
    if (failures.length > 0) throw failures.shift();
  });
  return { writer, reporter, sent, advance };
}

test("reports are five seconds apart, and stop with the calls or the hold", async (t) => {
  const { writer, reporter, sent, advance } = start(t);
  writer.write("1");
  await advance(4500);
  writer.write("2");
  assert.deepEqual(sent, []);
  await advance(500);
  writer.write("2");
  await advance(4500);
  assert.deepEqual(sent, ["2"]);
  await advance(60_000);
  assert.deepEqual(sent, ["2", "2"]);
  writer.write("3");
  reporter.stop();
  await advance(60_000);
  assert.deepEqual(sent, ["2", "2"]);
});

for (const [error, attempts] of [
  [new errors.UnavailableError("down", "UNAVAILABLE"), 2],
  [new errors.ExhaustedError("busy", "RESOURCE_EXHAUSTED"), 2],
  [new errors.UnauthenticatedError("expired", "TOKEN_EXPIRED"), 2],
  [new errors.DeniedError("denied", "PERMISSION_DENIED"), 1],
] as const) {
  test(`a report that fails with ${error.reason} is ${attempts > 1 ? "repeated" : "dropped"}`, async (t) => {
    const { writer, sent, advance } = start(t, error);
    writer.write("1");
    await advance(60_000);
    assert.deepEqual(sent, Array(attempts).fill("1"));
  });
}

test("any text counts", () => {
  const writer = new ProgressWriter();
  const reader = new ProgressReader(writer.memory);
  for (const [text, report] of [
    [`x${"é".repeat(200)}`, `x${"é".repeat(127)}`],
    [`${"x".repeat(255)}😀`, "x".repeat(255)],
    ["a\ud800b", "a\ufffdb"],
    [17, "17"],
    [undefined, ""],
    [Object.create(null), ""],
  ]) {
    writer.write(text);
    assert.deepEqual([reader.take(), reader.take()], [report, undefined]);
  }
});

test("the reader never sees a mix of two reports", async (t) => {
  const source = `
    import { parentPort } from "node:worker_threads";
    import { ProgressWriter } from "./src/progress.ts";
    const writer = new ProgressWriter();
    parentPort.postMessage(writer.memory);
    for (let i = 0; ; i = (i + 1) % 9) writer.write(String(i + 1).repeat(25 * (i + 1)));`;
  const [bundle] = buildSync({ stdin: { contents: source, resolveDir: packageDir }, bundle: true, platform: "node", write: false }).outputFiles;
  const worker = new Worker(bundle.text, { eval: true });
  t.after(() => worker.terminate());
  const [memory] = await once(worker, "message");
  const reader = new ProgressReader(memory);
  for (const end = Date.now() + 200; Date.now() < end; ) {
    const report = reader.take();
    if (report !== undefined) assert.equal(report, report[0].repeat(25 * Number(report[0])));
  }
});

test("the report is dropped when there is no room", () => {
  const value = "x".repeat(4085);
  assert.deepEqual(withReport({ value }, "1"), { value });
  assert.deepEqual(merged({ progress: "1" }, { value }), { value });
  assert.deepEqual(replaced({ progress: "1" }, { value }), { value });
  assert.deepEqual(replaced({ progress: "1" }, { progress: "own" }), { progress: "own" });
});

test("a blocked event loop still reports its latest text, and an unanswered report does not prolong setValue", async (t) => {
  const server = await serve(t);
  const client = connect(t, server.url, { timeout: "3s" });
  const lock = await client.acquire("job", { ttl: "1m" });
  for (let row = 1; row <= 100_000; row++) lock.setProgress(`row ${row}`);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6500);
  const [holder] = (await client.get("job")).holders;
  assert.deepEqual(holder.metadata, { progress: "row 100000" });

  server.signal("SIGSTOP");
  lock.setProgress("unanswered");
  await sleep(3800); // the second report has just been sent
  const began = performance.now();
  await assert.rejects(lock.setValue("v"), { name: "UnavailableError" });
  const took = performance.now() - began;
  assert.ok(took < 5000, `setValue took ${took} ms, want about one timeout`);
  server.signal("SIGCONT");

  await lock.release();
  lock.setProgress("released");
  await client.close();
  lock.setProgress("closed");
});
