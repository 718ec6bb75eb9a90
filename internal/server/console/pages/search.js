// The search in the history, which adds finished locks to the lock list.

import { Failure, read, serverNow } from './api.js';
import { bdi, h } from './dom.js';
import { ago, command, count, localTime, milliseconds } from './format.js';
import { isUnannounced, notLoaded } from './outage.js';
import { describeResult, describeRun, resultOf } from './outcome.js';
import { containing, mark, refilter, to } from './views.js';

/**
 * @typedef {import('./api.js').Entry & {name: string}} Entry
 * @typedef {{entries: Entry[], gaps: import('./api.js').Gap[], since: string, nextPageToken: string}} Result
 */

const debounce = 200; // ms
const minRefreshInterval = 2_000; // ms
const restFactor = 100; // a search can read the whole history, so a refresh waits this many times as long as it took
const rowsPerStep = 50;
const pagesPerStep = 10; // limits a search that finds mostly live locks
const day = 86_400_000;
const periods = new Map([['24h', 'Last 24 hours'], ['168h', 'Last 7 days'], ['all', 'Whole history']]);

/** The entries of the search that has just closed. The next one shows those that match, so that typing does not flicker. @type {Entry[]} */
let inherited = [];

/** Searches the history for one filter of the lock list. */
export class HistorySearch {
  #app;
  #filter;
  #period;
  #entries;
  /** @type {?Result} */
  #result = null;
  /** @type {?Failure} */
  #failure = null;
  #steps = 1;
  #request = new AbortController();
  #timer;
  #version = 0; // of the live locks, when the last search began
  #nextRefresh = Infinity;
  /** Whether the user is waiting for a result. */
  pending = true;

  /** @param {{live: import('./live.js').Live, paint: () => void}} app @param {Record<string, string>} filter */
  constructor(app, filter) {
    this.#app = app;
    this.#filter = filter;
    this.#period = periods.has(filter.since) ? filter.since : '24h';
    const contains = containing(filter.search);
    this.#entries = inherited.filter(({ name }) => contains(name) && name.startsWith(filter.prefix ?? ''));
    this.#timer = setTimeout(() => this.#load(), debounce);
  }

