// The pauses between attempts, dials and renewals, in milliseconds. They are random, so that clients do not retry together.
// client/conformance/rules/pauses.txt specifies roundPause, DialLimit and repeatAfter.

import { now } from "../clock.js";

const MIN_ROUND_PAUSE = 20;
const MAX_ROUND_PAUSE = 1000;
const MIN_DIAL_PAUSE = 50;
export const MAX_DIAL_PAUSE = 500;
/** The longest pause between dials that ask a load balancer for another member. */
export const MAX_REBALANCE_PAUSE = 5000;
/** If no call needs a dial for this long, the next one begins a new outage. */
const OUTAGE_GAP = 2000;
const MAX_RENEWAL_PAUSE = 2000;
const MIN_STREAM_PAUSE = 250;
const MAX_STREAM_PAUSE = 30_000;
/** After this time, a wait or watch counts as accepted by its server. */
export const MIN_QUEUED = 250;

/** Returns a random time from half of a pause to all of it. */
export function jitter(pause: number): number {
  return pause * (0.5 + Math.random() / 2);
}

/** Returns how long a call waits after failing for the given time, before jitter. */
export function roundPause(failing: number): number {
  return Math.min(Math.max((failing * 2) / 3, MIN_ROUND_PAUSE), MAX_ROUND_PAUSE);
}

/** Paces one call: it tries each endpoint, and then pauses. */
export class Backoff {
  #since?: number;
  /** The failures since the last pause. */
  #failures = 0;

  /**
   * Records a failed attempt, and returns the pause before the next. `waited` is how long the attempt lasted, if it was
   * a wait or watch. A long one had been working, for example until a proxy cut it, so its failure starts a new outage.
   */
  nextPause(endpoints = 1, waited = 0): number {
    if (this.#since === undefined || waited > MIN_QUEUED) this.#since = now();
    this.#failures++;
    if (this.#failures < endpoints) return 0;
    this.#failures = 0;
    return jitter(roundPause(now() - this.#since));
  }
}

/** Spaces out dials that many calls may ask for. Its pauses are half those of Backoff, so that it rarely delays a single call. */
export class DialLimit {
  #first = 0;
  #next = -Infinity;

  constructor(private readonly maxPause: number) {}

  /** Reports whether a dial is due, and if so records it. */
  allow(time: number, randomize: (pause: number) => number = jitter): boolean {
    if (time < this.#next) return false;
    if (time > this.#next + OUTAGE_GAP) this.#first = time;
    this.#next = time + randomize(Math.min(Math.max((time - this.#first) / 3, MIN_DIAL_PAUSE), this.maxPause));
    return true;
  }

  reset(): void {
    this.#next = -Infinity;
  }
}

/** Returns how long a renewal may be pending before it is repeated. */
export function repeatAfter(ttl: number): number {
  return ttl / 12;
}

/** Returns the pause after a failed stream, given how many had failed before it. */
export function streamPause(failures: number): number {
  return jitter(Math.min(MIN_STREAM_PAUSE * 2 ** failures, MAX_STREAM_PAUSE));
}

/** Returns the pause after a failed renewal, before jitter. It is longer while much time is left until the lease's deadline. */
export function renewalPause(ttl: number, left: number): number {
  return Math.max(Math.min((left - ttl / 3) / 4, MAX_RENEWAL_PAUSE), Math.min(ttl / 20, 500));
}
