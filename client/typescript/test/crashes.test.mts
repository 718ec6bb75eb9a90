// What a scope reports if its work does not get to finish.

import assert from "node:assert/strict";
import * as file from "node:test";
import { test } from "node:test";
import type { Outcome } from "@distlock/client";
import { aborted, connect, event, packageDir, run, serve } from "./helpers.mjs";

const server = await serve(file);
const other = connect(file, server.url);
const { revision } = await other.get("any");

async function outcomeOf(name: string): Promise<Outcome | undefined> {
  return (await event(other, name, "ended", revision)).outcome ?? undefined;
}

for (const [name, ending, code, detail] of [
  ["exception", "setImmediate(() => { throw new Error(); })", 1, "exit 1"],
  ["rejection", "Promise.reject(new Error())", 1, "exit 1"],
  ["exit", "process.exit(255)", 255, "exit 255"],
  ["clean", "process.exit(0)", 0, undefined],
  ["signal", "process.on('SIGTERM', () => process.exit(143)); process.kill(process.pid)", 143, undefined],
] as const) {
  test(`an exit during work reports ${detail ?? "no outcome"}: ${name}`, async () => {
    const program = `
      const client = new (require("@distlock/client").Distlock)(process.argv[1]);
      const start = (owner, scope, key, options) => new Promise((began) => owner[scope]("${name}/" + key, options, (_, lock) => new Promise(() => began(lock))));
      (async () => {
        await start(client, "using", "using", { atLeast: "1h" });
        await start(client, "elect", "elect", {});
        await start(await client.lease(), "using", "lease", {});
        (await start(client, "using", "own", {})).setOutcome({ succeeded: true, detail: "own" });
        await client.acquire("${name}/plain");
        ${ending};
      })();`;
    const result = await run(process.execPath, ["-e", program, server.url], { cwd: packageDir }).catch((error) => error);
    assert.equal(result.code ?? 0, code, result.stderr);
    for (const key of ["using", "elect", "lease"]) assert.deepEqual(await outcomeOf(`${name}/${key}`), detail && { succeeded: false, detail }, key);
    assert.deepEqual(await outcomeOf(`${name}/own`), { succeeded: true, detail: "own" });
    assert.equal(await outcomeOf(`${name}/plain`), undefined);
    await assert.rejects(other.acquire(`${name}/using`, { wait: 0 }), { name: "NotAcquiredError" });
  });
}

test("a leader that its own timeout stops has not succeeded", async () => {
  const cancel = new AbortController();
  await other.elect("timeout", { signal: cancel.signal }, (signal) => (cancel.abort(new DOMException("", "TimeoutError")), aborted(signal)));
  assert.equal(await outcomeOf("timeout"), undefined);
});
