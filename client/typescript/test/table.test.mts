import assert from "node:assert/strict";
import { test } from "node:test";
import { Table } from "../src/table.js";

test("an iteration skips the entries that are deleted during it", () => {
  const table = new Table<string>();
  for (const [id, value] of ["a", "b", "c"].entries()) table.set(id, value);
  const seen: [number, string][] = [];
  for (const entry of table) {
    seen.push(entry);
    table.delete(1);
  }
  assert.deepEqual(seen, [[0, "a"], [2, "c"]]);
  assert.deepEqual([table.size, table.get(1), [...table.values()]], [2, undefined, ["a", "c"]]);
});
