// Tests PostgresGuard against distlock's functions. internal/test/suite/stores runs it: node protected.mjs URL SCHEMA SCHEMA.
// Each schema has the functions, and a table t that the lock "job" protects.

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { type Distlock, type Lock, LostError, type PassHolder, type PostgresClient, PostgresGuard, type PostgresJsClient } from "@distlock/client";
import pg from "pg";
import postgres from "postgres";
import { aborted, connect as connectLocks, serve } from "./helpers.mjs";

interface Connection {
  client: PostgresClient | PostgresJsClient;
  run(text: string, ...values: string[]): Promise<object[]>;
}

const [url, pgSchema, postgresJsSchema] = process.argv.slice(2);
const sql = postgres(url, { prepare: false, max: 20, onnotice: () => undefined });
const clients: pg.Client[] = [];
after(() => Promise.all([sql.end({ timeout: 0 }), ...clients.map((client) => client.end())]));

const lockServer = await serve({ after });

const holder = (token: number): PassHolder => ({ pass: () => ({ token, floor: token }) });
const unreachable = (): never => assert.fail("the work ran");
const inUse = { name: "InvalidError", reason: "CONNECTION_IN_USE", lock: "second", message: /in use by another write/ };
const refusal = { name: "InvalidError", reason: "CONNECTION_IN_USE", lock: "first", message: /transaction that is open .* call admit/ };

async function connectPg(): Promise<Connection & { client: PostgresClient }> {
  const client = new pg.Client(url);
  clients.push(client);
  await client.connect();
  return { client, run: async (text, ...values) => (await client.query(text, values)).rows };
}

async function connectPostgresJs(): Promise<Connection> {
  const client = await sql.reserve();
  return { client, run: async (text, ...values) => [...(await client.unsafe(text, values))] };
}

function testOverlap(schema: string, connect: () => Promise<Connection>): void {
  const guard = (): PostgresGuard => new PostgresGuard(`${schema}.distlock_fence`);

  for (const messages of ["warning", "error"]) {
    test(`a write leaves a transaction that has written to its caller, with client_min_messages = ${messages}`, async (t) => {
      const connection = await connect();
      t.after(() => connection.run("ROLLBACK"));
      const write = (work: () => unknown) => guard().write(connection.client, holder(1), "first", work);
      await connection.run("BEGIN");
      await connection.run(`SET LOCAL client_min_messages = ${messages}`);
      await connection.run(`CREATE TABLE ${schema}.pending ()`);
      for (let i = 0; i < 2; i++) await assert.rejects(write(unreachable), refusal);
      await connection.run(`TABLE ${schema}.pending`);
      await connection.run("ROLLBACK");
      await assert.rejects(connection.run(`TABLE ${schema}.pending`), { code: "42P01" });
      assert.equal(await write(() => "done"), "done");
    });
  }

  test("a write leaves a failed transaction to its caller", async (t) => {
    const { client, run } = await connect();
    t.after(() => run("ROLLBACK"));
    await run("BEGIN");
    await run("SAVEPOINT own");
    await assert.rejects(run("SELECT 1 / 0"), { code: "22012" });
    await assert.rejects(guard().write(client, holder(1), "first", unreachable), refusal);
    await run("ROLLBACK TO own");
  });

  for (const outcome of ["commits", "rolls back"]) {
    test(`a write ${outcome} whole, while others on its connection are refused`, async (t) => {
      const connection = await connect();
      await connection.run(`CREATE TABLE ${schema}.parts ()`);
      t.after(() => connection.run(`DROP TABLE ${schema}.parts`));
      const insert = () => connection.run(`INSERT INTO ${schema}.parts DEFAULT VALUES`);
      const assertRefused = () => assert.rejects(guard().write(connection.client, holder(1), "second", unreachable), inUse);
      const first = guard().write(connection.client, holder(1), "first", async () => {
        await insert();
        await assertRefused();
        const nested = await guard().admit(connection.client, holder(1), "nested");
        await insert();
        await nested.confirm();
        if (outcome === "rolls back") throw new Error("the work failed");
      });
      await Promise.all([assertRefused(), outcome === "commits" ? first : assert.rejects(first, /the work failed/)]);
      const rows = await guard().write(connection.client, holder(1), "second", () => connection.run(`SELECT 1 FROM ${schema}.parts`));
      assert.equal(rows.length, outcome === "commits" ? 2 : 0);
    });
  }
}

