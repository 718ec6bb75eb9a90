// TLS, client certificates and tokens.

import assert from "node:assert/strict";
import { chmodSync, copyFileSync, readFileSync, writeFileSync } from "node:fs";
import http from "node:http";
import { join } from "node:path";
import * as file from "node:test";
import { test } from "node:test";
import { Distlock } from "@distlock/client";
import { binary, connect, listen, proxy, run, serve, tempDir } from "./helpers.mjs";

const dir = tempDir();
const at = (name: string): string => join(dir, name);
const cli = async (...args: string[]): Promise<string> => (await run(binary, args, { cwd: dir })).stdout;
for (const args of [["init"], ["server", "--host", "127.0.0.1"], ["client", "billing"], ["client", "ops"]]) await cli("cert", ...args, "--dir", ".");
const tokens = [await cli("token", "new", "ci", "--tokens", "tokens"), await cli("token", "new", "cd", "--tokens", "tokens")];
const policy = {
  roles: { orders: { rules: [{ prefix: "orders/", allow: ["acquire", "read"] }] } },
  bindings: [{ role: "orders", principals: ["cert:billing", "cert:ops", "token:ci", "token:cd"] }],
};
writeFileSync(at("policy.yaml"), JSON.stringify(policy));
const server = await serve(file, "--tls-cert", at("server.crt"), "--tls-key", at("server.key"), "--tls-client-ca", at("ca.crt"), "--policy", at("policy.yaml"), "--tokens", at("tokens"));
const ca = at("ca.crt");

function principal(client: Distlock): Promise<string> {
  return client.using("orders/1", {}, async () => (await client.get("orders/1")).holders[0].principal);
}

test("the token file is reloaded, unless it is half written", async (t) => {
  const tokenFile = at("token");
  writeFileSync(tokenFile, tokens[0], { mode: 0o600 });
  const client = connect(t, server.url, { tls: { ca }, tokenFile });
  assert.equal(await principal(client), "token:ci");
  await assert.rejects(client.acquire("secrets/1"), { name: "DeniedError", lock: "secrets/1", reason: "PERMISSION_DENIED" });
  writeFileSync(tokenFile, "");
  assert.equal(await principal(client), "token:ci");
  writeFileSync(tokenFile, tokens[1]);
  assert.equal(await principal(client), "token:cd");
  writeFileSync(tokenFile, "x".repeat(43));
  await assert.rejects(client.acquire("orders/1"), { name: "UnauthenticatedError", reason: "TOKEN_UNKNOWN" });
  chmodSync(tokenFile, 0o644);
  assert.throws(() => new Distlock(server.url, { tokenFile }), /any user can read .*; run chmod 600/);
});

test("a call is repeated if its token was replaced in transit", async (t) => {
  const tokenFile = at("rotated");
  const seen: unknown[] = [];
  const rotating = http.createServer(({ headers: { authorization } }, response) => {
    seen.push(authorization);
    if (authorization === "Bearer valid") return response.end("{}");
    writeFileSync(tokenFile, "valid");
    response.writeHead(401).end(JSON.stringify({ code: 16, reason: "TOKEN_EXPIRED", message: "the token has expired" }));
  });
  writeFileSync(tokenFile, "expired", { mode: 0o600 });
  await connect(t, `http://127.0.0.1:${await listen(t, rotating)}`, { tokenFile }).forceRelease("a"); // retried only if it had no effect
  assert.deepEqual(seen.filter((token, i) => token !== seen[i - 1]), ["Bearer expired", "Bearer valid"]);
});

test("files may have a byte order mark", async (t) => {
  const utf16 = (text: string): Buffer => Buffer.from(text, "utf16le");
  for (const encode of [(text: string) => Buffer.from(text), utf16, (text: string) => utf16(text).swap16()]) {
    writeFileSync(at("marked.crt"), encode("\ufeff" + readFileSync(ca, "utf8")));
    writeFileSync(at("marked"), encode("\ufeff" + tokens[0]), { mode: 0o600 });
    assert.equal(await principal(connect(t, server.url, { tls: { ca: at("marked.crt") }, tokenFile: at("marked") })), "token:ci");
  }
});

test("a new connection uses the current certificate, unless it does not match its key", async (t) => {
  const route = await proxy(t, server);
  const tls = { ca, cert: at("current.crt"), key: at("current.key") };
  copyFileSync(at("billing.crt"), tls.cert);
  copyFileSync(at("billing.key"), tls.key);
  const client = connect(t, route.url, { tls, unary: true }); // a stream could be dialed between two steps
  assert.equal(await principal(client), "cert:billing");
  copyFileSync(at("ops.crt"), tls.cert);
  route.redirect(server);
  assert.equal(await principal(client), "cert:billing");
  assert.throws(() => new Distlock(server.url, { tls }), /are not a certificate and its key/);
  copyFileSync(at("ops.key"), tls.key);
  route.redirect(server);
  assert.equal(await principal(client), "cert:ops");
});

test("TLS files are refused on a Bun that would ignore them", (t) => {
  t.after(() => delete process.versions.bun);
  for (const bun of ["1.2.23", "1.3.14"]) {
    process.versions.bun = bun;
    for (const tls of [{ ca }, { cert: at("ops.crt"), key: at("ops.key") }]) assert.throws(() => new Distlock(server.url, { tls }), /upgrade to Bun 1\.4/);
    new Distlock(server.url, { tls: {} });
  }
  for (const bun of ["1.4.0", "1.10.0", "2.0.0"]) {
    process.versions.bun = bun;
    new Distlock(server.url, { tls: { ca } });
  }
});

test("a TLS mismatch ends even an unlimited wait", async (t) => {
  await cli("cert", "init", "--dir", "other");
  await cli("cert", "client", "billing", "--dir", "other");
  await assert.rejects(connect(t, server.url).acquire("orders/1"), /cannot verify the server's certificate .*; check tls.ca/);
  await assert.rejects(connect(t, server.url.replace("https", "http")).acquire("orders/1"), /requires TLS; use https:/);
  await assert.rejects(connect(t, server.url.replace("127.0.0.1", "localhost"), { tls: { ca } }).acquire("orders/1"), /not valid for this host name/);
  const tls = { ca, cert: at("other/billing.crt"), key: at("other/billing.key") };
  await assert.rejects(connect(t, server.url, { tls }).acquire("orders/1"), /rejected the client certificate/);
});

test("the client trusts the system's CAs if the program does", async () => {
  const program = `
    import { Distlock } from "@distlock/client";
    await using client = new Distlock(${JSON.stringify(server.url)}, { bearerToken: ${JSON.stringify(tokens[0].trim())} });
    console.log(await client.get("orders/1").then(() => "trusted", (error) => error.name));`;
  for (const [NODE_OPTIONS, flags, want] of [
    ["", [], "UnavailableError"],
    ["", ["--use-system-ca"], "trusted"],
    ["--no-warnings --use-system-ca", [], "trusted"],
    ["--use-system-ca", ["--no-use-system-ca"], "UnavailableError"],
  ] as const) {
    const env = { ...process.env, NODE_OPTIONS, SSL_CERT_FILE: ca };
    const { stdout } = await run(process.execPath, [...flags, "--input-type=module", "--eval", program], { env, cwd: import.meta.dirname });
    assert.equal(stdout.trim(), want, `NODE_OPTIONS=${NODE_OPTIONS} node ${flags.join(" ")}`);
  }
});
