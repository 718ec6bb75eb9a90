// What needs attention: the locks that failed or were lost, and the groups whose items fail or have no owner.

import { Failure, pages } from './api.js';
import { bdi, h } from './dom.js';
import { ago, command, count, plural, since } from './format.js';
import { failingIn, unownedIn } from './groups.js';
import { badge, describeResult, describeRun, resultOf } from './outcome.js';
import { address, mark, to } from './views.js';

/**
 * @import { Entry, Gap } from './api.js'
 * @import { Group } from './groups.js'
 * @typedef {{entries: (Entry & {name: string})[], since: string, gaps: Gap[]}} Failed
 */

const maxRows = 20; // of locks, and of groups

/** Returns the last failed or lost hold of each lock that has not recovered, newest first. @type {() => Promise<Failed>} */
export async function failedLocks() {
  const all = { entries: [], since: '', gaps: [] };
  for await (const { filter, entries, since, gaps } of pages('locks/history', { filter: 'failed' })) {
    if (filter !== 'failed') throw new Failure({ message: 'the leader is too old to list them' }, 501);
    Object.assign(all, { entries: all.entries.concat(entries), since, gaps });
  }
  all.entries.sort((a, b) => Date.parse(b.endedAt) - Date.parse(a.endedAt));
  return all;
}

/**
 * Returns the holds to show. Each first part of a name gets a turn, so that one service's many locks do not hide the rest.
 * @type {(holds: Failed['entries']) => Failed['entries']}
 */
function fairShare(holds) {
  const counts = new Map();
  const turns = holds.map(hold => {
    const part = hold.name.slice(0, hold.name.indexOf('/') + 1), turn = counts.get(part) ?? 0;
    counts.set(part, turn + 1);
    return { hold, turn };
  });
  const shown = new Set(turns.sort((a, b) => a.turn - b.turn).slice(0, maxRows).map(({ hold }) => hold));
  return holds.filter(hold => shown.has(hold));
}

/** @type {(hold: Failed['entries'][0]) => Node} */
const lockRow = hold => h('li', { key: `lock ${hold.name}` }, badge(resultOf(hold)), h('a', { href: to.lock(hold.name) }, bdi(hold.name)),
  h('span', { class: 'figure' }, ago(hold.endedAt)),
  h('p', { class: 'quiet' }, describeResult(hold), ' ', h('span', { class: 'run' }, '(', describeRun(hold), ')')));

/** @type {(group: Group) => Node} */
function groupRow(group) {
  const failing = failingIn(group), unowned = unownedIn(group);
  const errors = [...new Set([...group.rows.values()].flatMap(row => [...row.errors]))].sort().join(', ');
  return h('li', { key: `group ${group.name}` }, badge(failing ? 'failed' : 'lost'),
    h('a', { href: address('workers', { group: group.name }) }, bdi(group.name)),
    h('span', { class: 'figure' }, plural(group.members, 'worker')),
    h('p', { class: 'quiet' }, failing > 0 && mark('lost', [`${plural(failing, 'item')} failing: `, bdi(errors)]), failing > 0 && unowned > 0 && '; ',
      unowned > 0 && mark('lost', `${plural(unowned, 'item')} without an owner`)));
}

/** Says what the list covers. @type {(failed: {value: ?Failed, failure: ?Failure}) => unknown} */
function coverage({ value, failure }) {
  if (failure?.reason === 'NO_HISTORY') return `Failed jobs and lost holds are not listed here, because ${failure.message}.`;
  if (failure) return `Failed jobs and lost holds ${value ? 'may be out of date' : 'are not listed'}: ${failure.message}.`;
  if (!value) return 'Loading failures';
  return [
    value.entries.length ? ['A lock stays here until it recovers. The list covers the last ', since(value.since), '.']
      : ['No lock is failing or has lost its last hold in the last ', since(value.since), '.'],
    value.gaps.length > 0 && ' The history has a gap, in which a lock may have failed or recovered.',
  ];
}

/** @type {(failed: {value: ?Failed, failure: ?Failure}, groups: {value: ?Group[], failure: ?Failure}) => Node} */
export function attention(failed, groups) {
  const holds = failed.value?.entries ?? [];
  const troubled = groups.value?.filter(group => failingIn(group) + unownedIn(group) > 0) ?? [];
  const total = holds.length + troubled.length, hidden = Math.max(holds.length - maxRows, 0) + Math.max(troubled.length - maxRows, 0);
  const isKnown = failed.value && groups.value && !failed.failure && !groups.failure;
  return h('section', { class: 'attention', key: 'attention' },
    h('h2', {}, total ? `Needs attention (${count(total)})` : isKnown ? 'Nothing needs attention' : 'Failures'),
    total > 0 && h('ol', {}, troubled.slice(0, maxRows).map(groupRow), fairShare(holds).map(lockRow)),
    h('p', { class: 'quiet' }, hidden > 0 && [`And ${count(hidden)} more, which `, h('code', {}, command('lock history', '', '--failed')), ' lists. '],
      groups.failure ? `Failed to check the workers' items: ${groups.failure.message}. `
        : groups.value?.length > 0 && !troubled.length && 'Every divided item has an owner, and none is failing. ',
      coverage(failed)));
}
