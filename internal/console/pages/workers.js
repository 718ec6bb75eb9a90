// The groups of workers that divide items. "Dividing work" in proto/DESIGN.md describes their locks.

import { bdi, h } from './dom.js';
import { command, count, plural } from './format.js';
import { orderOf } from './order.js';
import { table } from './table.js';
import { emptyState, filters, loadingState, mark, ownerLink, to } from './views.js';

const memberLock = /^(.+)\/workers\/(\d{1,19})\/(\d{1,9})-([0-9a-f]{8})$/;
const failingKey = 'distlock.failing';

/**
 * @typedef {{group: string, leaseId: string, owner: string, principal: string, listed?: number, holds: number, waiting: number,
 *   failing: number, errors: Set<string>}} Row
 * @typedef {{name: string, rows: Map<string, Row>, digests: Set<string>, members: number, listed: number, held: number}} Group
 */

/** @type {Record<string, import('./order.js').SortKey>} */
const sortKeys = {
  group: { value: row => `${row.group}\n${row.leaseId.padStart(20)}` },
  holds: { value: row => row.holds, descending: true },
  waiting: { value: row => row.waiting, descending: true },
};

/** Returns the groups that have a member. @type {(locks: Map<string, any>) => Group[]} */
function groupsOf(locks) {
  /** @type {Map<string, Group>} */
  const groups = new Map();
  const rowOf = (group, { leaseId, owner, principal }) => {
    const key = String(leaseId);
    if (!group.rows.has(key)) group.rows.set(key, { group: group.name, leaseId: key, owner, principal, holds: 0, waiting: 0, failing: 0, errors: new Set() });
    return group.rows.get(key);
  };
  for (const lock of locks.values()) {
    const [, name, , listed, digest] = memberLock.exec(lock.name) ?? [];
    if (!name || !lock.holders.length) continue;
    if (!groups.has(name)) groups.set(name, { name, rows: new Map(), digests: new Set(), members: 0, listed: 0, held: 0 });
    const group = groups.get(name);
    rowOf(group, lock.holders[0]).listed = Number(listed);
    group.digests.add(digest);
    group.members = group.rows.size;
    group.listed = Math.max(group.listed, Number(listed));
  }
  for (const lock of locks.values()) {
    const end = lock.name.indexOf('/items/'), group = end > 0 && groups.get(lock.name.slice(0, end));
    if (!group) continue;
    if (lock.holderCount) group.held++;
    for (const holder of lock.holders) {
      const row = rowOf(group, holder), errorType = holder.metadata?.[failingKey];
      row.holds++;
      if (errorType === undefined) continue;
      row.failing++;
      row.errors.add(errorType);
    }
    for (const waiter of lock.waiters) rowOf(group, waiter).waiting++;
  }
  return [...groups.values()].sort((a, b) => a.name < b.name ? -1 : 1);
}

/** @param {Group} group */
function summary({ name, members, listed, held, digests, rows }) {
  const unowned = Math.max(listed - held, 0), failing = [...rows.values()].reduce((sum, row) => sum + row.failing, 0);
  return h('li', { key: name }, h('a', { href: to.locks({ prefix: `${name}/items/` }) }, bdi(name)), `: ${plural(members, 'worker')}, ${plural(listed, 'item')}, `,
    mark(unowned ? 'waiting' : 'held', `${count(unowned)} without an owner`), digests.size > 1 && " (or more, because the workers' lists differ)",
    failing > 0 && [', ', mark('lost', `${count(failing)} failing`)]);
}

/** @param {Row} row */
const cells = row => [
  h('a', { href: to.lease(row.leaseId) }, row.leaseId), bdi(row.group),
  [ownerLink(row), row.listed === undefined && h('span', { class: 'quiet' }, ' (not a member)'),
    row.failing > 0 && h('div', {}, mark('lost', `${count(row.failing)} failing`), ' ', bdi([...row.errors].sort().join(', ')))],
  count(row.holds), count(row.waiting),
];

export function workers({ live }, filter) {
  live.want(filter.group ? `${filter.group}/` : '');
  const order = orderOf('workers', filter, sortKeys);
  let source, version, groups, items; // the locks that were last counted, and the result
  return {
    title: 'Workers',
    command: command('workers', filter.group),
    render() {
      if (source !== live.locks || version !== live.version) {
        [source, version] = [live.locks, live.version];
        groups = groupsOf(source).filter(group => !filter.group || group.name === filter.group);
        items = groups.flatMap(group => [...group.rows.values()]).sort(order.compare);
      }
      const isComplete = live.read && !live.full;
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Workers'),
          h('p', { role: 'status' }, live.read && plural(groups.length, 'group'), live.full && ', list truncated: filter by group')),
        filters('workers', filter, [['group', 'Group', 'outbox']]),
        isComplete && h('ul', { class: 'plain' }, groups.map(summary)),
        items.length ? table({
          label: 'Workers', items, order, cells, key: row => `${row.leaseId} ${row.group}`,
          columns: [['Lease', 'id'], ['Group', 'value', 'group'], ['Owner', 'who'], ['Holds', 'number', 'holds'], ['Waiting', 'number', 'waiting']],
        }) : loadingState(live) || emptyState('No workers', 'Programs that share items with Divide appear here.'),
      ];
    },
  };
}
