// Holds a lock, and makes one guarded write for each input line (a method and an amount).
// internal/test/suite/stores runs it alongside the Go guards: node writer.mjs URL NAME STORE ADDRESS.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { Distlock, PostgresGuard, RedisGuard, StaleError } from "@distlock/client";
import { testOutages } from "./outages.mjs";

type Methods = Record<string, (amount: string) => Promise<unknown>>;

const [url, name, store, address] = process.argv.slice(2);
// With this TTL and no stream, the client does not notice the loss of the lock until long after the test.
const lock = await new Distlock(url, { unary: true }).acquire([name, "second"], { ttl: "2m" });

async function redis(): Promise<Methods> {
  const { Redis } = await import("ioredis");
  const client = new Redis(`redis://${address}`);
  const guard = new RedisGuard(client);
  const key = guard.key("second", "count");
  assert.deepEqual(await guard.write(lock, "second", ["SET", key, 1], ["INCRBY", key, 2]), ["OK", 3]);
  await assert.rejects(guard.write(lock, "second", ["LPUSH", key, 1]), /WRONGTYPE/);

  await assert.rejects(new RedisGuard(client.pipeline() as never).admit(lock, "second"), /must not be a pipeline/);

  // A resent write is applied once.
  const resending = new RedisGuard({ eval: (script, count, ...args) => client.eval(script, count, ...args).then(() => client.eval(script, count, ...args)) });
  assert.deepEqual(await resending.write(lock, "second", ["INCRBY", key, 2]), []);
  assert.equal(await client.get(key), "5");

  await testOutages(client);

  const { createClient, RESP_TYPES } = await import("@redis/client");
  const nodeRedis = await createClient({ url: `redis://${address}` }).connect();
  for (const other of [new RedisGuard(nodeRedis), new RedisGuard(nodeRedis.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }))]) {
    assert.deepEqual(await other.write(lock, "second", ["INCRBY", key, 2], ["DECRBY", key, Buffer.from("2")]), [7, 5]);
    await assert.rejects(other.admit({ pass: () => ({ token: 1, floor: 1 }) }, "second"), { name: "StaleError", stored: lock.token });
  }
  await nodeRedis.close();
  return {
    write: (amount) => guard.write(lock, name, ["INCRBY", guard.key(name, "balance"), amount]),
    admit: () => guard.admit(lock, name),
  };
}

async function postgres(): Promise<Methods> {
  const pool = new (await import("pg")).default.Pool({ connectionString: address });
  const client = await pool.connect();
  const guard = new PostgresGuard();
  const pay = (amount: string) => client.query("UPDATE accounts SET balance = balance + $1 WHERE id = 1", [amount]);
  await client.query(guard.schema);

  // None of these mistakes changes the balance.
  await assert.rejects(guard.admit(pool, lock, "second"), /use pool.connect/);
  await assert.rejects(guard.admit(client, lock, "second"), { reason: "ADMISSION_LOST" });
  await assert.rejects(guard.write(client, lock, "second", () => client.query("ROLLBACK")), { reason: "ADMISSION_LOST" });
  await assert.rejects(guard.write(client, lock, "second", () => pay("1000").then(() => Promise.reject(new Error("failed")))), /failed/);
  return {
    write: (amount) => guard.write(client, lock, [name, "second"], () => pay(amount)),
    async admit(amount) {
      await client.query("BEGIN");
      try {
        const admission = await guard.admit(client, lock, name);
        await pay(amount);
        await admission.confirm();
        await client.query("COMMIT");
      } catch (error) {
        await client.query("ROLLBACK");
        throw error;
      }
    },
  };
}

async function put(body: string): Promise<void> {
  const response = await fetch(address, { method: "PUT", body, headers: lock.passHeaders(name), signal: lock.signal });
  if (response.status === 412) throw new StaleError(name, lock.token, 0);
  assert.equal(response.headers.get("Distlock-Token"), String(lock.token));
}

const methods: Methods = store === "redis" ? await redis() : store === "postgres" ? await postgres() : { put };
console.log("holds");
for await (const line of createInterface({ input: process.stdin })) {
  const [method, amount] = line.split(" ");
  console.log(await methods[method](amount).then(() => "accepted", (error) => (error instanceof StaleError ? "stale" : String(error))));
}
