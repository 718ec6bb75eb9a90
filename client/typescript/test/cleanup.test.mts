// How long close waits for its releases, on a fake endpoint and in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { NotHeldError } from "../src/errors.js";
import { Cleanup } from "../src/worker/cleanup.js";
import { fakeServer } from "./fake.mjs";
import { virtualTime } from "./virtual.mjs";

test("a drain lasts while the server answers, and ends a timeout after its last answer", async (t) => {
  const advance = virtualTime(t);
  const { servers, requests } = fakeServer(t);
  const cleanup = new Cleanup(servers);
  for (let leaseId = 1; leaseId <= 3; leaseId++) cleanup.abandon({ leaseId }, () => true).catch(() => undefined);
  let drained = false;
  void cleanup.drain(2000).then(() => (drained = true));
  await advance(1500);
  requests[0].resolve({});
  await advance(0);
  await advance(1500);
  requests[1].reject(new NotHeldError("the lease has ended", "LEASE_ENDED"));
  await advance(0);
  await advance(1950);
  assert.equal(drained, false);
  await advance(50);
  assert.equal(drained, true);
});
