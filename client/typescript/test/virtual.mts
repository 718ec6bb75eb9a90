// Virtual time for the tests of the worker's modules.

import type { TestContext } from "node:test";
import { syncClock, timestamp } from "../src/clock.js";

const realImmediate = setImmediate;

/** Lets promises settle and batches flush. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => realImmediate(resolve));
}

/** Advances the lease clock without running any timer, as when the thread is stopped. */
export function stall(milliseconds: number): void {
  syncClock(timestamp() + milliseconds);
}

/** Replaces setTimeout for one test, and returns a function that advances it together with the lease clock. */
export function virtualTime(t: TestContext): (milliseconds: number) => Promise<void> {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  return async (milliseconds) => {
    for (let left = milliseconds; left > 0; left -= 50) {
      stall(Math.min(left, 50));
      t.mock.timers.tick(Math.min(left, 50));
      await nextTurn();
    }
    await nextTurn();
  };
}
