// The pauses between attempts, dials and renewals, in milliseconds. They are random, so that clients do not retry together.

import { now } from "../clock.js";

const MIN_PAUSE = 10;
const MAX_PAUSE = 1000;
const MIN_DIAL_PAUSE = 25;
const MAX_DIAL_PAUSE = 500;
const MAX_RENEWAL_PAUSE = 2000;
const MIN_STREAM_PAUSE = 250;
const MAX_STREAM_PAUSE = 30_000;
/** After this time, a wait or watch counts as accepted by its server. */
export const MIN_QUEUED = 250;

/** Returns a random time from half of a pause to all of it. */
export function jitter(pause: number): number {
  return pause * (0.5 + Math.random() / 2);
}

/** Paces one call: it tries each endpoint, then pauses for a third to two thirds of the time that it has been failing. */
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
    return jitter(Math.min(Math.max((now() - this.#since) * 2 / 3, 2 * MIN_PAUSE), MAX_PAUSE));
  }
}

/**
 * Spaces out the dials of one endpoint whose connections fail, however many calls need it. Its pauses are half those
 * of Backoff, so that it rarely delays a single call.
 */
export class DialLimit {
  /** Why the last connection failed. */
  error = "";
  #since = 0;
  #lastFailure = -Infinity;
  #nextDial = -Infinity;

  allowsDial(): boolean {
    return now() >= this.#nextDial;
  }

  /** Ignores a request that started before the last failure, because a series of slow failures would block every dial. */
  failed(error: string, started: number): void {
    if (started < this.#lastFailure) return;
    const time = now();
    this.#lastFailure = time;
    if (time > this.#nextDial + MAX_RENEWAL_PAUSE) this.#since = time; // no call has been retrying, so this is a new outage
    this.error = error;
    this.#nextDial = time + jitter(Math.min(Math.max((time - this.#since) / 3, 2 * MIN_DIAL_PAUSE), MAX_DIAL_PAUSE));
  }

  reset(): void {
    this.#nextDial = -Infinity;
  }
}

/** Returns the pause after a failed stream, given how many had failed before it. */
export function streamPause(failures: number): number {
  return jitter(Math.min(MIN_STREAM_PAUSE * 2 ** failures, MAX_STREAM_PAUSE));
}

/**
 * Returns the pause after a failed renewal: about a tenth of the time that the lease has left. `urgent` means that a
 * caller waits for the renewal, or that a hold may end before the lease does.
 */
export function renewalPause(ttl: number, left: number, urgent: boolean): number {
  const available = urgent ? Math.min(left, ttl / 2, 4000) : left;
  const floor = Math.min(ttl / 5, 3000); // otherwise the rate would grow without limit near the deadline
  return jitter(Math.min((Math.max(available, floor) * 2) / 15, MAX_RENEWAL_PAUSE));
}
