// A value that a view fetches repeatedly.

import { Failure } from './api.js';

/** @template T */
export class Poll {
  /** @type {?T} the last result, which outlasts a failure */
  value = null;
  /** @type {?Failure} */
  failure = null;

  #fetch;
  #interval;
  #paint;
  #due = 0;

  /** @param {() => Promise<T>} fetch @param {number} interval in ms @param {() => void} paint */
  constructor(fetch, interval, paint) {
    [this.#fetch, this.#interval, this.#paint] = [fetch, interval, paint];
  }

  /** Fetches the value if that is due. A slow fetch lengthens the interval, to limit the load on the server. */
  async tick() {
    const begun = performance.now();
    if (begun < this.#due || document.hidden) return;
    this.#due = Infinity;
    try {
      [this.value, this.failure] = [await this.#fetch(), null];
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      this.failure = error;
    } finally {
      const pause = this.failure ? 0 : 10 * (performance.now() - begun);
      this.#due = begun + Math.max(this.#interval, pause);
      this.#paint();
    }
  }
}
