// Increments a PostgreSQL row 20 times, in competition with worker.py.
//
// The read and the write are separate transactions, as they are when slow work lies between them.
// The lock prevents lost updates, and the guard rejects a worker that has lost the lock.
import { setTimeout } from "node:timers/promises";
import { Distlock, LostError, PostgresGuard, StaleError } from "@distlock/client";
import pg from "pg";

const NAME = "counters/1"; // names both the lock and the guarded resource
const SCHEMA = `
  CREATE SCHEMA IF NOT EXISTS distlock;
  CREATE TABLE IF NOT EXISTS counters (id BIGINT PRIMARY KEY, value INTEGER NOT NULL);
  INSERT INTO counters VALUES (1, 0) ON CONFLICT DO NOTHING
`;
const guard = new PostgresGuard("distlock.distlock_fence");
const distlock = Distlock.fromEnv();
// Without query_timeout, a query on a dead connection would keep the lock forever, as after a database failover.
const database = new pg.Client({ connectionString: process.env.DATABASE_URL, query_timeout: 15_000 });

async function increment(): Promise<void> {
  await distlock.using(NAME, { wait: "1m" }, async (signal, lock) => {
    // Read inside a guarded transaction: from here on, the previous holder cannot change the row.
    const { rows } = await guard.write(database, lock, NAME, () =>
      database.query<{ value: number }>("SELECT value FROM counters WHERE id = 1"),
    );
    const value = rows[0].value + 1;
    await setTimeout(50, undefined, { signal }); // stands in for real work
    await guard.write(database, lock, NAME, () => database.query("UPDATE counters SET value = $1 WHERE id = 1", [value]));
    console.log(`typescript wrote ${value} with token ${lock.token}`);
  });
}

await database.connect();
try {
  // Without this, a worker that freezes inside a guarded transaction blocks the next holder.
  await database.query("SET idle_in_transaction_session_timeout = '10s'");
  console.log("typescript is waiting for the lock");
  // Concurrent CREATE TABLE statements can fail, so they run under the lock too.
  await distlock.using(NAME, { wait: "1m" }, async () => {
    await database.query(SCHEMA);
    await database.query(guard.schema);
  });
  for (let i = 0; i < 20; i++) await increment();
} catch (error) {
  if (!(error instanceof StaleError || error instanceof LostError)) throw error;
  console.error(`typescript stopped: ${error.message}`);
  process.exitCode = 1;
} finally {
  await distlock.close();
  await database.end();
}
