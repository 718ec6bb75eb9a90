// Loads, filters and sorts the locks of a list.

import { throttled, pages } from './api.js';
import { hasUnlisted, maxLocks } from './live.js';
import { orderOf } from './order.js';
import { containing, mark } from './views.js';

/** @type {Record<string, import('./order.js').SortKey>} */
const sortKeys = {
  name: { value: lock => lock.name },
  owner: { value: ({ holders: [first] }) => first && (first.owner || first.principal) },
  token: { value: lock => lock.holders[0]?.token },
  held: { value: ({ holders: [first] }) => first && -first.token, descending: true }, // tokens are in grant order, and need no parsing
  waiters: { value: lock => lock.waiterCount, descending: true },
};

/** Selects the locks that match a filter, and sorts them. */
export class LockSelector {
  #live;
  #filter;
  #contains;
  #source = null; // the map that #selected was computed from, which a reload replaces
  #version = 0; // the live version that #selected was computed from
  #selected = [];
  #needsServer = false; // some locks have unlisted holders or waiters, which only the server can match
  #serverMatches = null; // names of the locks that the server matched

  constructor(live, view, filter) {
    this.#live = live;
    this.#filter = filter;
    this.#contains = containing(filter.search);
    this.order = orderOf(view, filter, sortKeys);
  }

  /** Returns the matching locks in order. Unchanged locks keep their previous order, so that sorting again takes linear time. */
  select() {
    const { locks, version } = this.#live;
    if (this.#source !== locks) [this.#source, this.#version, this.#selected, this.#needsServer] = [locks, -1, [], false];
    if (this.#version === version) return this.#selected;
    const selected = this.#selected.filter(lock => lock.changedIn < this.#version);
    for (const lock of locks.values()) {
      if (lock.changedIn >= this.#version && this.#matches(lock)) selected.push(lock);
    }
    this.#version = version;
    this.#selected = selected.sort(this.order.compare);
    return this.#selected;
  }

  /** Whether the server may still report more matches. */
  get pending() { return this.#needsServer && !this.#serverMatches; }

  // Whether a holder or waiter matches the filter.
  #matchesParty = ({ owner, principal }) => owner === (this.#filter.owner || owner) && principal === (this.#filter.principal || principal);

  /** Labels whether the filtered owner or principal holds a lock or waits for it. Returns null without such a filter. */
  role(lock) {
    const { owner, principal } = this.#filter;
    if (!owner && !principal) return null;
    let holds = lock.holders.some(this.#matchesParty), waits = lock.waiters.some(this.#matchesParty), and = ' and ';
    if (!holds && !waits) { // the server matched an unlisted holder or waiter
      holds = lock.holderCount > lock.holders.length;
      waits = lock.waiterCount > lock.waiters.length;
      and = ' or ';
    }
    return [holds && mark('held', 'holding'), holds && waits && and, waits && mark('waiting', 'waiting'), ' '];
  }

  #matches(lock) {
    const { prefix = '', search, owner, principal, waiting } = this.#filter;
    if (!lock.name.startsWith(prefix)) return false;
    if (waiting && !lock.waiterCount) return false;
    const found = !search || this.#contains(lock.name) || lock.holders.some(holder => this.#contains(holder.owner));
    if (!found) return false;
    if (!owner && !principal || lock.holders.some(this.#matchesParty) || lock.waiters.some(this.#matchesParty)) return true;
    if (!hasUnlisted(lock)) return false;
    this.#needsServer = true;
    return this.#serverMatches?.has(lock.name);
  }

  /** Queries the server if the filter cannot be evaluated locally. */
  queryServer = throttled(async () => {
    this.select();
    if (!this.#needsServer) return;
    const { prefix, owner, principal } = this.#filter;
    const found = new Set();
    try {
      for await (const page of pages('locks/list', { prefix, owner, principal })) for (const { name } of page.locks) found.add(name);
    } catch {
      return; // the banner at the top of the page reports the error
    }
    this.#serverMatches = found;
    this.#source = null;
  });
}

/** Up to this many locks, a list downloads all of them, so that a change of its filter needs no request. */
export const maxUnfiltered = 10_000;

/**
 * Loads the locks for a list. The server can search only names, and only in their exact case, so it does that as a last resort.
 * @param {{live: import('./live.js').Live, pulse: {status: any}}} app
 * @param {Record<string, string>} filter
 * @param {string} [metadataKey]
 */
export function load({ live, pulse }, { prefix = '', search, owner, principal, waiting }, metadataKey) {
  const all = pulse.status?.locks ?? 0, contains = all > maxLocks && !prefix ? search : undefined;
  const narrowing = { waiting: waiting && true, owner, principal, contains, metadataKey };
  // The lower threshold keeps a list from reloading whenever the count crosses the limit.
  const isLarge = all > (live.isNarrowed ? maxUnfiltered / 2 : maxUnfiltered);
  live.want(prefix, isLarge ? Object.fromEntries(Object.entries(narrowing).filter(([, value]) => value)) : {});
}

/** Says which locks a list cannot show. @param {import('./live.js').Live} live */
export const omissions = live => [live.narrowing.contains && ', searching only names in their exact case', live.full && ', list truncated: filter by prefix'];
