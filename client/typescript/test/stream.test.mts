// The stream's life cycle, on fake sockets and in virtual time.

import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { test, type TestContext } from "node:test";
import type { Outgoing } from "../src/worker/request.js";
import { AdaptiveTimeout, Circumstances } from "../src/worker/silence.js";
import { Streamer } from "../src/worker/streamer.js";
import { nextTurn, stall, virtualTime } from "./virtual.mjs";

interface Operation {
  id: number;
  [name: string]: unknown;
}

class FakeSocket extends EventEmitter {
  readonly messages: string[] = [];
  terminated = false;

  get operations(): Operation[] {
    return this.messages.flatMap((text) => (JSON.parse(text) as { operations: Operation[] }).operations);
  }

  send(text: string): void {
    this.messages.push(text);
  }

  terminate(): void {
    this.terminated = true;
  }

  answer(...answers: object[]): void {
    this.emit("message", Buffer.from(JSON.stringify({ answers, clusterId: "a" })));
  }

  async passProbe(): Promise<void> {
    this.emit("open");
    await nextTurn();
    this.answer({ id: 1, keepAlive: {} });
  }
}

class Fixture {
  readonly sockets: FakeSocket[] = [];
  readonly events: string[] = [];
  readonly streamer: Streamer;
  readonly advance: (milliseconds: number) => Promise<void>;
  token = "first";
  tokenChecks = 0;

  constructor(t: TestContext) {
    this.advance = virtualTime(t);
    const record = (name: string) => (): void => void this.events.push(name);
    const events = {
      ready: record("ready"),
      probeStandbys: record("probeStandbys"),
      silent: record("silent"),
      ended: record("ended"),
      pushed: record("pushed"),
    };
    const dial = (): FakeSocket => this.sockets[this.sockets.push(new FakeSocket()) - 1];
    const token = (): string => {
      this.tokenChecks++;
      return this.token;
    };
    this.streamer = new Streamer({ token, dial }, new AdaptiveTimeout(new Circumstances()), events);
    this.streamer.get("");
    this.streamer.open();
  }

  static async ready(t: TestContext): Promise<Fixture> {
    const fixture = new Fixture(t);
    await fixture.socket.passProbe();
    return fixture;
  }

  get socket(): FakeSocket {
    return this.sockets.at(-1)!;
  }

  send(request: Partial<Outgoing> = {}): Promise<unknown> {
    return this.streamer.get("")!.send({ path: "locks/acquire", fields: {}, clusterId: "", lane: "wait", timeout: Infinity, ...request })!;
  }
}

const failure = (code: number, reason: string): object => ({ code, reason, message: reason });

test("a stream is used only after it has answered its probe, and calls wait for that only briefly", async (t) => {
  const { streamer, socket, advance } = new Fixture(t);
  socket.emit("open");
  await nextTurn();
  assert.deepEqual([socket.operations, streamer.get(""), streamer.isAwaited], [[{ id: 1, keepAlive: {} }], undefined, true]);
  await advance(500);
  assert.equal(streamer.isAwaited, false);
  socket.answer({ id: 1, keepAlive: {} });
  assert.ok(streamer.get(""));
});

test("a failed stream is replaced only after a success and a growing pause", async (t) => {
  const fixture = new Fixture(t);
  const { streamer, sockets, advance } = fixture;
  fixture.socket.emit("open");
  fixture.socket.answer({ id: 1, failure: failure(14, "STOPPING") });
  await advance(5000);
  streamer.open();
  assert.equal(sockets.length, 1);
  for (let i = 0; i < 100; i++) {
    streamer.recordSuccess();
    assert.equal(streamer.isAwaited, false);
    fixture.socket.emit("error");
    await advance(100);
  }
  assert.ok(sockets.length >= 5 && sockets.length <= 8, `${sockets.length} sockets in 10 s, want 5 to 8`);
});

test("a proxy's errors prompt dials at a limited rate, which do not lengthen the pause", async (t) => {
  const fixture = new Fixture(t);
  const { streamer, sockets, advance } = fixture;
  for (let i = 0; i < 200; i++) {
    streamer.redial();
    fixture.socket.emit("error");
    await advance(50);
  }
  const dials = sockets.length;
  assert.ok(dials >= 20 && dials <= 60, `${dials} sockets in 10 s, want 20 to 60`);
  streamer.recordSuccess();
  await advance(500);
  assert.equal(sockets.length, dials + 1);
});

test("a stream that has lasted is replaced by the next call", async (t) => {
  const { streamer, socket, advance, events } = await Fixture.ready(t);
  await advance(1000);
  socket.emit("close");
  streamer.open();
  assert.deepEqual([streamer.isAwaited, events], [true, ["ready", "ended"]]);
});

for (const [reason, want] of [["NOT_LEADER", ["ended"]], ["OUTCOME_UNKNOWN", ["ended"]], ["STOPPING", []]] as const) {
  test(`a stream that fails to open with ${reason} prompts ${want.length > 0 ? "a" : "no"} renewal`, (t) => {
    const { socket, events } = new Fixture(t);
    socket.answer({ id: 0, failure: failure(14, reason) });
    assert.deepEqual(events, want);
  });
}

test("operations share messages of a limited size, and a large one is refused", async (t) => {
  const fixture = await Fixture.ready(t);
  for (let i = 0; i < 100; i++) void fixture.send({ fields: { owner: "€".repeat(2000) } });
  await nextTurn();
  const sizes = fixture.socket.messages.slice(1).map((text) => Buffer.byteLength(text));
  assert.ok(sizes.length === 3 && Math.max(...sizes) < 256 << 10, `message sizes ${sizes.join()}, want three below 256 KiB`);
  assert.equal(fixture.send({ fields: { owner: "€".repeat(44_000) } }), undefined);
});

