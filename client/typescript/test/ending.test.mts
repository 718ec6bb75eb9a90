// How a hold ends if its deadline passes between the two threads' views of it. The conformance suite covers the other cases.

import assert from "node:assert/strict";
import os from "node:os";
import * as file from "node:test";
import { test } from "node:test";
import { LostError } from "@distlock/client";
import { connect, event, packageDir, proxy, run, serve } from "./helpers.mjs";

const server = await serve(file);
const other = connect(file, server.url);
const { revision } = await other.get("any");
const lockDelay = "1h";
const probe = await other.acquire("probe", { ttl: "1h" });

/** Advances this thread's system clocks by a minute. */
function jump(): void {
  const [wall, uptime] = [Date.now, os.uptime];
  Date.now = () => wall() + 60_000;
  os.uptime = () => uptime() + 60;
}

/** Advances the lease clock of all threads by a minute, but no timers. */
function suspend(): void {
  jump();
  probe.check(); // reads the clock, which shares the jump with the workers
}

/** Returns the cause with which the server has ended a lock's first hold. */
async function causeOf(name: string): Promise<string> {
  return (await event(other, name, "ended", revision)).cause;
}

test("a release that was called in time is clean, although the worker has given the hold up by then", async (t) => {
  const lease = await connect(t, server.url).lease({ ttl: "1m" });
  const lost = await lease.acquire("in time/lost", { lockDelay });
  const result = await lease.using("in time/job", { lockDelay }, (signal) => {
    // The listener runs after the release has checked the deadline, and before it notifies the worker.
    signal.addEventListener("abort", () => {
      suspend();
      void assert.rejects(lost.release(), LostError);
    });
    return "done";
  });
  assert.equal(result, "done");
  assert.deepEqual((await event(other, "in time/job", "ended", revision)).outcome, { succeeded: true, detail: "" });
  await assert.rejects(lease.release(), LostError);
  assert.deepEqual([await causeOf("in time/job"), await causeOf("in time/lost")], ["released", "revoked"]);
});

test("a job reports a loss that only the calling thread has noticed", async (t) => {
  await assert.rejects(connect(t, server.url).using("unnoticed job", { ttl: "1m" }, suspend), LostError);
  assert.deepEqual((await event(other, "unnoticed job", "ended", revision)).outcome, { succeeded: false, detail: "lost: unreachable" });
});

test("a lease's release does not record a lost job that is still running as released", async (t) => {
  const lease = await connect(t, server.url).lease({ ttl: "1h" });
  const job = lease.using("running job", { atMost: "1m" }, async () => {
    suspend();
    await lease.release();
  });
  await assert.rejects(job, { cause: "overdue" });
  assert.equal(await causeOf("running job"), "revoked");
});

test("a lease's release that was called in time succeeds, although the worker has given the lease up by then", async (t) => {
  const lease = await connect(t, server.url).lease({ ttl: "1m" });
  const lock = await lease.acquire("lease in time", { lockDelay });
  lock.signal.addEventListener("abort", () => suspend());
  await lease.release();
});

test("a late release fails if the server does not know why the hold ended", async (t) => {
  const [route, empty] = [await proxy(t, server), await serve(t)];
  const lock = await connect(t, route.url, { unary: true }).acquire("forgotten", { ttl: "1m" });
  route.redirect(empty);
  lock.signal.addEventListener("abort", suspend);
  await assert.rejects(lock.release(), LostError);
});

test("a lost hold without a lock-delay is released at once", async (t) => {
  const lock = await connect(t, server.url).acquire("no delay", { ttl: "1m" });
  suspend();
  await assert.rejects(lock.release(), LostError);
  assert.equal(await causeOf("no delay"), "released");
});

for (const closing of ["lease", "client"] as const) {
  test(`closing the ${closing} revokes a lost hold only after the healthy holds and pending releases`, async (t) => {
    const client = connect(t, server.url, { unary: true });
    const lease = await client.lease({ ttl: "1h" });
    const names = Array.from({ length: 40 }, (_, i) => `${closing}/${i}`); // more than there are connections
    const healthy = await Promise.all(names.map((name) => lease.acquire(name, { lockDelay })));
    const lost = await lease.acquire(`${closing}/lost`, { atMost: "1m", lockDelay });
    const endScope = lost[Symbol.asyncDispose]; // opens a scope, as `await using` does
    suspend();
    const pending = healthy.slice(20).map((lock) => lock.release());
    await Promise.all([...pending, closing === "lease" ? lease.release() : client.close()]);
    await assert.rejects(endScope(), LostError);
    assert.equal(await causeOf(`${closing}/lost`), "revoked");
    for (const name of names) assert.equal(await causeOf(name), "released", name);
  });
}

test("a listener's release does not overtake the revocation of its lease", async (t) => {
  const lease = await connect(t, server.url).lease({ ttl: "1h" });
  const job = lease.using("listener", { lockDelay }, (signal, lock) => {
    signal.addEventListener("abort", () => void assert.rejects(lock.release(), LostError));
    return lease.release();
  });
  await assert.rejects(job, LostError);
  assert.equal(await causeOf("listener"), "revoked");
});

test("close revokes a lease that the worker has already given up", async (t) => {
  const client = connect(t, server.url);
  const lease = await client.lease({ ttl: "1m" });
  const lock = await lease.acquire("given up", { lockDelay });
  suspend();
  await assert.rejects(lock.release(), LostError);
  await client.close();
  assert.equal((await other.get("given up")).holderCount, 0);
  assert.equal(await causeOf("given up"), "revoked");
});

test("a hold that close has kept is lost if its deadline passes before the work ends", async (t) => {
  const client = connect(t, server.url);
  const work = (): void => {
    void client.close();
    suspend();
  };
  await assert.rejects(client.using("kept", { ttl: "1m", lockDelay }, work), { name: "ClosedError" });
  assert.equal((await other.get("kept")).holderCount, 1);
});

test("an exit during work leaves a lost hold to its lock-delay", async () => {
  const program = `
    const client = new (require("@distlock/client").Distlock)(process.argv[1]);
    const [os, options] = [require("node:os"), { atMost: "1m", lockDelay: "1h" }];
    client.using("exit/implicit", { ...options, ttl: "1h" }, async () => {
      await (await client.lease({ ttl: "1h" })).using("exit/explicit", options, () => {
        (${jump.toString()})();
        process.exit(1);
      });
    });`;
  await assert.rejects(run(process.execPath, ["-e", program, server.url], { cwd: packageDir }), { code: 1, stderr: "" });
  assert.equal((await other.get("exit/implicit")).holderCount, 1);
  assert.equal(await causeOf("exit/explicit"), "revoked");
});
