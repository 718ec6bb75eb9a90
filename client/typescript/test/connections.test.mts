// When the client opens and closes connections.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { now } from "../src/clock.js";
import { DialLimit } from "../src/worker/backoff.js";

test("overlapping dials that fail cause one pause", async () => {
  const limit = new DialLimit();
  const started = now() - 1;
  limit.failed("timed out", started);
  while (!limit.allowsDial()) await sleep(10);
  limit.failed("timed out", started);
  assert.equal(limit.allowsDial(), true);
});