function testDriver(schema: string, connect: () => Promise<Connection>): void {
  const guard = new PostgresGuard(`${schema}.distlock_fence`);
  const insert = `INSERT INTO ${schema}.t VALUES (0, $1)`;

  test("only the newest holder of the table's lock writes", async () => {
    const { client, run } = await connect();
    await guard.write(client, holder(7), ["other", "job"], () => run(insert, "7"));
    await assert.rejects(guard.write(client, holder(6), ["new", "job"], unreachable), { name: "StaleError", lock: "job", token: 6, stored: 7 });
    await assert.rejects(guard.write(client, holder(7), "other", () => run(insert, "0")), { reason: "NO_PASS" });
    await assert.rejects(guard.admit(client, holder(7), "job"), { reason: "ADMISSION_LOST" });
  });

  test("a successor ends a frozen holder", async () => {
    const [frozen, next] = [await connect(), await connect()];
    await assert.rejects(
      guard.write(frozen.client, holder(8), "job", async () => {
        await frozen.run(insert, "8");
        await guard.write(next.client, holder(9), "job", () => next.run(insert, "9"));
        await frozen.run(insert, "8");
      }),
    );
    assert.deepEqual(await next.run(`SELECT v FROM ${schema}.t ORDER BY v`), [{ v: 7 }, { v: 9 }]);
  });

  test("confirm accepts only the admissions of the current transaction", async (t) => {
    const { client, run } = await connect();
    t.after(() => run("ROLLBACK")); // an open transaction would block the later tests
    await run("BEGIN");
    const earlier = await guard.admit(client, holder(9), "job");
    await run("COMMIT");
    await run("BEGIN");
    const current = [await guard.admit(client, holder(9), "job"), await guard.admit(client, holder(9), "other")];
    await assert.rejects(earlier.confirm(), { reason: "ADMISSION_LOST" });
    for (const admission of current) await admission.confirm();
  });

  test("errorFrom converts the driver's errors", async () => {
    const { run } = await connect();
    const lock = 'é "is stale"\n\\';
    const admit = (token: string, floor: string) =>
      run(`SELECT ${schema}.distlock_admit($1, $2, $3)`, lock, token, floor).catch((error) => Promise.reject(PostgresGuard.errorFrom(error)));
    await admit("7", "7");
    await assert.rejects(admit("6", "6"), { name: "StaleError", lock, token: 6, stored: 7 });
    await assert.rejects(admit("7", "8"), { name: "InvalidError", reason: "INVALID_PASS" });
    await assert.rejects(admit("x", "8"), { code: "22P02" });
  });

  test("the guard follows the functions when they are dropped and installed", async () => {
    const { client, run } = await connect();
    await run(`ALTER FUNCTION ${schema}.distlock_guard RENAME TO gone`);
    assert.equal(await guard.write(client, holder(10), "job", () => "done"), "done");
    await assert.rejects(guard.write(client, holder(9), "job", unreachable), { name: "StaleError" });
    await run(`ALTER FUNCTION ${schema}.gone RENAME TO distlock_guard`);
    await guard.write(client, holder(10), "job", () => run(insert, "10"));

    let runs = 0;
    await assert.rejects(guard.write(client, holder(10), "job", () => run(`SELECT no_such_function(${++runs})`)), { code: "42883" });
    assert.equal(runs, 1);
  });
}

async function breakLock(locks: Distlock, lock: Lock): Promise<void> {
  await locks.forceRelease(lock.names[0]);
  await aborted(lock.signal);
}

/** What can happen to a lock during a write, and whether the write must then roll back. */
const INCIDENTS: Record<string, { isLoss: boolean; cause(locks: Distlock, lock: Lock): Promise<unknown> }> = {
  "a break": { isLoss: true, cause: breakLock },
  "a release": { isLoss: false, cause: (_locks, lock) => lock.release() },
  "a close": { isLoss: false, cause: (locks) => locks.close() },
  "a recall": { isLoss: false, cause: (locks, lock) => Promise.all([locks.recall(lock.names[0], { within: "1h" }), aborted(lock.recalled)]) },
};

function testLoss(schema: string, connect: () => Promise<Connection>): void {
  const guard = new PostgresGuard(`${schema}.distlock_fence`);

  for (const [incident, { isLoss, cause }] of Object.entries(INCIDENTS)) {
    test(`a write ${isLoss ? "rolls back" : "commits"} after ${incident}`, async (t) => {
      const { client, run } = await connect();
      await run(`CREATE TABLE ${schema}.payments ()`);
      t.after(() => run(`DROP TABLE ${schema}.payments`));
      const locks = connectLocks(t, lockServer.url);
      const name = `${schema}/${incident}`;
      const lock = await locks.acquire(name);
      const write = guard.write(client, lock, name, async () => {
        await run(`INSERT INTO ${schema}.payments DEFAULT VALUES`);
        await cause(locks, lock);
      });
      await (isLoss ? assert.rejects(write, LostError) : write);
      assert.equal((await run(`SELECT 1 FROM ${schema}.payments`)).length, isLoss ? 0 : 1);
    });
  }

  test("confirm throws after a loss in the caller's own transaction", async (t) => {
    const { client, run } = await connect();
    t.after(() => run("ROLLBACK"));
    const name = `${schema}/own transaction`;
    const locks = connectLocks(t, lockServer.url);
    const lock = await locks.acquire(name);
    await run("BEGIN");
    const admission = await guard.admit(client, lock, name);
    await breakLock(locks, lock);
    await assert.rejects(admission.confirm(), { name: "LostError", cause: "force-released" });
  });
}

