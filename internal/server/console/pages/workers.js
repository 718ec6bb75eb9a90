// The list of workers, and how they have divided their items.

import { pollVerdicts, verdictCards } from './attention.js';
import { closuresText } from './closures.js';
import { bdi, h } from './dom.js';
import { filters } from './filters.js';
import { command, count, elided, plural, withSearch } from './format.js';
import { Groups, failingIn, unownedIn } from './groups.js';
import { orderOf } from './order.js';
import { isUnannounced } from './outage.js';
import { badge } from './outcome.js';
import { Poll } from './poll.js';
import { table } from './table.js';
import { containing, emptyState, failedState, loadingState, mark, ownerCell, to } from './views.js';

/** @import { Failing, Group, Row } from './groups.js' */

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
    failing > 0 && [', ', mark('lost', `${count(failing)} failing`)], closedItems(group));
}

const maxNamed = 5; // closed items per group, and failing items per worker and error type

/** @type {(group: Group) => unknown[]} */
const closedItems = ({ name, closed }) => [
  closed.slice(0, maxNamed).map(lock => h('p', { class: 'mark closed' },
    'item ', h('a', { href: to.lock(lock.name) }, bdi(lock.name.slice(`${name}/items/`.length))), ' is ', closuresText(lock.closures))),
  closed.length > maxNamed && h('p', { class: 'quiet' }, `and ${plural(closed.length - maxNamed, 'more closed item')}`),
];

/** Names a worker's failing items, by the type of their error. @type {(failing: Failing[]) => unknown[]} */
const failingItems = failing => [...Map.groupBy(failing, item => item.errorType)].map(([errorType, items], i) => [
  i > 0 && '; ', bdi(errorType), items.length > 1 ? ' in items ' : ' in item ',
  items.slice(0, maxNamed).map(({ lock, item }, j) => [j > 0 && ', ', h('a', { href: to.lock(lock) }, bdi(item))]),
  items.length > maxNamed && ` and ${count(items.length - maxNamed)} more`,
]);

/** @param {Row} row */
const cells = row => [
  h('a', { href: to.lease(row.leaseId) }, row.leaseId), elided(row.group),
  [ownerCell(row), row.listed === undefined && h('span', { class: 'quiet' }, ' (not a member)'),
    row.failing.length > 0 && h('div', { class: 'failing' }, badge('failed'), mark('lost', `${count(row.failing.length)} failing`), ' ',
      failingItems(row.failing))],
  count(row.holds), count(row.waiting),
];

/** @param {import('./live.js').Live} live @param {string | undefined} group @param {() => void} paint */
function pollGroups(live, group, paint) {
  const source = new Groups(live, group);
  return { group, source, poll: new Poll(() => source.read(), 500, paint) };
}

export function workers(app, filter, inherited) {
  const { live, paint } = app;
  live.wantEvents();
  const order = orderOf('workers', filter, sortKeys), contains = containing(filter.search);
  const polled = inherited && inherited.group === filter.group ? inherited : pollGroups(live, filter.group, paint);
  const { source, poll } = polled;
  const verdicts = pollVerdicts(paint);
  live.onEvent = e => source.observe(e);
  let all, groups, items; // the last result, its groups that match, and their rows
  return {
    title: 'Workers',
    command: withSearch(command('workers', filter.group), filter.search),
    close() { live.onEvent = null; },
    handOver: () => polled,
    render() {
      if (live.read) poll.tick(); // the watch must start first, so that no change is missed
      if (filter.group) verdicts.tick();
      if (all !== poll.value) {
        all = poll.value;
        groups = all?.filter(group => contains(group.name));
        items = groups?.flatMap(group => [...group.rows.values()]).sort(order.compare);
      }
      const none = filter.search || filter.group ? 'No matching groups' : 'No workers';
      const placeholder = () => loadingState(live) || (poll.failure ? failedState(poll.failure)
        : groups ? emptyState(none, 'Programs that share items with Divide appear here.') : emptyState('Loading locks'));
      return [
        h('header', { class: 'head' }, h('h1', {}, 'Workers'),
          h('p', { role: 'status' }, groups && [plural(groups.length, 'group'), isUnannounced(poll.failure) && `; failed to refresh: ${poll.failure.message}`])),
        filters('workers', filter, [['search', 'Search', 'Search by group'], ['group', 'Exact group', 'outbox']]),
        verdictCards(app, verdicts, ({ kind, name }) => kind === 'group' && name === filter.group),
        h('ul', { class: 'plain' }, groups?.map(summary)),
        items?.length ? table({
          label: 'Workers', layout: 'workers', items, order, cells, key: row => `${row.leaseId} ${row.group}`,
          columns: [['Lease', 'id'], ['Group', 'value', 'group'], ['Owner', 'who'], ['Holds', 'number', 'holds'], ['Waiting', 'number', 'waiting']],
        }) : placeholder(),
      ];
    },
  };
}
