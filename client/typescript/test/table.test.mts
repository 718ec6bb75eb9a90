import assert from "node:assert/strict";
import { test } from "node:test";
import v8 from "node:v8";
import vm from "node:vm";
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

test("an iteration survives the copies that many deletions cause", () => {
  const table = new Table<number>();
  const ids = Array.from({ length: 3000 }, (_, i) => i);
  for (const id of ids) table.set(id, id);
  const seen: number[] = [];
  for (const id of table.values()) {
    seen.push(id);
    if (id % 100 !== 0) table.delete(id);
    table.delete(id + 1);
  }
  assert.deepEqual(seen, ids.filter((id) => id % 2 === 0));
  assert.deepEqual([...table.values()], ids.filter((id) => id % 100 === 0));
});

test("the values that have left a long-lived table do not wait for a full collection", () => {
  v8.setFlagsFromString("--expose-gc");
  const collect = vm.runInNewContext("gc") as (options?: { type: "minor" }) => void;
  const table = new Table<number[]>();
  collect();
  collect(); // the table is in the old generation now
  const before = v8.getHeapStatistics().used_heap_size;
  for (let id = 0; id < 5000; id++) {
    table.set(id, Array<number>(250).fill(id));
    table.delete(id - 64);
  }
  collect({ type: "minor" });
  const kept = v8.getHeapStatistics().used_heap_size - before;
  assert.ok(kept < 2_000_000, `${kept} bytes survive for ${table.size} values of about 2,000 bytes`);
});
