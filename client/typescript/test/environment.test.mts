// Distlock.fromEnv, the default URL, and the test server.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import { beforeEach, test } from "node:test";
import { Worker } from "node:worker_threads";
import { Distlock } from "@distlock/client";
import { startServer } from "@distlock/client/testing";
import { buildSync } from "esbuild";
import { connect, packageDir, run } from "./helpers.mjs";

function setVariables(variables: Record<string, string>): void {
  for (const name of Object.keys(process.env)) if (name.startsWith("DISTLOCK_") && name !== "DISTLOCK_BINARY") delete process.env[name];
  for (const [name, value] of Object.entries(variables)) process.env[`DISTLOCK_${name}`] = value;
}

beforeEach(() => setVariables({}));

test("fromEnv connects to a test server, which ignores the variables", async (t) => {
  setVariables({ TLS_CERT: "missing.crt" });
  await using server = await startServer();
  setVariables({ URL: server.url, ENDPOINTS: server.endpoint, TLS: "", TIMEOUT: "600" });
  await using client = Distlock.fromEnv({ owner: "ann" });
  await using lock = await client.acquire("a");
  const [{ owner, token }] = (await connect(t, server.url).get("a")).holders;
  assert.deepEqual([owner, token], ["ann", lock.token]);
});

test("a bearer token needs TLS, excludes a token file, and is never shown", () => {
  setVariables({ URL: "http://locks.invalid", BEARER_TOKEN: "secret" });
  assert.throws(() => Distlock.fromEnv(), /bearerToken: cannot send a token to http:\/\/locks.invalid without TLS/);
  setVariables({});
  assert.throws(() => new Distlock(undefined, { bearerToken: "secret", tokenFile: "token" }), /together with tokenFile/);
  for (const bearerToken of ["", "a secret"]) assert.throws(() => new Distlock(undefined, { bearerToken }), { message: "bearerToken: must contain exactly one token" });
});

test("a test server reports why it failed, and does not keep its process alive", async () => {
  await assert.rejects(startServer("--no-such-flag"), /failed to start:\n.*no-such-flag/);
  await run(process.execPath, ["-e", 'require("@distlock/client/testing").startServer()'], { cwd: packageDir });
});

for (const kind of ["process", "thread"]) {
  test(`a test server ends with a ${kind} that runs no exit handler`, async () => {
    const program = `require(${JSON.stringify(`${packageDir}/dist/testing.js`)}).startServer().then(({ url }) => console.log(url)); setInterval(() => {}, 1e6);`;
    const owner = kind === "thread" ? new Worker(program, { eval: true, stdout: true }) : spawn(process.execPath, ["-e", program]);
    const url = String(await once(owner.stdout, "data")).trim();
    if (owner instanceof Worker) await owner.terminate();
    else owner.kill("SIGKILL");
    await assert.rejects(async () => {
      for (;;) await once(net.connect(Number(new URL(url).port), "127.0.0.1").resume(), "close");
    }, { code: /ECONNREFUSED|ECONNRESET/ });
  });
}

test("a test server starts with any log settings", async (t) => {
  setVariables({ LOG_FORMAT: "json", LOG_LEVEL: "error" });
  await using server = await startServer("--log-format=json", "--log-level=error");
  assert.deepEqual((await connect(t, server.url).get("a")).holders, []);
});

test("a test server without a binary says how to get one", async () => {
  const env = { ...process.env, DISTLOCK_BINARY: "no-such-distlock" };
  const starting = run(process.execPath, ["-e", 'require("@distlock/client/testing").startServer()'], { cwd: packageDir, env });
  await assert.rejects(starting, /cannot run no-such-distlock .*DISTLOCK_BINARY.*install\.md#build-the-binary-with-docker/);
});

test("the variables become URLs and options", async () => {
  const [bundle] = buildSync({ absWorkingDir: packageDir, entryPoints: ["src/environment.ts"], bundle: true, platform: "node", format: "esm", write: false })
    .outputFiles;
  const { fromEnvironment } = await import(`data:text/javascript,${encodeURIComponent(bundle.text)}`);
  const read = (options: object): unknown => JSON.parse(JSON.stringify(fromEnvironment(options)));
  assert.deepEqual(read({}), [["http://localhost:50080"], {}]);
  setVariables({ ENDPOINTS: "a.invalid:50051, [::2]:50051", TLS: "false", TLS_CA: "ca.crt", TOKEN_FILE: "ci.token", TIMEOUT: "2.5" });
  const urls = ["https://a.invalid:50080", "https://[::2]:50080"];
  assert.deepEqual(read({}), [urls, { tls: { ca: "ca.crt" }, tokenFile: "ci.token", timeout: 2500 }]);
  const options = { tls: {}, tokenFile: "cd.token", timeout: "1s" };
  assert.deepEqual(read(options), [urls, options]);
});

test("a mistake names its variable, and never selects localhost", () => {
  const mistakes = ["URL=", "URL=a.invalid:50080", "ENDPOINTS=", "ENDPOINTS=localhost:7000", "CONTEXT=prod", "TLS=yes", "TLS_CERT=a.crt", "TIMEOUT=0"];
  for (const [name, value] of mistakes.map((mistake) => mistake.split("="))) {
    setVariables({ [name]: value });
    assert.throws(() => Distlock.fromEnv(), { name: "InvalidError", message: new RegExp(`^DISTLOCK_${name}: `) });
  }
});

test("the default URL is refused if a variable names another server", () => {
  const others = ["ENDPOINTS=a.invalid:50051", "ENDPOINTS=localhost:7000", "URL=http://a.invalid:50080", "URL=http://localhost:50080/other", "URL=nonsense"];
  for (const [name, value] of others.map((other) => other.split("="))) {
    setVariables({ URL: "", [name]: value });
    assert.throws(() => new Distlock(), { name: "InvalidError", message: new RegExp(`^DISTLOCK_${name}: .*Distlock.fromEnv`) });
    new Distlock("http://localhost:50080");
  }
});

test("a variable may name the default server in any spelling", () => {
  const spellings = {
    ENDPOINTS: ["", " ", "LocalHost:50051", ":50051", "[::1]:50051", "dns:///localhost:50051", "a.invalid:50051, 127.0.0.1:50051"],
    URL: ["", "http://127.0.0.1:50080/", "HTTP://LOCALHOST:50080", "http://[0:0:0:0:0:0:0:1]:50080"],
  };
  for (const [name, values] of Object.entries(spellings)) {
    for (const value of values) {
      setVariables({ [name]: value });
      new Distlock(); // connects only on first use
    }
  }
});
