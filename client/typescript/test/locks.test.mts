// The API, against one server. The conformance suite covers the protocol under faults.

import assert from "node:assert/strict";
import * as file from "node:test";
import { test } from "node:test";
import { setImmediate, setTimeout } from "node:timers/promises";
import { MessagePort } from "node:worker_threads";
import {
  DeadlockError, DistlockError, ExhaustedError, GracePeriodError, isTemporary, LostError, NotAcquiredError, RecalledError, ReleasedError, StaleError,
  UnavailableError, type Warning,
} from "@distlock/client";
import { aborted, connect, event, serve } from "./helpers.mjs";

const server = await serve(file);
const alice = connect(file, server.url, { owner: "alice" });
const bob = connect(file, server.url, { owner: "bob" });

test("a refusal names the lock and its holder", async () => {
  await using lock = await alice.acquire("held");
  for (const [wait, reason] of [[0, "LOCK_HELD"], ["1ms", "WAIT_TIMEOUT"]]) {
    const error: unknown = await bob.acquire(["free", "held"], { wait }).catch((error: unknown) => error);
    assert.ok(error instanceof NotAcquiredError && error instanceof DistlockError);
    assert.deepEqual([error.lock, error.reason], ["held", reason]);
    assert.match(error.message, new RegExp(`^lock "held" .* held by alice with token ${lock.token}$`));
  }
});

test("isTemporary accepts the errors after which a later attempt may succeed", async () => {
  await using lock = await alice.acquire("busy");
  const busy: unknown = await bob.acquire("busy", { wait: 0 }).catch((error: unknown) => error);
  const invalid: unknown = await bob.acquire("").catch((error: unknown) => error);
  const general = [GracePeriodError, UnavailableError, ExhaustedError, DeadlockError].map((kind) => new kind("", ""));
  for (const error of [busy, ...general, new LostError("lock", "expired"), new StaleError("busy", 1, lock.token)]) {
    assert.equal(isTemporary(error), true, String(error));
  }
  for (const error of [invalid, new LostError("lock", "replaced"), new ReleasedError("", "RELEASED"), new Error("other"), undefined]) {
    assert.equal(isTemporary(error), false, String(error));
  }
});

test("a released lock has no pass, and a second release does nothing", async () => {
  const lock = await alice.acquire("a/é b");
  assert.deepEqual(lock.passHeaders(), { "Distlock-Resource": "a%2F%C3%A9%20b", "Distlock-Token": `${lock.token}`, "Distlock-Floor": `${lock.token}` });
  assert.equal(await bob.checkToken("a/é b", lock.token), true);
  const released = lock.release();
  assert.throws(() => lock.passHeaders(), ReleasedError);
  await released;
  await lock.release();
  assert.equal(await bob.checkToken("a/é b", lock.token), false);
});

test("using returns the result, releases after an error, and reports a loss", async () => {
  assert.deepEqual(await alice.using(["u2", "u1"], {}, (_, lock) => lock.names), ["u1", "u2"]);
  await assert.rejects(alice.using("u1", { wait: 0 }, () => Promise.reject(new RangeError())), RangeError);
  await assert.rejects(alice.using("u1", { wait: 0 }, () => bob.forceRelease("u1")), { name: "LostError", lock: "u1", cause: "force-released", by: "bob" });
});

test("using reports a loss instead of the work's error, and keeps an unrelated one", async () => {
  const bug = new TypeError("bug");
  const cases: [(signal: AbortSignal) => Promise<unknown>, unknown][] = [
    [(signal) => setTimeout(3_600_000, null, { signal }), undefined],
    [(signal) => aborted(signal).then(() => Promise.reject(bug)), bug],
    [() => Promise.reject(bug), bug], // the release discovers the loss
  ];
  await Promise.all(cases.map(async ([work, suppressed], i) => {
    const error = await alice.using(`loss/${i}`, { ttl: "3s" }, (signal) => bob.forceRelease(`loss/${i}`).then(() => work(signal))).catch((error: unknown) => error);
    assert.ok(error instanceof LostError, String(error));
    assert.deepEqual([error.cause, error.suppressed], ["force-released", suppressed]);
  }));
});

