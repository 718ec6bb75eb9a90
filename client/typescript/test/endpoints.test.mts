// The choice of an endpoint, and the addresses of a host name.

import assert from "node:assert/strict";
import dns, { type LookupAddress } from "node:dns";
import { test } from "node:test";
import { now } from "../src/clock.js";
import type { State } from "../src/worker/choice.js";
import { type Candidate, Endpoints } from "../src/worker/endpoints.js";
import { Transient } from "../src/worker/failure.js";
import { Host } from "../src/worker/host.js";
import { Circumstances } from "../src/worker/silence.js";
import { virtualTime } from "./virtual.mjs";

class FakeEndpoint implements Candidate {
  state: State = "idle";
  lastChecked = -Infinity;
  checks = 0;
  closes = 0;

  constructor(readonly host: Host) {}

  dialAhead(): void {
    this.lastChecked = now();
    this.checks++;
  }

  closeIdle(): void {
    this.closes++;
  }
}

function inStates(...states: State[]): Endpoints<FakeEndpoint> {
  const endpoints = new Endpoints(states.map((_, i) => new Host(`http://n${i}.invalid`)), new Circumstances(), (host) => new FakeEndpoint(host));
  for (const [i, state] of states.entries()) endpoints.endpoints[i].state = state;
  return endpoints;
}

/** Fails the current endpoint, and returns the index of the next. */
function failOver(endpoints: Endpoints<FakeEndpoint>): number {
  endpoints.handleFailure(endpoints.current, new Transient("no leader", { reason: "NOT_LEADER" }));
  return endpoints.endpoints.indexOf(endpoints.current);
}

const checks = (endpoints: Endpoints<FakeEndpoint>): number[] => endpoints.endpoints.map((endpoint) => endpoint.checks);

test("each endpoint gets a turn, then the connected ones alternate while the others are dialed", () => {
  const endpoints = inStates("ready", "idle", "ready", "silent");
  assert.deepEqual([failOver(endpoints), failOver(endpoints), checks(endpoints)], [2, 1, [0, 0, 0, 0]]);
  assert.deepEqual([failOver(endpoints), failOver(endpoints), checks(endpoints)], [0, 2, [0, 2, 0, 2]]);
  assert.equal(endpoints.hasFailed(endpoints.current), true);
  endpoints.recordSuccess();
  assert.equal(endpoints.hasFailed(endpoints.current), false);
});

test("only the first of several calls that fail together changes the endpoint", () => {
  const endpoints = inStates("down", "ready", "ready");
  failOver(endpoints);
  endpoints.handleFailure(endpoints.endpoints[0], new Transient("lost"));
  assert.equal(endpoints.current, endpoints.endpoints[1]);
});

test("a lone endpoint without a leader is dialed again, up to five seconds apart, until a success", async (t) => {
  const advance = virtualTime(t, 100);
  const [lone, several] = [inStates("ready"), inStates("ready", "ready")];
  t.mock.method(Math, "random", () => 1);
  const closesIn = async (milliseconds: number): Promise<number> => {
    lone.current.closes = 0;
    for (let time = 0; time < milliseconds; time += 100) {
      for (const endpoints of [lone, several]) failOver(endpoints);
      await advance(100);
    }
    return lone.current.closes;
  };
  await closesIn(20_000);
  assert.equal(await closesIn(10_000), 2);
  lone.recordSuccess();
  assert.deepEqual([await closesIn(100), several.current.closes], [1, 0]);
});

test("each quick renewal connects to one more member of three", () => {
  const [two, three] = [inStates("ready", "idle"), inStates("ready", "idle", "idle")];
  two.afterRenewal(1);
  three.afterRenewal(1);
  three.afterRenewal(100);
  assert.deepEqual([checks(two), checks(three).sort()], [[0, 0], [0, 0, 1]]);
  three.afterRenewal(1);
  three.afterRenewal(1);
  assert.deepEqual(checks(three), [0, 1, 1]);
});

function resolve(host: Host, index: number): Promise<unknown> {
  return new Promise((done) => host.lookupFor(index)!("", { all: true }, (error, found) => done(error?.message ?? (found as LookupAddress[]).map(({ address }) => address))));
}

const records = (...addresses: string[]): LookupAddress[] => addresses.map((address) => ({ address, family: address.includes(":") ? 6 : 4 }));

test("each address of a name is an endpoint, in a stable order and with both IP versions", async (t) => {
  const lookup = t.mock.method(dns.promises, "lookup", async () => records("::1", "127.0.0.1", "127.0.0.2"));
  const endpoints = inStates("idle");
  const { host } = endpoints.current;
  assert.deepEqual(await Promise.all([resolve(host, 0), resolve(host, 1)]), [["::1", "127.0.0.1"], ["127.0.0.2"]]);
  assert.deepEqual([lookup.mock.callCount(), endpoints.update().length], [1, 2]);
  lookup.mock.mockImplementation(async () => records("127.0.0.2", "127.0.0.1", "::1"));
  assert.deepEqual(await resolve(host, 1), ["127.0.0.2"]);
});

test("the last addresses outlast a slow or failing name server, but not their name", async (t) => {
  const advance = virtualTime(t);
  const lookup = t.mock.method(dns.promises, "lookup", async () => records("127.0.0.1"));
  const host = new Host("http://locks.invalid");
  await resolve(host, 0);
  let fail!: (error: Error) => void;
  lookup.mock.mockImplementation(() => new Promise<never>((_, reject) => (fail = reject)));
  const duringSlowLookup = resolve(host, 0);
  await advance(100);
  assert.deepEqual(await duringSlowLookup, ["127.0.0.1"]);
  for (const [code, want] of [["EAI_AGAIN", ["127.0.0.1"]], ["ENOTFOUND", "the DNS lookup failed: ENOTFOUND"]] as const) {
    const result = resolve(host, 0);
    fail(Object.assign(new Error(code), { code }));
    assert.deepEqual(await result, want);
  }
});
