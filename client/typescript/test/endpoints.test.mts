// The choice of an endpoint, and the addresses of a host name.

import assert from "node:assert/strict";
import dns, { type LookupAddress } from "node:dns";
import { test } from "node:test";
import { now } from "../src/clock.js";
import { type Candidate, Endpoints, type State } from "../src/worker/endpoints.js";
import { Transient } from "../src/worker/failure.js";
import { Host } from "../src/worker/host.js";
import { SilencePolicy } from "../src/worker/liveness.js";
import { virtualTime } from "./virtual.mjs";

class FakeEndpoint implements Candidate {
  state: State = "unknown";
  lastChecked = -Infinity;
  checks = 0;
  closes = 0;

  constructor(readonly host: Host) {}

  check(): void {
    this.lastChecked = now();
    this.checks++;
  }

  closeIdle(): void {
    this.closes++;
  }
}

function inStates(...states: State[]): Endpoints<FakeEndpoint> {
  const endpoints = new Endpoints(states.map((_, i) => new Host(`http://n${i}.invalid`)), new SilencePolicy(), (host) => new FakeEndpoint(host));
  for (const [i, state] of states.entries()) endpoints.all[i].state = state;
  return endpoints;
}

/** Fails the current endpoint, and returns the index of the next. */
function failOver(endpoints: Endpoints<FakeEndpoint>): number {
  endpoints.failOver(endpoints.current, new Transient("no leader", { reason: "NOT_LEADER" }));
  return endpoints.all.indexOf(endpoints.current);
}

const checks = (endpoints: Endpoints<FakeEndpoint>): number[] => endpoints.all.map((endpoint) => endpoint.checks);

test("each endpoint gets a turn, then the connected ones alternate while the others are dialed", () => {
  const endpoints = inStates("connected", "unknown", "connected", "silent");
  assert.deepEqual([failOver(endpoints), failOver(endpoints), checks(endpoints)], [2, 1, [0, 0, 0, 0]]);
  assert.deepEqual([failOver(endpoints), failOver(endpoints), checks(endpoints)], [0, 2, [0, 2, 0, 2]]);
  assert.equal(endpoints.isUntried, false);
  endpoints.recordSuccess();
  assert.equal(endpoints.isUntried, true);
});

test("only the first of several calls that fail together changes the endpoint", () => {
  const endpoints = inStates("down", "connected", "connected");
  failOver(endpoints);
  endpoints.failOver(endpoints.all[0], new Transient("lost"));
  assert.equal(endpoints.current, endpoints.all[1]);
});

test("a lone endpoint without a leader is dialed again", () => {
  const [lone, several] = [inStates("connected"), inStates("connected", "connected")];
  for (const endpoints of [lone, several]) failOver(endpoints);
  assert.deepEqual([lone.all[0].closes, several.all[0].closes], [1, 0]);
});

test("each quick renewal connects to one more member of three", () => {
  const [two, three] = [inStates("connected", "unknown"), inStates("connected", "unknown", "unknown")];
  two.connectAhead(1);
  three.connectAhead(1);
  three.connectAhead(100);
  assert.deepEqual([checks(two), checks(three).sort()], [[0, 0], [0, 0, 1]]);
  three.connectAhead(1);
  three.connectAhead(1);
  assert.deepEqual(checks(three), [0, 1, 1]);
});

function resolve(host: Host, index: number): Promise<unknown> {
  return new Promise((done) => host.lookupFor(index)!("", { all: true }, (error, found) => done(error?.message ?? (found as LookupAddress[]).map(({ address }) => address))));
}

const records = (...addresses: string[]): LookupAddress[] => addresses.map((address) => ({ address, family: address.includes(":") ? 6 : 4 }));

test("each address of a name is an endpoint, in a stable order and with both IP versions", async (t) => {
  const lookup = t.mock.method(dns.promises, "lookup", async () => records("::1", "127.0.0.1", "127.0.0.2"));
  const endpoints = inStates("unknown");
  const { host } = endpoints.current;
  assert.deepEqual(await Promise.all([resolve(host, 0), resolve(host, 1)]), [["::1", "127.0.0.1"], ["127.0.0.2"]]);
  assert.deepEqual([lookup.mock.callCount(), endpoints.all.length], [1, 2]);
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