for (const ending of ["lease.release", "lease disposal", "close", "handOver"] as const) {
  test(`${ending} ends a lock before it sends the request`, async (t) => {
    const client = connect(t, server.url);
    const lease = await client.lease();
    const lock = await lease.acquire(ending);
    const order: string[] = [];
    lock.signal.addEventListener("abort", () => order.push("aborted"));
    const { postMessage } = MessagePort.prototype;
    const post = t.mock.method(MessagePort.prototype, "postMessage", function (this: MessagePort, request: unknown) {
      order.push("sent");
      postMessage.call(this, request);
    });
    const ended = {
      "lease.release": () => lease.release(),
      "lease disposal": () => lease[Symbol.asyncDispose](),
      close: () => client.close(),
      handOver: () => assert.rejects(lock.handOver(2 ** 40), { name: "NotWaitingError" }),
    }[ending]();
    post.mock.restore();
    assert.deepEqual([order, lock.held], [["aborted", "sent"], false]);
    await ended;
    assert.equal((await bob.get(ending)).holderCount, 0);
  });
}

test("a grant that races with its lease's release is not returned", async () => {
  const lease = await alice.lease();
  const acquiring = assert.rejects(lease.acquire("racing"), ReleasedError);
  // The worker receives the grant while this thread is blocked.
  while (server.blockOn("lock", "release", "racing", "--ask") !== 0);
  await lease.release();
  await acquiring;
});

test("shared holders have a floor, slots and a maximum hold time", async () => {
  await using first = await alice.acquire("gpu", { limit: 3, atMost: "1h30m" });
  await using second = await bob.acquire("gpu", { limit: 3, permits: 2 });
  assert.deepEqual([first.slots(), second.slots(), first.atMost, second.atMost], [[0], [1, 2], 5_400_000, undefined]);
  assert.deepEqual(second.pass(), { token: second.token, floor: first.token });
  await assert.rejects(bob.acquire("gpu", { shared: true, wait: 0 }), { name: "InvalidError", reason: "LIMIT_DISAGREES" });
});

test("a lease ends its locks and waits", async () => {
  await using taken = await bob.acquire("lease/taken");
  const { revision } = await bob.get(taken.names[0]);
  const lease = await alice.lease();
  const lock = await lease.acquire("lease/own", { lockDelay: "1h" });
  const waiting = assert.rejects(lease.acquire("lease/taken"), ReleasedError);
  await event(bob, "lease/taken", "queued", revision);
  await lease.release();
  await waiting;
  assert.deepEqual([lock.held, lease.signal.aborted], [false, true]);
  await bob.using("lease/own", { wait: 0 }, () => undefined);
});

test("parked waits do not hold up other calls, and cancellation rejects with the signal's reason", async () => {
  await using lock = await alice.acquire("busy");
  const { revision } = await alice.get("busy");
  const cancels = Array.from({ length: 40 }, () => new AbortController());
  const waits = cancels.map(({ signal }) => bob.acquire("busy", { signal }).catch((error: unknown) => error));
  const events = alice.watch("busy", { fromRevision: revision + 1 });
  for (let i = 0; i < 40; i++) assert.equal((await events.next()).value?.kind, "queued");
  await bob.using("idle", {}, () => undefined);
  for (const cancel of cancels) cancel.abort("enough");
  assert.deepEqual(new Set(await Promise.all(waits)), new Set(["enough"]));
  for (let i = 0; i < 40; i++) assert.equal((await events.next()).value?.kind, "abandoned");
  await events.return();
  lock.check();
});

test("list follows pages", async () => {
  await using lease = await alice.lease();
  const names = Array.from({ length: 128 }, (_, i) => `page/${100 + i}`);
  await Promise.all([lease.acquire(names.slice(0, 64)), lease.acquire(names.slice(64))]);
  const listed = [];
  for await (const lock of bob.list("page/", { owner: "alice" })) listed.push(lock.name);
  assert.deepEqual(listed, names);
});

