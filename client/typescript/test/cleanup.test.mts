// The delivery of releases, on a fake endpoint and in virtual time.

import assert from "node:assert/strict";
import { test } from "node:test";
import { DeniedError, NotHeldError, UnauthenticatedError } from "../src/errors.js";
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

for (const rejection of [new UnauthenticatedError("expired", "TOKEN_EXPIRED"), new DeniedError("not yours", "NOT_OWNER")]) {
  for (const kind of ["release", "handover", "abandon", "revoke"] as const) {
    test(`a ${kind} reports ${rejection.name} at once, and continues until it is accepted`, async (t) => {
      const advance = virtualTime(t);
      let [isValid, accepted] = [false, 0];
      const { servers } = fakeServer(t, (request) => (isValid ? request.resolve({ count: ++accepted }) : request.reject(rejection)));
      const [cleanup, needed] = [new Cleanup(servers), () => true];
      const delivery = {
        release: () => cleanup.release({}, {}, needed, servers.cluster),
        handover: () => cleanup.release({}, { toLeaseId: 2 }, needed, servers.cluster),
        abandon: () => cleanup.abandon({}, needed),
        revoke: () => cleanup.revoke(1, needed, servers.cluster),
      }[kind]();
      await assert.rejects(delivery, rejection);
      await advance(10_000);
      isValid = true;
      await advance(5000);
      assert.equal(accepted, 1);
    });
  }
}

test("a rejected release ends with its lease", async (t) => {
  const advance = virtualTime(t);
  const { servers, requests } = fakeServer(t, (request) => request.reject(new UnauthenticatedError("expired", "TOKEN_EXPIRED")));
  await assert.rejects(new Cleanup(servers).release({}, {}, () => requests.length < 3, servers.cluster), UnauthenticatedError);
  await advance(10_000);
  assert.equal(requests.length, 3);
});
