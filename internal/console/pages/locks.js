// The lock list and the election list.

import { throttled, pages } from './api.js';
import { bdi, h, visible } from './dom.js';
import { hasUnlisted } from './live.js';
import { table } from './table.js';
import { command, count, plural, since } from './format.js';
import { address, filters, mark, emptyState, ownerLink, stateOf, to, ownerFlags } from './views.js';

/** Selects the locks that match a filter. */
class LockSelector {
  #live;
  #filter;
  #version; // the live version that #selected was computed from
  #selected;
  #needsServer = false; // some locks have unlisted holders or waiters, which only the server can match
  #serverMatches = null; // names of the locks that the server matched

  constructor(live, filter) {
    this.#live = live;
    this.#filter = filter;
  }

  /** Returns the matching locks, sorted by name. The result is cached until the locks change. */
  select() {
    const live = this.#live, { prefix = '' } = this.#filter;
    if (this.#version === live.version) return this.#selected;
    this.#version = live.version;
    this.#needsServer = false;
    this.#selected = [];
    for (const name of live.names) {
      if (name.startsWith(prefix) && this.#matches(live.get(name))) this.#selected.push(live.get(name));
    }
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
    const { owner, principal, waiting } = this.#filter;
    if (waiting && !lock.waiterCount) return false;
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
    this.#version = undefined;
  });
}

const cells = (lock, role) => {
  const [first] = lock.holders;
  const state = stateOf(lock);
  return [
    [h('i', { class: `dot ${state}`, role: 'img', 'aria-label': state }), role, h('a', { href: to.lock(lock.name), title: visible(lock.name) }, bdi(lock.name))],
    first ? [ownerLink(first), lock.holderCount > 1 && h('span', { class: 'quiet' }, ` and ${count(lock.holderCount - 1)} more`)]
      : state === 'held' ? h('span', { class: 'quiet' }, 'hidden by policy') : mark(state),
    first ? String(first.token) : '–',
    first ? since(first.since) : '–',
    lock.waiterCount ? mark('waiting', count(lock.waiterCount)) : h('span', { class: 'quiet' }, '0'),
  ];
};

/** The placeholder for an empty list that has not finished loading; false once it has. */
const loadingState = live => !live.read && (live.state === 'lost' ? emptyState('Unavailable', live.failure.message) : emptyState('Loading locks'));

export function locks({ live }, filter) {
  live.want(filter.prefix ?? '');
  const selector = new LockSelector(live, filter);
  return {
    title: 'Locks',
    command: command('lock ls', filter.prefix, ...ownerFlags(filter), filter.waiting && '--waiting'),
    tick: selector.queryServer,
    render() {
      const items = selector.select();
      const some = Object.values(filter).some(v => v);
      const openFree = filter.prefix && live.read && !live.get(filter.prefix) && h('a', { href: to.lock(filter.prefix) }, 'Open the free lock ', bdi(filter.prefix));
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Locks'), h('p', { role: 'status' }, (live.read || items.length > 0) && (some ? `${count(items.length)} of ${plural(live.names.length, 'lock')}` : plural(items.length, 'lock')),
          live.state === 'loading' && items.length > 0 && ', loading more', live.full && ', list truncated: filter by prefix'), h('p', {}, openFree)),
        filters('locks', filter, [['prefix', 'Name prefix', 'orders/'], ['owner', 'Owner', 'host:pid'], ['principal', 'Principal', 'cert:billing'], ['waiting', 'Has waiters']]),
        items.length ? table({
          label: 'Locks', items, key: lock => lock.name, cells: lock => cells(lock, selector.role(lock)),
          columns: [['Lock', 'name'], ['Held by', 'who'], ['Token', 'token'], ['Held for', 'time'], ['Waiters', 'number']],
          onVisible: rows => live.complete(rows.filter(lock => lock.partial)),
        }) : loadingState(live) || (selector.pending ? emptyState('Loading locks') : some
          ? emptyState('No matching locks', 'No lock with a holder or waiter matches the filter. ', h('a', { href: address('locks', {}) }, 'Show all'))
          : emptyState('No locks', 'No locks are held or requested. Acquire one to see it here: ', h('code', {}, 'distlock lock acquire demo --ttl 1m'))),
      ];
    },
  };
}

/** Lists elections: locks whose holder, the leader, publishes a value such as its address. */
export function elections({ live }, filter) {
  live.want(filter.prefix ?? '');
  const selector = new LockSelector(live, filter);
  const ls = command('lock ls', filter.prefix, '-o', 'wide');
  let held, items, partial; // the last selection, its locks with a value, and those that may have one
  return {
    title: 'Elections',
    command: ls && `${ls} | grep value=`,
    render() {
      if (held !== selector.select()) {
        held = selector.select();
        items = held.filter(lock => lock.holders[0]?.metadata.value !== undefined);
        partial = held.filter(lock => lock.partial);
      }
      live.complete(partial.filter(lock => lock.partial));
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Elections'), h('p', { role: 'status' }, live.read && plural(items.length, 'leader'))),
        filters('elections', filter, [['prefix', 'Name prefix', 'orders/']]),
        items.length ? table({
          label: 'Elections', items, key: lock => lock.name,
          columns: [['Election', 'name'], ['Leader', 'who'], ['Value', 'value'], ['Leader for', 'time'], ['Candidates', 'number']],
          cells: lock => {
            const [leader] = lock.holders;
            const [name] = cells(lock);
            return [name, ownerLink(leader), h('code', { title: visible(leader.metadata.value) }, bdi(leader.metadata.value)), since(leader.since), count(lock.waiterCount)];
          },
        }) : loadingState(live) || emptyState('No elections', 'An election is a lock with a value, such as the address of its leader. Acquire one to see it here: ',
          h('code', {}, 'distlock lock acquire leader --value 10.0.0.7:80 --ttl 1m')),
      ];
    },
  };
}
