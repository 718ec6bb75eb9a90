// The list of workers, and how they have divided their items.

import { bdi, h } from './dom.js';
import { filters } from './filters.js';
import { command, count, elided, plural } from './format.js';
import { Groups, failingIn, unownedIn } from './groups.js';
import { orderOf } from './order.js';
import { isUnannounced } from './outage.js';
import { badge } from './outcome.js';
import { Poll } from './poll.js';
import { table } from './table.js';
import { emptyState, failedState, loadingState, mark, ownerCell, to } from './views.js';

/** @import { Group, Row } from './groups.js' */

/** @type {Record<string, import('./order.js').SortKey>} */
const sortKeys = {
  group: { value: row => `${row.group}\n${row.leaseId.padStart(20)}` },
  holds: { value: row => row.holds, descending: true },
  waiting: { value: row => row.waiting, descending: true },
};

/** @param {Group} group */
function summary(group) {
  const { name, members, listed, digests } = group, unowned = unownedIn(group), failing = failingIn(group);
  return h('li', { key: name }, h('a', { href: to.locks({ prefix: `${name}/items/` }) }, bdi(name)), `: ${plural(members, 'worker')}, ${plural(listed, 'item')}, `,
    mark(unowned ? 'waiting' : 'held', `${count(unowned)} without an owner`), digests.size > 1 && " (or more, because the workers' lists differ)",
    failing > 0 && [', ', mark('lost', `${count(failing)} failing`)]);
}

/** @param {Row} row */
const cells = row => [
  h('a', { href: to.lease(row.leaseId) }, row.leaseId), elided(row.group),
  [ownerCell(row), row.listed === undefined && h('span', { class: 'quiet' }, ' (not a member)'),
    row.failing > 0 && h('div', { class: 'failing' }, badge('failed'), mark('lost', `${count(row.failing)} failing`), ' ',
      bdi([...row.errors].sort().join(', ')))],
  count(row.holds), count(row.waiting),
];

export function workers({ live, paint }, filter) {
  live.wantEvents();
  const order = orderOf('workers', filter, sortKeys);
  const source = new Groups(live, filter.group), poll = new Poll(() => source.read(), 500, paint);
  live.onEvent = e => source.observe(e);
  let groups, items; // the last result, and its rows
  return {
    title: 'Workers',
    command: command('workers', filter.group),
    close() { live.onEvent = null; },
    render() {
      if (live.read) poll.tick(); // the watch must start first, so that no change is missed
      if (groups !== poll.value) [groups, items] = [poll.value, poll.value?.flatMap(group => [...group.rows.values()]).sort(order.compare)];
      const placeholder = () => loadingState(live) || (poll.failure ? failedState(poll.failure)
        : groups ? emptyState('No workers', 'Programs that share items with Divide appear here.') : emptyState('Loading locks'));
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Workers'),
          h('p', { role: 'status' }, groups && [plural(groups.length, 'group'), isUnannounced(poll.failure) && `; failed to refresh: ${poll.failure.message}`])),
        filters('workers', filter, [['group', 'Group', 'Name of a group']]),
        h('ul', { class: 'plain' }, groups?.map(summary)),
        items?.length ? table({
          label: 'Workers', layout: 'workers', items, order, cells, key: row => `${row.leaseId} ${row.group}`,
          columns: [['Lease', 'id'], ['Group', 'value', 'group'], ['Owner', 'who'], ['Holds', 'number', 'holds'], ['Waiting', 'number', 'waiting']],
        }) : placeholder(),
      ];
    },
  };
}
