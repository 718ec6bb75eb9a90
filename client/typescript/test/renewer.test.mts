// When renewals are repeated, on a fake endpoint and in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Transient } from "../src/worker/failure.js";
import { Renewer } from "../src/worker/renewer.js";
import { fakeServer } from "./fake.mjs";
import { virtualTime } from "./virtual.mjs";

const TTL = 30_000;
const RENEWED = { results: [{ ttl: "30s" }], requests: [] };

test("a pending renewal is repeated only after something else has arrived", async (t) => {
  const advance = virtualTime(t);
  const server = fakeServer(t);
  const renewer = new Renewer(server.servers);
  const renew = (): Promise<{ sent: number }> => renewer.renewLease(1, server.servers.cluster, TTL, true);
  const first = renew();
  await advance(100);
  const heldBack = renew();
  await advance(100);
  assert.equal(server.requests.length, 1);

  server.sendSomethingElse();
  void renew();
  await advance(100);
  assert.equal(server.requests.length, 2);

  // The renewal that was held back counts from when the first one was sent.
  server.requests[0].resolve(RENEWED);
  assert.deepEqual([(await first).sent, (await heldBack).sent], [server.requests[0].sent, server.requests[0].sent]);
});

for (const [reason, least, most] of [["NOT_LEADER", 5, 9], ["STOPPING", 1, 1]] as const) {
  test(`a renewal that fails with ${reason} is ${most > 1 ? "retried quickly for 150 ms" : "left to its lease"}`, async (t) => {
    const advance = virtualTime(t, 1);
    const { servers, requests } = fakeServer(t, ({ reject }) => reject(new Transient(reason, { reason })));
    const failure = new Renewer(servers).renewLease(1, servers.cluster, TTL, true).catch((error: Transient) => error.reason);
    await advance(300);
    assert.ok(requests.length >= least && requests.length <= most, `${requests.length} attempts, want ${least} to ${most}`);
    assert.equal(await failure, reason);
  });
}

test("a renewal succeeds within 40 ms of the end of a short election", async (t) => {
  const advance = virtualTime(t, 1);
  let hasLeader = false;
  const { servers } = fakeServer(t, ({ resolve, reject }) => (hasLeader ? resolve(RENEWED) : reject(new Transient("no leader", { reason: "NOT_LEADER" }))));
  let outcome: unknown = "pending";
  new Renewer(servers).renewLease(1, servers.cluster, TTL, true).then(({ result }) => (outcome = result), (error) => (outcome = error));
  await advance(100);
  hasLeader = true;
  await advance(40);
  assert.deepEqual(outcome, RENEWED.results[0]);
});
