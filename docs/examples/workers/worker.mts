// Increments a PostgreSQL row 20 times, in competition with worker.py.
//
// The read and the write are separate transactions, as they are when slow work lies between them.
// The lock prevents lost updates, and the guard rejects a worker that has lost the lock.
import { setTimeout } from "node:timers/promises";
import { Distlock, type Lock, LostError, PostgresGuard, StaleError } from "@distlock/client";
import pg from "pg";

const NAME = "counters/1"; // names both the lock and the guarded resource
const SCHEMA = `
  CREATE SCHEMA IF NOT EXISTS distlock;
  CREATE TABLE IF NOT EXISTS counters (id BIGINT PRIMARY KEY, value INTEGER NOT NULL);
  INSERT INTO counters VALUES (1, 0) ON CONFLICT DO NOTHING
`;
const guard = new PostgresGuard("distlock.distlock_fence");
const distlock = Distlock.fromEnv();
const pool = new pg.Pool({
  connectionString: process.env.DATABASE_URL,
  // Without these, a dead connection would keep the lock forever, as after a database failover.
  connectionTimeoutMillis: 15_000,
  query_timeout: 15_000,
  // Without this, a worker that freezes inside a guarded transaction blocks the next holder.
  onConnect: (connection) => connection.query("SET idle_in_transaction_session_timeout = '10s'"),
});
pool.on("error", console.error); // otherwise the loss of an idle connection ends the process

/** Runs a statement in a guarded transaction, on a connection of its own. */
async function guarded(lock: Lock, statement: string, ...values: number[]): Promise<{ value: number }[]> {
  const connection = await pool.connect();
  try {
    const { rows } = await guard.write(connection, lock, NAME, () => connection.query<{ value: number }>(statement, values));
    connection.release();
    return rows;
  } catch (error) {
    connection.release(true); // discards the connection, which may be dead
    throw error;
  }
}

async function increment(): Promise<void> {
  await distlock.using(NAME, { wait: "1m" }, async (signal, lock) => {
    // Read inside a guarded transaction: from here on, the previous holder cannot change the row.
    const rows = await guarded(lock, "SELECT value FROM counters WHERE id = 1");
    const value = rows[0].value + 1;
    await setTimeout(50, undefined, { signal }); // stands in for real work
    await guarded(lock, "UPDATE counters SET value = $1 WHERE id = 1", value);
    console.log(`typescript wrote ${value} with token ${lock.token}`);
  });
}

try {
  await pool.query("SELECT 1"); // fails if the database is unreachable
  console.log("typescript is waiting for the lock");
  // Concurrent CREATE TABLE statements can fail, so they run under the lock too.
  await distlock.using(NAME, { wait: "1m" }, async () => {
    await pool.query(SCHEMA);
    await pool.query(guard.schema);
  });
  for (let i = 0; i < 20; i++) await increment();
} catch (error) {
  if (!(error instanceof StaleError || error instanceof LostError)) throw error;
  console.error(`typescript stopped: ${error.message}`);
  process.exitCode = 1;
} finally {
  await distlock.close();
  await pool.end();
}