describe("pg", { timeout: 120_000 }, () => {
  testDriver(pgSchema, connectPg);
  testOverlap(pgSchema, connectPg);
  testLoss(pgSchema, connectPg);

  test("a write refuses any open transaction, even if its BEGIN is still queued", async (t) => {
    const { client, run } = await connectPg();
    t.after(() => run("ROLLBACK"));
    const begun = run("BEGIN; SET LOCAL client_min_messages = error; SAVEPOINT own");
    await assert.rejects(new PostgresGuard(`${pgSchema}.distlock_fence`).write(client, holder(1), "first", unreachable), refusal);
    await begun;
    await run("ROLLBACK TO own");
  });

  test("a write may follow a COMMIT that is still queued", async () => {
    const { client, run } = await connectPg();
    await run("BEGIN");
    await Promise.all([run("COMMIT"), new PostgresGuard(`${pgSchema}.distlock_fence`).write(client, holder(1), "first", () => undefined)]);
  });

  for (const method of ["write", "admit"]) {
    for (const state of ["idle", "in a statement"]) {
      test(`after ${method}, a takeover of a session that is ${state} spares the process and the pool`, async (t) => {
        const guard = new PostgresGuard(`${pgSchema}.distlock_fence`);
        const name = `${method}/${state}`;
        const pool = new pg.Pool({ connectionString: url, max: 1 });
        t.after(() => void pool.end()); // after a failure, it would wait forever for the release
        const [stale, next] = [await pool.connect(), await connectPg()];
        const ended = new Promise((resolve) => stale.once("end", resolve)); // events.once would listen for errors
        const freeze = async (): Promise<void> => {
          const statement = state === "idle" ? undefined : assert.rejects(stale.query("SELECT pg_sleep(600)"));
          await guard.write(next.client, holder(2), name, () => undefined);
          await Promise.all([statement, ended]);
        };
        try {
          if (method === "write") {
            await assert.rejects(guard.write(stale, holder(1), name, freeze), /connection error/);
          } else {
            await stale.query("BEGIN");
            const admission = await guard.admit(stale, holder(1), name);
            await freeze();
            await assert.rejects(admission.confirm(), /connection error/);
          }
        } finally {
          stale.release();
        }
        assert.equal((await pool.query("SELECT 1")).rowCount, 1);
      });
    }
  }
});

describe("a wrapper around pg", { timeout: 120_000 }, () => {
  const guard = new PostgresGuard(`${pgSchema}.distlock_fence`);

  test("write refuses it before BEGIN, because it may hide a pool", async (t) => {
    const pool = new pg.Pool({ connectionString: url, max: 1 });
    t.after(() => pool.end());
    const wrapper: PostgresClient = { query: (config) => pool.query(config) };
    const advice = { name: "InvalidError", lock: "job", message: /pass the underlying client, such as the result of pool\.connect/ };
    await assert.rejects(guard.write(wrapper, holder(11), "job", unreachable), advice);
    await assert.rejects(pool.query("SAVEPOINT stray"), { code: "25P01" });
  });

  test("admit accepts it", async () => {
    const { client, run } = await connectPg();
    await run("BEGIN");
    const admission = await guard.admit({ query: (config) => client.query(config) }, holder(11), "job");
    await run(`DELETE FROM ${pgSchema}.t`);
    await admission.confirm();
    await run("COMMIT");
  });
});

describe("postgres.js", { timeout: 120_000 }, () => {
  testDriver(postgresJsSchema, connectPostgresJs);
  testOverlap(postgresJsSchema, connectPostgresJs);
  testLoss(postgresJsSchema, connectPostgresJs);

  test("a write ends a transaction that has only read or called nextval", async () => {
    const { client, run } = await connectPostgresJs();
    await run(`CREATE SEQUENCE ${postgresJsSchema}.numbers`);
    for (const statement of ["SELECT 1", `SELECT nextval('${postgresJsSchema}.numbers')`]) {
      await run("BEGIN");
      await run(statement);
      await new PostgresGuard(`${postgresJsSchema}.distlock_fence`).write(client, holder(1), "first", () => undefined);
    }
  });

  test("admit works in sql.begin", async () => {
    const guard = new PostgresGuard(`${postgresJsSchema}.distlock_fence`);
    await sql.begin(async (transaction) => {
      await assert.rejects(guard.write(transaction, holder(11), "job", unreachable), /call admit instead/);
      const admission = await guard.admit(transaction, holder(11), "job");
      await transaction`DELETE FROM ${transaction(postgresJsSchema)}.t`;
      await admission.confirm();
    });
    await assert.rejects(sql.begin((transaction) => guard.admit(transaction, holder(10), "job")), { name: "StaleError" });
    await assert.rejects(guard.write(sql, holder(11), "job", unreachable), /use sql.reserve/);
  });
});
