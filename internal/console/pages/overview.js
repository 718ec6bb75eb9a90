// The overview: the longest waits, the most contended locks and recent losses.

import { recentRevisions, replay } from './api.js';
import { bdi, h } from './dom.js';
import { ago, count, plural, since } from './format.js';
import { section } from './lock.js';
import { delayText, emptyState, loadingState, mark, ownerLink, stateOf, to } from './views.js';

/**
 * @import { Live } from './live.js'
 * @typedef {{revision: number, kind: string, name: string, time: string, owner: string, principal: string, cause: string, by: string,
 *   byPrincipal: string, reason: string}} LockEvent
 */

const maxRows = 6; // per ranking
const maxLosses = 20;
const maxCounted = 10_000; // locks whose recent waits are counted
const silence = 3_000; // ms after which a replay looks finished: the server does not report final revisions that concern no lock
const earlierRevisions = 100_000; // replayed per request to look further back

/** Adds an item to a sorted list if it is among the best few. @type {<T>(best: T[], item: T, compare: (a: T, b: T) => number, size?: number) => void} */
function rank(best, item, compare, size = maxRows) {
  if (best.length === size && compare(item, best[size - 1]) >= 0) return;
  best.push(item);
  best.sort(compare).splice(size);
}

/** Summarizes the events that the server has replayed, and all later ones. */
class Activity {
  /** @type {LockEvent[]} newest first */
  losses = [];
  lossCount = 0;
  /** @type {Map<string, number>} how many requests joined each lock's queue */
  queued = new Map();
  since = Infinity; // the time of the oldest event
  hasEarlier = false;
  /** @type {?Error} */
  failure = null;

  #from; // the first revision that has been requested
  #loadingUntil = 0;
  #paint;
  #controller = new AbortController();

  /** @param {Live} live @param {() => void} paint */
  constructor(live, paint) {
    this.#from = live.revision + 1;
    this.#paint = paint;
    live.onEvent = e => this.#add(e);
    this.extend(recentRevisions);
  }

