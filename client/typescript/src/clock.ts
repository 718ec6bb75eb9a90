// The clock that measures leases. Both threads read the same time, which includes system suspend.
//
// process.hrtime is common to all threads, and counts suspend on macOS and Windows. On Linux it
// does not, but the uptime does, so the clock adds the difference between the two.

import { uptime } from "node:os";

const hrtime = process.hrtime.bigint.bind(process.hrtime);

/** The largest difference that either thread has measured, in milliseconds. */
let offset: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8)).fill(process.platform === "linux" ? -(2n ** 62n) : 0n);

/** The wall clock's lead over hrtime when this thread last measured the difference. */
let wallLead = -Infinity;

/** Returns the state that a worker thread must pass to joinClock. */
export function shareClock(): BigInt64Array {
  return offset;
}

/** Makes this thread's clock agree with that of the thread that called shareClock. */
export function joinClock(shared: BigInt64Array): void {
  offset = shared;
  wallLead = -Infinity;
}

/** Returns monotonic milliseconds. */
export function now(): number {
  const time = monotonic();
  // Reading the uptime is slow. A suspend also makes the wall clock jump, which is cheap to detect.
  if (process.platform === "linux" && Math.abs(Date.now() - time - wallLead) > 5) {
    wallLead = Date.now() - time;
    raiseOffset(BigInt(Math.floor(uptime() * 1000 - monotonic())));
  }
  return time + Number(Atomics.load(offset, 0));
}

/** Returns a number that grows with each suspend. */
export function clockOffset(): bigint {
  now();
  return Atomics.load(offset, 0);
}

function monotonic(): number {
  return Number(hrtime() / 1000n) / 1000;
}

function raiseOffset(measured: bigint): void {
  for (let known = Atomics.load(offset, 0); known < measured; known = Atomics.load(offset, 0)) {
    Atomics.compareExchange(offset, 0, known, measured);
  }
}
