// Virtual time for the tests of the worker's modules.

import type { TestContext } from "node:test";
import clock from "../src/clock.js";

const realImmediate = setImmediate;
let time = 0;

/** Lets promises settle and batches flush. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => realImmediate(resolve));
}

/** Advances the lease clock without running any timer, as when the thread is stopped. */
export function stall(milliseconds: number): void {
  time += milliseconds;
}

/** Replaces setTimeout and the lease clock for one test, and returns a function that advances both in steps. */
export function virtualTime(t: TestContext, step = 50): (milliseconds: number) => Promise<void> {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  t.mock.method(clock, "now", () => time);
  return async (milliseconds) => {
    for (let left = milliseconds; left > 0; left -= step) {
      stall(Math.min(left, step));
      t.mock.timers.tick(Math.min(left, step));
      await nextTurn();
    }
    await nextTurn();
  };
}