test("an aborted wait is canceled at the server", async (t) => {
  const fixture = await Fixture.ready(t);
  const call = new AbortController();
  const wait = fixture.send({ signal: call.signal });
  call.abort(new Error("stop"));
  await assert.rejects(wait, /stop/);
  await nextTurn();
  assert.deepEqual(fixture.socket.operations.at(-1), { id: 3, cancel: { id: 2 } });
});

for (const [code, reason, want = reason] of [[14, "NOT_LEADER"], [14, "OUTCOME_UNKNOWN"], [16, "TOKEN_EXPIRED", "STREAM_REJECTED"]] as const) {
  test(`an operation may have been executed if ${reason} ends its stream`, async (t) => {
    const fixture = await Fixture.ready(t);
    await fixture.advance(1000);
    const wait = fixture.send();
    fixture.socket.answer({ id: 0, failure: failure(code, reason) });
    await assert.rejects(wait, { reason: want, unsent: false });
    fixture.streamer.open();
    assert.equal(fixture.sockets.length, want === "STREAM_REJECTED" ? 1 : 2, "only an HTTP request can explain a rejection");
  });
}

for (const reason of ["NOT_LEADER", "CERTIFICATE_EXPIRED"]) {
  test(`an operation that fails with ${reason} ends its stream`, async (t) => {
    const fixture = await Fixture.ready(t);
    const wait = fixture.send();
    fixture.socket.answer({ id: 2, failure: failure(14, reason) });
    await assert.rejects(wait, { reason });
    assert.equal(fixture.socket.terminated, true);
  });
}

test("a new token or cluster needs a new stream, and the old one finishes its operations", async (t) => {
  const fixture = await Fixture.ready(t);
  const { streamer, socket: old } = fixture;
  const wait = fixture.send();
  await nextTurn();
  fixture.token = "second";
  assert.deepEqual([streamer.get("a"), old.terminated], [undefined, false]);
  old.answer({ id: 2, acquire: "granted" });
  assert.deepEqual([await wait, old.terminated], [{ body: "granted", clusterId: "a", streamed: true }, true]);
  streamer.open();
  await fixture.socket.passProbe();
  assert.deepEqual([streamer.get("a") !== undefined, streamer.get("b")], [true, undefined]);
});

test("one check of the token serves a whole turn of the event loop", async (t) => {
  const fixture = await Fixture.ready(t);
  fixture.tokenChecks = 0;
  for (const turn of [1, 2]) {
    for (let i = 0; i < 5; i++) assert.ok(fixture.streamer.get(""));
    assert.equal(fixture.tokenChecks, turn);
    await nextTurn();
  }
});

test("silence fails a wait, but a renewal and the stream count if the server responds after all", async (t) => {
  const fixture = await Fixture.ready(t);
  const { streamer, socket, advance, events } = fixture;
  const wait = assert.rejects(fixture.send(), { silent: true });
  const renewal = fixture.send({ path: "leases/keep-alive", outlastsSilence: true });
  await advance(500);
  assert.deepEqual(socket.operations.at(-1), { id: 4, keepAlive: {} });
  await advance(500);
  await wait;
  assert.deepEqual([events, streamer.get("")], [["ready", "probeStandbys", "silent"], undefined]);
  await advance(1000);
  socket.answer({ id: 3, keepAlive: {} }, { id: 4, keepAlive: {} });
  await renewal;

  // The health check took 1.5 s, so the server may now be silent for 4.5 s.
  void fixture.send().catch(() => undefined);
  await advance(4000);
  assert.equal(streamer.isReady, true);
});

test("a silent stream is closed after ten seconds, or replaced when an HTTP request succeeds", async (t) => {
  const fixture = await Fixture.ready(t);
  const { streamer, socket, sockets, advance } = fixture;
  const renewal = assert.rejects(fixture.send({ path: "leases/keep-alive", outlastsSilence: true }), { silent: true });
  await advance(1000);
  streamer.recordSuccess();
  assert.deepEqual([sockets.length, socket.terminated], [2, false]);
  await advance(10_000);
  await renewal;
  assert.equal(socket.terminated, true);
});

test("a fallback counts as lasting once requests have worked for five seconds and another stream has failed", async (t) => {
  const fixture = new Fixture(t);
  const { streamer, advance } = fixture;
  const succeed = (): boolean => (streamer.recordSuccess(), streamer.recordFallback());
  fixture.socket.emit("error");
  const reports = [succeed()];
  await advance(5000);
  reports.push(succeed()); // the second stream may still open
  fixture.socket.emit("error");
  reports.push(succeed());
  await advance(1000);
  await fixture.socket.passProbe();
  fixture.socket.emit("error");
  reports.push(succeed());
  await advance(2000);
  fixture.socket.emit("error");
  reports.push(succeed());
  assert.deepEqual(reports, [false, false, true, false, false]);
});

test("a late timer is not silence", async (t) => {
  const fixture = await Fixture.ready(t);
  void fixture.send();
  stall(5000);
  await fixture.advance(250);
  assert.equal(fixture.streamer.isReady, true);
});

test("any message on the stream ends the silence", async (t) => {
  const fixture = await Fixture.ready(t);
  void fixture.send();
  for (let i = 0; i < 10; i++) {
    await fixture.advance(250);
    fixture.socket.answer();
  }
  assert.deepEqual(fixture.events, ["ready"]);
});
