// The warning about a JWT that nothing replaces.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ExpiryWarning } from "../src/expiry.js";
import { connect, serve, tempDir } from "./helpers.mjs";

function jwt(iat: number, lifetime: number): string {
  return `e30.${Buffer.from(JSON.stringify({ iat, exp: iat + lifetime })).toString("base64url")}.c2ln`;
}

test("a JWT causes one warning unless it is rotated", () => {
  for (const [lifetime, rotation, notice] of [[300, 165, 50], [600, 569, 30], [3600, 2969, 630]]) {
    let [now, expires] = [1000, 0];
    const notices: number[] = [];
    const warning = new ExpiryWarning("file", () => notices.push(expires - now));
    for (const duration of [rotation, rotation, 2 * lifetime]) {
      const token = jwt(now, lifetime);
      expires = now + lifetime;
      for (const end = now + duration; now <= end; now++) warning.check(token, now * 1000);
    }
    assert.deepEqual(notices, [notice]);
  }
});

test("other and expired tokens cause no warning", () => {
  const warning = new ExpiryWarning("file", (message) => assert.fail(message));
  for (const token of ["dlk_secret", "a.b.c", "e30.e30.c2ln", "e30.bnVsbA.c2ln", jwt(1000, 300)]) warning.check(token, Date.now());
});

test("onWarning receives the warning", async (t) => {
  const tokenFile = join(tempDir(), "token");
  writeFileSync(tokenFile, jwt(Date.now() / 1000 - 86_400, 90_000), { mode: 0o600 });
  const { url } = await serve(t);
  const kind = await new Promise((resolve) => {
    const client = connect(t, url, { tokenFile, onWarning: (warning) => resolve(warning.kind) });
    client.get("a").catch(() => undefined);
  });
  assert.equal(kind, "token-expiring");
});

test("a token that was given as a value needs a restart", async (t) => {
  const { url } = await serve(t);
  const message = await new Promise<string>((resolve) => {
    const client = connect(t, url, { bearerToken: jwt(Date.now() / 1000 - 86_400, 90_000), onWarning: (warning) => resolve(warning.message) });
    client.get("a").catch(() => undefined);
  });
  assert.match(message, /restart the program with a new token$/);
});