test("observe reports the holder and its value", async () => {
  const states = bob.observe("observed");
  assert.equal((await states.next()).value, null);
  let next = states.next();
  const lock = await alice.acquire("observed", { value: "one", metadata: { zone: "a" } });
  assert.deepEqual((await next).value?.metadata, { value: "one", zone: "a" });
  next = states.next();
  await lock.setValue("two");
  assert.deepEqual((await next).value?.metadata, { value: "two", zone: "a" });
  await lock.release();
  assert.equal((await states.next()).value, null);
  await states.return();
});

test("a leader that outlives its lock causes a warning", async (t) => {
  const warnings: string[] = [];
  const client = connect(t, server.url, { onWarning: ({ kind }) => warnings.push(kind) });
  const lingering = [9_999, 10_000];
  const counts: number[] = [];
  t.mock.timers.enable({ apis: ["setTimeout"] });
  await client.elect("stuck", {}, async (signal) => {
    const time = lingering.shift();
    t.mock.timers.tick(10_000); // while it leads, and after an earlier term
    if (time === undefined) return;
    await bob.forceRelease("stuck");
    await aborted(signal);
    t.mock.timers.tick(time);
    await setImmediate(); // warnings are delivered asynchronously
    counts.push(warnings.filter((kind) => kind === "leader-stuck").length);
  });
  assert.deepEqual(counts, [0, 1]);
});

test("a leader campaigns again after a recall or a loss, and then resigns", async (t) => {
  const reasons: unknown[] = [];
  const warnings: Warning[] = [];
  const bugs = [new TypeError("after a recall"), new TypeError("after a loss")];
  const client = connect(t, server.url, { onWarning: (warning) => warnings.push(warning) });
  const result = await client.elect("leader", { ttl: "3s" }, async (signal) => {
    const term = reasons.length;
    if (term === 3) return "done";
    await (term === 1 ? bob.forceRelease("leader") : bob.recall("leader", { within: "1m", reason: "deploy" }));
    reasons.push(await aborted(signal));
    if (term < 2) throw bugs[term];
    return setTimeout(0, "interrupted", { signal });
  });
  assert.deepEqual(warnings.filter(({ kind }) => kind === "leader-failed").map(({ error }) => error), bugs);
  assert.equal(result, "done");
  assert.ok(reasons[0] instanceof RecalledError && reasons[1] instanceof LostError);
  assert.equal(reasons[0].message, 'lock "leader" was recalled by bob (deploy)');
  assert.equal((await bob.get("leader")).holderCount, 0);
});

test("close ends watches, leaders and later calls", async (t) => {
  const client = connect(t, server.url);
  const watching = assert.rejects(client.watch("nothing").next(), { name: "ClosedError" });
  await assert.rejects(client.elect("closing", {}, (signal) => Promise.all([aborted(signal), client.close()])), { name: "ClosedError" });
  await watching;
  assert.equal((await bob.get("closing")).holderCount, 0);
});

test("an update that a release overtakes names its own lock", async (t) => {
  const client = connect(t, server.url);
  for (const name of ["overtaken/1", "overtaken/2"]) {
    const lock = await client.acquire(name);
    const updates = Array.from({ length: 100 }, (_, i) => lock.setValue(String(i)));
    await Promise.all([Promise.allSettled(updates), lock.release()]);
    await assert.rejects(updates[99], { name: "ReleasedError", lock: name, message: `lock "${name}": it has been released` });
  }
});

test("a released lock has one error, whether its signal is first read before or after the release", async (t) => {
  const client = connect(t, server.url);
  for (const readsEarly of [true, false]) {
    const lock = await client.acquire("one error");
    const early = readsEarly ? lock.signal : undefined;
    await lock.release();
    const reason: unknown = (early ?? lock.signal).reason;
    assert.throws(() => lock.check(), { name: "ReleasedError", lock: "one error" });
    assert.throws(() => lock.check(), (error) => error === reason);
  }
});

test("check reports where a released lock is used, and a release leaves other stacks alone", async (t) => {
  const limit = Error.stackTraceLimit;
  const lock = await connect(t, server.url).acquire("used late");
  await lock.release();
  const useLate = (): void => lock.check();
  assert.throws(useLate, { name: "ReleasedError", stack: /^ReleasedError: lock "used late" has been released\n.*useLate/s });
  assert.equal(Error.stackTraceLimit, limit);
});