  close() {
    clearTimeout(this.#timer);
    this.#request.abort();
    inherited = this.#entries;
    queueMicrotask(() => { inherited = []; });
  }

  /** Searches again if a lock may have finished since, or if a retry may succeed. */
  tick() {
    const isOutdated = this.#failure ? this.#failure.retryable && !this.#isUnavailable : this.#version !== this.#app.live.version;
    if (isOutdated && !document.hidden && performance.now() >= this.#nextRefresh) this.#load();
  }

  get #isUnavailable() { return this.#failure.unsupported || this.#failure.reason === 'NO_HISTORY'; }

  get #start() { return this.#period === 'all' ? 0 : serverNow() - milliseconds(this.#period); }

  /** @type {(entries: Entry[]) => Entry[]} */
  #withoutLive = entries => entries.filter(({ name }) => !this.#app.live.get(name));

  async #load() {
    this.#request.abort();
    this.#request = new AbortController();
    const { signal } = this.#request, begun = performance.now();
    [this.#version, this.#nextRefresh] = [this.#app.live.version, Infinity];
    const [result, failure] = await this.#fetch(signal).then(value => [value, null], error => [null, error]);
    if (signal.aborted) return;
    [this.#result, this.#failure, this.#entries, this.pending] = [result, failure, result?.entries ?? [], false];
    this.#nextRefresh = performance.now() + Math.max(minRefreshInterval, restFactor * (performance.now() - begun));
    this.#app.paint();
  }

  /** @param {AbortSignal} signal @returns {Promise<Result>} */
  async #fetch(signal) {
    const { search: contains, prefix } = this.#filter, rows = this.#steps * rowsPerStep;
    const query = { filter: 'locks', contains, prefix, since: new Date(this.#start).toISOString() };
    let result = null;
    for (let n = 0; n < this.#steps * pagesPerStep; n++) {
      const page = await readLocks({ ...query, pageSize: result ? 1000 : Math.min(2 * rows, 1000), pageToken: result?.nextPageToken }, signal);
      result = { ...page, entries: [...result?.entries ?? [], ...page.entries] };
      if (!page.nextPageToken || this.#withoutLive(result.entries).length >= rows) break;
    }
    return result;
  }

  /** Returns the rows to show, by name. @returns {{rows: Entry[], hasMore: boolean}} */
  select() {
    const all = this.#withoutLive(this.#entries), rows = all.slice(0, this.#steps * rowsPerStep);
    return { rows, hasMore: all.length > rows.length || Boolean(this.#result?.nextPageToken) };
  }

  /** Continues the list's count of live locks. @returns {string} */
  summary() {
    if (this.pending || this.#failure) return '';
    const { rows, hasMore } = this.select();
    return `, and ${count(rows.length)}${hasMore ? ' or more' : ''} finished`;
  }

  /** Says why locks may be missing. @param {boolean} isEmpty @returns {unknown} */
  #coverage(isEmpty) {
    if (isUnannounced(this.#failure)) return `Only live locks were searched: ${this.#failure.message}.`;
    if (this.#failure) return notLoaded;
    if (this.pending) return 'Searching the history…';
    const { since, gaps } = this.#result;
    return [
      isEmpty && ['No finished lock has “', bdi(this.#filter.search), '” in its name. '],
      Date.parse(since) > this.#start ? ['The history starts at ', localTime(since), '.']
        : ['The history reaches back to ', localTime(since), '; choose a longer period to search more of it.'],
      gaps.length > 0 && ' It is incomplete in this period, so a lock may be missing.',
    ];
  }

  #showMore() {
    this.#steps++;
    this.pending = true;
    this.#load();
    this.#app.paint();
  }

  /** @returns {Node} */
  render() {
    const { rows, hasMore } = this.select(), { search, prefix } = this.#filter, period = this.#period;
    const equivalent = command('lock history', prefix, '--contains', search, '--last', ...(period === 'all' ? [] : ['--since', period]));
    const onchange = ({ target }) => refilter('locks', { ...this.#filter, since: target.value });
    return h('section', { class: 'finished', key: 'finished', 'aria-labelledby': 'finished-title', 'aria-busy': String(this.pending) },
      h('header', {}, h('h2', { id: 'finished-title' }, 'Finished'),
        !(this.#failure && this.#isUnavailable) && h('select', { name: 'since', 'aria-label': 'Period to search', onchange },
          [...periods].map(([value, text]) => h('option', { value, selected: value === period }, text)))),
      rows.length > 0 && h('ol', {}, rows.map(row)),
      hasMore && h('p', {}, h('button', { type: 'button', onclick: () => this.#showMore() }, 'Show more')),
      h('p', { class: 'quiet' }, this.#coverage(!rows.length && !hasMore)),
      rows.length > 0 && equivalent && h('p', { class: 'quiet' }, h('code', {}, equivalent)));
  }
}

/** Reads a page. An older leader either rejects the filter or ignores it. @type {(query: object, signal: AbortSignal) => Promise<Result>} */
async function readLocks(query, signal) {
  const page = await read('locks/history', query, signal).catch(error => {
    if (!error.unsupported && error.metadata?.field !== 'filter') throw error;
  });
  if (page?.filter !== 'locks') throw new Failure({ message: 'the leader is too old to search its history; upgrade it' }, 501);
  return page;
}

/** Says how a lock's last entry ended. @type {(entry: Entry) => unknown} */
function describeEnd(entry) {
  if (entry.endUnknown) return mark('free', 'end unknown');
  if (!entry.endedAt) return mark('free', entry.token ? 'held when last searched' : 'requested when last searched');
  if (!entry.grantedAt) return mark('waiting', 'requested, but not granted');
  return resultOf(entry) === 'released' ? mark('free', 'released') : describeResult(entry);
}

/** Links to a timeline that includes a lock's last entry. @type {(entry: {name: string, endedAt?: string}) => string} */
export function timelineOf({ name, endedAt }) {
  const end = Date.parse(endedAt);
  return to.lock(name) + (end < serverNow() - day ? `?since=${new Date(end - day).toISOString()}` : '');
}

/** @type {(entry: Entry) => Node} */
function row(entry) {
  const isCompleteHold = entry.token > 0 && entry.endedAt && !entry.endUnknown;
  return h('li', { key: entry.name },
    h('a', { href: timelineOf(entry) }, bdi(entry.name)),
    h('p', {}, describeEnd(entry), ' ', h('span', { class: 'quiet' }, isCompleteHold ? describeRun(entry) : bdi(entry.owner))),
    entry.endedAt && ago(entry.endedAt));
}
