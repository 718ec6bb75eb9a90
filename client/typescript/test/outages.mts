// Tests RedisGuard with a client that resends a write after an outage. writer.mts calls it with a real Redis.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { performance } from "node:perf_hooks";
import type { RedisClient, RedisGuard } from "@distlock/client";
import type { Redis } from "ioredis";

const holder = { pass: () => ({ token: 1, floor: 1 }) };
let skipped = 0;

/** Loads a copy of the package whose monotonic clock includes the skipped milliseconds. */
function loadGuard(): typeof RedisGuard {
  const require = createRequire(import.meta.url);
  const realNow = performance.now.bind(performance);
  delete require.cache[require.resolve("@distlock/client")];
  performance.now = () => realNow() + skipped;
  const copy: { RedisGuard: typeof RedisGuard } = require("@distlock/client");
  performance.now = realNow;
  return copy.RedisGuard;
}

/** Resends the first write, after moving its deadline and its ID's expiry back by the outage. The first reading of the time is off by skew. */
function resending(redis: Redis, outage: number, skew: number): RedisClient {
  return {
    async eval(script, keyCount, ...args) {
      const reply = (await redis.eval(script, keyCount, ...args)) as number[];
      if (!args.includes("INCR")) {
        reply[0] += skew / 1000;
        skew = 0;
        return reply;
      }
      if (outage === 0) return reply;
      const id = String(args[1]);
      await redis.pexpire(id, (await redis.pttl(id)) - outage);
      args[keyCount + 3] = String(args[keyCount + 3]).replace(/(?<= )\d+/, (deadline) => String(Number(deadline) - outage));
      skipped += outage;
      outage = 0;
      return redis.eval(script, keyCount, ...args);
    },
  };
}

export async function testOutages(redis: Redis): Promise<void> {
  const Guard = loadGuard();
  const day = 86_400_000;
  for (const [outage, skew] of [[62_000, 0], [91_000, 0], [day, 0], [20_000, -day], [20_000, -50_000], [20_000, day]]) {
    const guard = new Guard(resending(redis, outage, skew));
    const key = guard.key("outage", "count");
    await redis.del(key);
    const write = guard.write(holder, "outage", ["INCR", key]);
    await (outage < 90_000 ? write : assert.rejects(write, { reason: "WRITE_FAILED", lock: "outage", message: /may have been applied/ }));
    assert.equal(await redis.get(key), "1", `after an outage of ${outage} ms, with a skew of ${skew} ms`);
  }
}
