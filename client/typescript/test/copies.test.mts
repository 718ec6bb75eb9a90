// Loads the package several times, as a program does whose bundler makes a copy for each entry point.

import assert from "node:assert/strict";
import { join } from "node:path";
import * as file from "node:test";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as original from "@distlock/client";
import { buildSync } from "esbuild";
import pg from "pg";
import { packageDir, serve, tempDir } from "./helpers.mjs";

type Package = typeof original;

/** Returns a minified copy of the package's ES module. */
async function bundle(): Promise<Package> {
  const outfile = join(tempDir(), "copy.mjs");
  buildSync({ entryPoints: [join(packageDir, "dist/index.mjs")], bundle: true, minify: true, platform: "node", format: "esm", outfile });
  return import(pathToFileURL(outfile).href);
}

const server = await serve(file);
const copy = await bundle();
const errorNames = Object.keys(copy).filter((name) => name.endsWith("Error")) as "DistlockError"[];
const classesOf = (error: unknown, from: Package): string[] => errorNames.filter((name) => error instanceof from[name]);

test("instanceof recognizes exactly an error's own classes in every copy", () => {
  assert.ok(errorNames.includes("DistlockError"));
  for (const name of errorNames) {
    const want = errorNames.filter((other) => other === name || other === "DistlockError");
    for (const [maker, checker] of [[original, copy], [copy, original], [copy, copy]]) assert.deepEqual(classesOf(new maker[name]("", ""), checker), want);
  }
  const lookalike = Object.assign(new Error(), { name: "NotAcquiredError", reason: "LOCK_HELD" });
  for (const value of [undefined, null, 0, "LostError", Object.create(null), lookalike]) assert.deepEqual(classesOf(value, copy), []);
});

test("a program's subclass matches only its own instances", () => {
  class Busy extends original.NotAcquiredError {
    override name = "Busy";
  }
  class Sibling extends original.NotAcquiredError {}
  assert.deepEqual(classesOf(new Busy("", ""), copy), ["DistlockError", "NotAcquiredError"]);
  const errors = [Busy, Sibling, original.NotAcquiredError, copy.NotAcquiredError].map((kind) => new kind("", ""));
  assert.deepEqual(errors.map((error) => error instanceof Busy), [true, false, false, false]);
});

test("a client and a guard from different copies work together", async () => {
  await using client = new copy.Distlock(server.url);
  await using lock = await client.acquire("job");
  await assert.rejects(client.acquire("job", { wait: 0 }), original.NotAcquiredError);
  const guard = new original.RedisGuard({ eval: async () => ["stale", "", lock.token + 1] });
  await assert.rejects(guard.admit(lock, "job"), copy.StaleError);
});

test("all guards add one error listener to a connection", async () => {
  const connection = Object.assign(new pg.Client(), { query: () => Promise.reject(new Error("not connected")) });
  const lock = { pass: () => ({ token: 1, floor: 1 }) };
  for (const { PostgresGuard } of [original, copy, original]) {
    await assert.rejects(new PostgresGuard().write(connection, lock, "job", () => undefined), /not connected/);
    await assert.rejects(new PostgresGuard().admit(connection, lock, "job"), /not connected/);
  }
  assert.equal(connection.listenerCount("error"), 1);
});

test("a guard refuses a connection on which another copy is writing, and sends nothing", async (t) => {
  const query = t.mock.fn(() => new Promise<never>(() => undefined));
  const connection = Object.assign(new pg.Client(), { query });
  const lock = { pass: () => ({ token: 1, floor: 1 }) };
  void new original.PostgresGuard().write(connection, lock, "a", () => undefined);
  query.mock.mockImplementationOnce(() => Promise.reject(new Error("the second write sent a statement")), 1);
  await assert.rejects(new copy.PostgresGuard().write(new Proxy(connection, {}), lock, "b", () => undefined), { name: "InvalidError", lock: "b" });
});
