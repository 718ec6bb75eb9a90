// What the client may not assume about the program that it runs in.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import * as file from "node:test";
import { test } from "node:test";
import { packageDir, run, serve, tempDir } from "./helpers.mjs";

const server = await serve(file);

/** Runs a script in which `connect()` returns a new client, and returns its output. */
async function output(script: string, { setup = "", flags = [] as string[], env = {} } = {}): Promise<string> {
  const source = `${setup}; const { Distlock } = require("@distlock/client"); const connect = () => new Distlock("${server.url}"); (async () => { ${script} })()`;
  return (await run(process.execPath, [...flags, "-e", source], { cwd: packageDir, env: { ...process.env, ...env } })).stdout;
}

/** Prints true if a lock's remaining time is plausible for its TTL of an hour. */
const useLock = `await connect().using("host", { ttl: "1h" }, (_, lock) => console.log(lock.remaining > 2_700_000 && lock.remaining <= 3_000_000));`;

test("the worker does not run the preloads in NODE_OPTIONS", async () => {
  const preload = join(tempDir(), "preload.cjs");
  writeFileSync(preload, `require("node:fs").writeSync(1, "preloaded\\n")`);
  assert.equal(await output(useLock, { env: { NODE_OPTIONS: `--require ${preload}` } }), "preloaded\ntrue\n");
});

test("fake timers affect neither locks nor replies", async () => {
  const setup = `
    globalThis.setTimeout = globalThis.setInterval = globalThis.queueMicrotask = () => {};
    globalThis.performance = { now: () => 0 };
    process.hrtime.bigint = () => 0n;
    Date.now = () => 0`;
  // Reading the lock while a reply is waiting moves that reply out of the port.
  const script = `${useLock}
    const client = connect(), first = await client.acquire("first"), second = await client.acquire("second");
    const reply = client.forceRelease("first");
    require("node:child_process").execFileSync("${process.env.DISTLOCK_BINARY || "distlock"}", ["lock", "acquire", "first", "--ttl", "1s", "--wait", "1h", "--endpoints", "${server.grpc}"]);
    console.log(second.held, await reply);`;
  assert.equal(await output(script, { setup }), "true\ntrue undefined\n");
});

test("the threads' clocks may have different origins, as on Bun and Deno", async () => {
  for (const shift of [3_600_000, -3_600_000]) {
    const setup = `const real = performance.now.bind(performance); performance.now = () => real() + ${shift}`;
    assert.equal(await output(useLock, { setup }), "true\n", `shifted by ${shift} ms`);
  }
});

test("a dropped client keeps its thread only while it holds a lock", async () => {
  const script = `
    const { once } = require("node:events");
    const exits = [];
    process.on("worker", (worker) => exits.push(once(worker, "exit")));
    const collector = setInterval(gc, 20);
    const lock = await connect().acquire("dropped", { ttl: "2s" });
    await connect().get("dropped");
    await exits[1];
    console.log(await connect().acquire("dropped", { wait: "2500ms" }).catch((error) => error.reason), lock.held);
    await lock.release();
    await Promise.all(exits);
    clearInterval(collector);`;
  assert.equal(await output(script, { flags: ["--expose-gc"] }), "WAIT_TIMEOUT true\n");
});

test("a closed client is garbage collected", async () => {
  const script = `
    async function useAndClose() {
      const client = connect();
      await client.using("collected", {}, () => undefined);
      await client.close();
      return new WeakRef(client);
    }
    const client = await useAndClose();
    for (let turn = 0; turn < 10; turn++) await new Promise(setImmediate).then(() => gc());
    console.log(client.deref());`;
  assert.equal(await output(script, { flags: ["--expose-gc"] }), "undefined\n");
});
