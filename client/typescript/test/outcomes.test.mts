// Checks the client against the table of outcomes that all clients share.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fromResponse, isDefinite, Transient } from "../src/worker/failure.js";

interface Row {
  reason: string;
  code: number;
  outcome: "not executed" | "unknown" | "final";
  reconnect: boolean;
}

test("every reason has the outcome in the table", () => {
  const { reasons } = JSON.parse(readFileSync("../../proto/reason/reasons.json", "utf8")) as { reasons: Row[] };
  assert.ok(reasons.length > 0);
  for (const { reason, code, outcome, reconnect } of reasons) {
    const error = fromResponse(500, JSON.stringify({ code, reason, message: "failed" }));
    assert.equal(isDefinite(error), outcome === "final" && !reconnect, `${reason} is definite`);
    if (error instanceof Transient) assert.equal(error.unsent, outcome !== "unknown", `${reason} had no effect`);
  }
});
