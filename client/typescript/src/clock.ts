// The clock that measures leases. Both threads read the same time, which includes system suspend.
//
// It avoids the global `performance` and process.hrtime, which fake timers replace. On some runtimes,
// each thread's monotonic clock has its own origin, so the worker adopts the caller's from the
// timestamps on its requests. It then lags by the shortest delivery time, which only shortens locks.
//
// On Linux, the monotonic clock stops during suspend but the uptime does not, so the clock adds the
// difference between the two.

import { uptime } from "node:os";
import { performance } from "node:perf_hooks";

const elapsed = performance.now.bind(performance);
const linux = process.platform === "linux";

/** The largest difference that either thread has measured, in milliseconds. */
let offset: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8)).fill(linux ? -(2n ** 62n) : 0n);

/** How far the caller's monotonic clock is known to be ahead of this thread's. */
let callerLead = 0;

/** The wall clock's lead over this thread's monotonic clock when it last measured the difference. */
let wallLead = -Infinity;

/** Returns the state that a worker thread must pass to joinClock. */
export function shareClock(): BigInt64Array {
  now(); // takes the first measurement
  return offset;
}

/** Makes this thread follow the clock of the thread that called shareClock. Call syncClock before reading it. */
export function joinClock(shared: BigInt64Array): void {
  offset = shared;
  callerLead = -Infinity;
  wallLead = Date.now() - elapsed();
}

/** Advances this thread's clock to a timestamp from the caller's thread, if it is behind. */
export function syncClock(callerTimestamp: number): void {
  callerLead = Math.max(callerLead, callerTimestamp - elapsed());
}

/** Returns monotonic milliseconds without suspend. */
export function timestamp(): number {
  return elapsed() + callerLead;
}

/** Returns monotonic milliseconds. */
export function now(): number {
  const time = elapsed();
  // Reading the uptime is slow. A suspend also makes the wall clock jump, which is cheap to detect.
  if (linux && Math.abs(Date.now() - time - wallLead) > 5) {
    wallLead = Date.now() - time;
    raiseOffset(BigInt(Math.floor(uptime() * 1000 - timestamp())));
  }
  return time + callerLead + Number(Atomics.load(offset, 0));
}

/** Returns a number that grows with each suspend. */
export function clockOffset(): bigint {
  now();
  return Atomics.load(offset, 0);
}

function raiseOffset(measured: bigint): void {
  for (let known = Atomics.load(offset, 0); known < measured; known = Atomics.load(offset, 0)) {
    Atomics.compareExchange(offset, 0, known, measured);
  }
}
