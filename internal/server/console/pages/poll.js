// A value that a view fetches repeatedly.

import { Failure } from './api.js';

/** @template T */
export class Poll {
  /** @type {?T} the last result, which outlasts a failure */
  value = null;
  /** @type {?Failure} */
  failure = null;
  fetchedAt = 0; // when the value was requested, by Date.now

  #fetch;
  #interval;
  #maxInterval;
  #paint;
  #due = 0;

  /** @param {() => Promise<T>} fetch @param {number} interval in ms @param {() => void} paint @param {number} maxInterval in ms */
  constructor(fetch, interval, paint, maxInterval = Infinity) {
    [this.#fetch, this.#interval, this.#paint, this.#maxInterval] = [fetch, interval, paint, maxInterval];
  }

  /** Fetches the value if that is due. A slow fetch lengthens the interval, to limit the load on the server. */
  async tick() {
    const begun = performance.now(), now = Date.now();
    if (begun < this.#due || document.hidden) return;
    this.#due = Infinity;
    try {
      [this.value, this.failure, this.fetchedAt] = [await this.#fetch(), null, now];
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      this.failure = error;
    } finally {
      const pause = this.failure ? 0 : Math.min(10 * (performance.now() - begun), this.#maxInterval);
      this.#due = begun + Math.max(this.#interval, pause);
      this.#paint();
    }
  }
}