  get loading() { return performance.now() < this.#loadingUntil; }

  /** Adds the events of earlier revisions. @param {number} revisions */
  async extend(revisions) {
    if (this.loading) return;
    const until = this.#from - 1;
    this.#from -= revisions;
    this.hasEarlier = this.#from > 1;
    const addAll = events => {
      for (const e of events) this.#add(e);
      this.#loadingUntil = performance.now() + silence;
      this.#paint();
    };
    addAll([]);
    try {
      this.hasEarlier = await replay({ from: this.#from, until }, this.#controller.signal, addAll);
    } catch (error) {
      [this.failure, this.hasEarlier] = [error, false];
    }
    this.#loadingUntil = 0;
    this.#paint();
  }

  close() { this.#controller.abort(); }

  /** @param {LockEvent} e */
  #add(e) {
    this.since = Math.min(this.since, Date.parse(e.time) || Infinity);
    if (e.kind === 'ended' && e.cause !== 'released') {
      this.lossCount++;
      rank(this.losses, e, (a, b) => b.revision - a.revision, maxLosses);
    }
    if (e.kind !== 'queued') return;
    this.queued.set(e.name, (this.queued.get(e.name) ?? 0) + 1);
    if (this.queued.size > maxCounted) this.queued = new Map([...this.queued].sort((a, b) => b[1] - a[1]).slice(0, maxCounted / 2));
  }
}

/** Returns the locks whose first waiter has waited longest, and those with the most waiters. @type {(live: Live, queued?: Map<string, number>) => any} */
function rankLocks(live, queued = new Map()) {
  const longest = [], contended = [];
  const byContention = (a, b) => b.waiting - a.waiting || b.queued - a.queued;
  let awaited = 0;
  for (const lock of live.locks.values()) {
    if (!lock.waiterCount) continue;
    awaited++;
    const [waiter] = lock.waiters;
    if (waiter) rank(longest, { lock, waiter, start: Date.parse(waiter.since) }, (a, b) => a.start - b.start);
    rank(contended, { name: lock.name, waiting: lock.waiterCount, queued: queued.get(lock.name) ?? 0 }, byContention);
  }
  for (const [name, n] of queued) {
    if (!live.get(name)?.waiterCount) rank(contended, { name, waiting: 0, queued: n }, byContention);
  }
  return { longest, contended, awaited };
}

/** @param {{live: Live, paint: () => void}} app */
export function overview({ live, paint }) {
  live.want('');
  /** @type {?Activity} */
  let activity = null;
  let source, version, ranked; // the map of locks that the activity belongs to, and the last ranking with its live version
  const close = () => {
    activity?.close();
    activity = live.onEvent = null;
  };
  const changed = () => {
    version = undefined;
    paint();
  };
  return {
    title: 'Overview',
    command: 'distlock lock ls --waiting',
    close,
    render() {
      if (source !== live.locks) close(); // the cache was reloaded, so events were missed
      if (!activity && live.state === 'live') [activity, source] = [new Activity(live, changed), live.locks];
      if (version !== live.version) [version, ranked] = [live.version, rankLocks(live, activity?.queued)];
      const loading = !live.locks.size && loadingState(live);
      const none = text => h('p', { class: 'quiet' }, live.read ? text : 'Loading locks');
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Overview'), h('p', { role: 'status' }, !loading && totals(live, ranked.awaited))),
        loading || [
          live.read && !live.locks.size && emptyState('No locks', 'Acquire one to see it here: ', h('code', {}, 'distlock lock acquire demo --ttl 1m')),
          h('div', { class: 'halves' },
            section('Longest waits', rows(ranked.longest.map(waitRow)) || none('No client is waiting.')),
            section('Most contended locks', rows(ranked.contended.map(contentionRow)) || none('No lock has had a queue recently.'))),
          section('Recent losses', activity ? losses(activity) : none(`Unavailable: ${live.failure?.message}.`)),
        ],
      ];
    },
  };
}

/** @type {(live: Live, awaited: number) => unknown[]} */
const totals = (live, awaited) => [
  h('a', { href: to.locks() }, plural(live.locks.size, 'lock')), ', ',
  h('a', { href: to.locks({ waiting: 'yes', sort: '-waiters' }) }, `${count(awaited)} with waiters`),
  !live.read && ', loading more', live.full && '; the cluster has more than this page can rank',
];

const rows = items => items.length > 0 && h('ol', { class: 'ranking' }, items);

const row = (key, name, figure, ...detail) =>
  h('li', { key }, h('a', { href: to.lock(name) }, bdi(name)), h('span', { class: 'figure' }, figure), h('p', { class: 'quiet' }, detail));

function waitRow({ lock, waiter }) {
  const [holder] = lock.holders;
  const state = holder ? ['held by ', ownerLink(holder), lock.holderCount > 1 && ` and ${count(lock.holderCount - 1)} more`]
    : lock.holderCount ? 'held by another client'
    : lock.delayed ? mark(stateOf(lock), delayText(lock)) : 'the lock is free';
  return row(lock.name, lock.name, mark('waiting', since(waiter.since)), ownerLink(waiter), ' is waiting; ', state);
}

const contentionRow = ({ name, waiting, queued }) =>
  row(name, name, mark(waiting ? 'waiting' : 'free', plural(waiting, 'waiter')), queued > 0 && `${plural(queued, 'request')} queued recently`);

/** @type {(e: LockEvent) => Node} */
function lossRow(e) {
  const by = e.by || e.byPrincipal;
  return row(`${e.revision} ${e.name}`, e.name, ago(e.time),
    ownerLink(e), ` lost token ${e.token}: `, mark('lost', e.cause), by && [' by ', bdi(by)], e.reason && [', reason: ', bdi(e.reason)]);
}

/** @type {(activity: Activity) => unknown[]} */
function losses(activity) {
  const { losses: latest, lossCount, loading, hasEarlier, failure } = activity;
  const period = activity.since < Infinity ? [' in the last ', since(activity.since)] : ' recently';
  const truncated = lossCount > latest.length && `; these are the latest ${latest.length}`;
  const summary = [lossCount ? plural(lossCount, 'loss', 'losses') : 'No losses', period, truncated, '.'];
  return [
    h('p', { class: 'quiet' }, loading ? 'Loading events' : summary, failure && ` Failed to load earlier events: ${failure.message}.`),
    rows(latest.map(lossRow)),
    hasEarlier && lossCount < maxLosses && h('p', { class: 'actions', key: 'earlier' },
      h('button', { type: 'button', onclick: () => activity.extend(earlierRevisions) }, 'Look further back')),
  ];
}
