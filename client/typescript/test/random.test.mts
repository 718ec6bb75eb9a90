// Clones of a process share its generators and may share its clocks, so unique values must come from the kernel.

import assert from "node:assert/strict";
import crypto from "node:crypto";
import fs from "node:fs";
import { test, type TestContext } from "node:test";
import { randomRequestId, withSharedRead } from "../src/random.js";

const skip = process.platform !== "linux";

/** Makes everything but the kernel repeat itself. */
function freezeProcess(t: TestContext): void {
  t.mock.method(crypto, "randomBytes", (count: number) => Buffer.alloc(count, 7));
  t.mock.method(crypto, "randomFillSync", (array: Uint8Array) => array);
  t.mock.method(process.hrtime, "bigint", () => 1n);
  t.mock.method(Date, "now", () => 1);
}

test("each request ID is read from the kernel, and no descriptor stays open", { skip }, (t) => {
  randomRequestId();
  freezeProcess(t);
  const [open, close] = [t.mock.method(fs, "openSync"), t.mock.method(fs, "closeSync")];
  assert.notEqual(randomRequestId(), randomRequestId());
  assert.deepEqual(open.mock.calls.map((call) => call.arguments[0]), ["/dev/urandom", "/dev/urandom"]);
  assert.deepEqual(close.mock.calls.map((call) => call.arguments[0]), open.mock.calls.map((call) => call.result));
});

test("a batch shares its reads, and uses no bytes twice", { skip }, (t) => {
  freezeProcess(t);
  const [read, close] = [t.mock.method(fs, "readSync"), t.mock.method(fs, "closeSync")];
  withSharedRead(() => undefined);
  assert.equal(read.mock.callCount(), 0);
  withSharedRead(() => assert.equal(new Set(Array.from({ length: 65 }, randomRequestId)).size, 65));
  assert.deepEqual([read.mock.callCount(), close.mock.callCount()], [3, 3]);
});

test("no later call gets the bytes that a batch has left, even if it failed", { skip }, (t) => {
  const read = t.mock.method(fs, "readSync");
  const failingBatch = (): void => {
    randomRequestId();
    throw new RangeError("the batch failed");
  };
  const calls = [() => withSharedRead(randomRequestId), () => assert.throws(() => withSharedRead(failingBatch), RangeError), randomRequestId];
  for (const first of calls) {
    for (const second of calls) {
      first();
      read.mock.resetCalls();
      second();
      assert.equal(read.mock.callCount(), 1);
    }
  }
});

test("request IDs differ without the device", (t) => {
  t.mock.method(fs, "openSync", () => assert.fail("no permission"));
  assert.notEqual(randomRequestId(), randomRequestId());
  withSharedRead(() => assert.notEqual(randomRequestId(), randomRequestId()));
});

test("Deno is not made to prompt for the device", (t) => {
  Object.assign(globalThis, { Deno: { permissions: { querySync: () => ({ state: "prompt" }) } } });
  t.after(() => Reflect.deleteProperty(globalThis, "Deno"));
  const open = t.mock.method(fs, "openSync");
  assert.notEqual(randomRequestId(), randomRequestId());
  assert.equal(open.mock.callCount(), 0);
});
