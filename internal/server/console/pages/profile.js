// The server's contention profile for one prefix and period. It is refreshed less often the more it costs the server.

import { Failure, read, serverNow } from './api.js';

/**
 * @import { Gap } from './api.js'
 * @import { Period } from './period.js'
 * @typedef {{name: string, waited: string}} Share
 * @typedef {{lock: string, since: string, until: string, token: number}} Moment token is 0 if no hold is to blame
 * @typedef {{name: string, isPrefix: boolean, waited: string, waits: number, gaveUp: number, stillWaiting: number, olderWaits: number, holds: number,
 *   countedHolds: number, holders: Share[], noHolder?: string, unknownHolder?: string, locks: Share[], waitedByStep: string[],
 *   standbys: number, workloads: Share[], tooLow: boolean, worst?: Moment, sharedBy: number}} Row
 * @typedef {{rows: Row[], rowCount: number, total: Row, since: string, until: string, historySince: string, gaps: Gap[], shortened: boolean,
 *   refusals: {name: string, count: number, since: string}[]}} Contention
 */

const maxRows = 50;
const minPause = 5_000; // ms between two queries
const pausePerEntry = 0.3; // ms; an entry costs the server about 2 µs, so a console uses under 1% of a CPU

export class Profile {
  /** @type {?Contention} the last result, which outlasts a failure */
  value = null;
  /** @type {?Failure} */
  failure = null;
  fetchedAt = 0; // when the value was requested, by Date.now
  entriesRead = 0; // by the current or last query
  isLoading = false;

  #paint;
  #due = 0;
  #controller = new AbortController();

  /** @param {string} prefix @param {Period} period @param {() => void} paint */
  constructor(prefix, period, paint) {
    this.prefix = prefix;
    this.period = period;
    this.#paint = paint;
  }

  close() { this.#controller.abort(); }

  /** Refreshes the value if that is due. */
  async tick() {
    if (performance.now() >= this.#due && !document.hidden) await this.refresh();
  }

  async refresh() {
    if (this.isLoading) return;
    [this.isLoading, this.entriesRead] = [true, 0];
    const begun = Date.now(), isPast = this.period.end < serverNow() - minPause;
    try {
      [this.value, this.failure, this.fetchedAt] = [await this.#query(), null, begun];
    } catch (error) {
      if (this.#controller.signal.aborted) return;
      if (!(error instanceof Failure)) throw error;
      this.failure = error;
    }
    this.isLoading = false;
    this.#due = isPast && !this.failure ? Infinity : performance.now() + Math.max(minPause, this.entriesRead * pausePerEntry);
    this.#paint();
  }

  /** @returns {Promise<Contention>} */
  async #query() {
    const { prefix, period } = this;
    const request = { prefix, since: new Date(period.start(serverNow())).toISOString(), until: period.until, limit: maxRows, progress: true };
    for (let continueToken = ''; ;) {
      const response = await read('locks/contention', { ...request, continueToken }, this.#controller.signal);
      this.entriesRead = response.entriesRead;
      continueToken = response.continueToken;
      if (!continueToken) return response;
      this.#paint();
    }
  }
}
