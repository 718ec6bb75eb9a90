// JWTs. Removing a token's key stands in for its expiry, so that the test does not depend on time.

import assert from "node:assert/strict";
import { generateKeyPairSync, sign } from "node:crypto";
import { chmodSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import type { LockEvent } from "@distlock/client";
import { connect, serve, tempDir } from "./helpers.mjs";

const dir = tempDir();
const keys = { old: generateKeyPairSync("ed25519"), new: generateKeyPairSync("ed25519") };
type KeyId = keyof typeof keys;

/** Replaces a file with mode 0644, as Kubernetes does, and returns its path. */
function write(name: string, text: string): string {
  writeFileSync(join(dir, "next"), `${text}\n`);
  chmodSync(join(dir, "next"), 0o644);
  renameSync(join(dir, "next"), join(dir, name));
  return join(dir, name);
}

function publish(...ids: KeyId[]): void {
  write("keys.json", JSON.stringify({ keys: ids.map((kid) => ({ kid, ...keys[kid].publicKey.export({ format: "jwk" }) })) }));
}

function mount(sub: string, kid: KeyId): string {
  const header = { alg: "EdDSA", kid };
  const claims = { iss: "test", aud: "distlock", sub, exp: 2 ** 33 };
  const text = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return write(sub, `${text}.${sign(null, Buffer.from(text), keys[kid].privateKey).toString("base64url")}`);
}

async function next(events: AsyncIterator<LockEvent>): Promise<LockEvent> {
  const result = await events.next();
  assert.ok(!result.done, "the watch ended");
  return result.value;
}

test("a hold, a wait and a watch outlive their JWT", async (t) => {
  publish("old", "new");
  const issuers = write("issuers.yaml", "issuers: [{name: test, issuer: test, audience: distlock, keys: keys.json}]");
  const server = await serve(t, "--issuers", issuers, "--policy", write("policy.yaml", 'bindings: [{role: operator, principals: ["*"]}]'));
  const pod = connect(t, server.url, { tokenFile: mount("pod", "old") });
  const rival = connect(t, server.url, { tokenFile: mount("rival", "new") });
  const stale = connect(t, server.url, { tokenFile: mount("stale", "old") });
  const [held, blocking] = [await pod.acquire("held"), await rival.acquire("wanted")];
  const { revision } = await rival.get("wanted");
  const events = pod.watch("wanted", { fromRevision: revision + 1 });
  const staleEvents = stale.watch("wanted", { fromRevision: revision + 1 });
  const wait = pod.acquire("wanted", { wait: "10m" });
  assert.equal((await next(events)).kind, "queued");
  assert.equal((await next(staleEvents)).kind, "queued");

  mount("pod", "new");
  publish("new");
  server.signal("SIGHUP");
  await assert.rejects(next(staleEvents), { name: "UnauthenticatedError" });
  await blocking.release();
  assert.equal((await next(events)).kind, "ended");
  const granted = await next(events);
  assert.deepEqual([granted.kind, granted.token], ["granted", (await wait).token]);
  assert.equal((await pod.get("held")).holders[0].principal, "jwt:test:pod");
  await held.release();
});
