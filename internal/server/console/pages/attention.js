// The table at the top of the overview: the server's verdicts.

import { read } from './api.js';
import { bdi, h } from './dom.js';
import { count, localTime } from './format.js';
import { badge } from './outcome.js';
import { address, containing, mark, showAll, to } from './views.js';

/**
 * @import { Poll } from './poll.js'
 * @import { Pulse } from './pulse.js'
 * @typedef {{kind: string, name: string, rules: string, declared: boolean, met: boolean, reason: string, lastSuccessAt?: string}} Verdict
 * @typedef {{pulse: Pulse, may: (verb: string, name: string) => boolean, paint: () => void}} App
 */

const maxRows = 20; // until the user asks for all
const maxAge = 20_000; // ms for which a response counts as current; a hidden tab does not poll

/** @type {() => Promise<Verdict[]>} */
export const readVerdicts = async () => (await read('locks/expectations')).verdicts;

/** Says why the table may be incomplete or out of date, or returns ''. @type {(app: App, verdicts: Poll<Verdict[]>) => string} */
function obstacle({ pulse }, verdicts) {
  if (verdicts.failure?.unsupported) return 'This server or its leader is too old to check expectations. Upgrade all members.';
  if (pulse.status && !pulse.failure && !pulse.status.leader) return 'Nothing can be checked without a leader.';
  return verdicts.failure ? `Failed to check the expectations: ${verdicts.failure.message}.` : '';
}

/** Returns the heading and the note of a table without unmet rows. @type {(expected: number, seesAll: boolean) => [string, unknown]} */
function calm(expected, seesAll) {
  const builtIn = 'No member stays down, no lock keeps expiring, and no divided item is failing or unowned';
  const scope = !seesAll && ' This covers only the locks that you may read.';
  if (expected) return [expected > 1 ? `All ${count(expected)} expectations are met` : 'The one expectation is met', [builtIn, '.', scope]];
  return [builtIn, ['Jobs, elections and services are not checked, because they have no expectations. To add some, use ',
    h('code', {}, 'distlock serve --expectations FILE'), scope && ['.', scope]]];
}

/** @type {(verdict: Verdict) => Node} */
function subjectLink({ kind, name }) {
  if (kind === 'member') return h('a', { href: '#/cluster' }, 'member ', bdi(name));
  if (kind === 'file') return h('span', {}, 'file ', bdi(name));
  if (kind === 'group') return h('a', { href: address('workers', { group: name }) }, bdi(name));
  if (kind === 'prefix') return h('a', { href: to.locks({ prefix: name }) }, bdi(name), '*');
  return h('a', { href: to.lock(name) }, bdi(name));
}

/** An unmet row stays unmet until a check says otherwise, but a met row needs a current check. @type {(verdict: Verdict, isCurrent: boolean) => Node} */
function row(verdict, isCurrent) {
  const { kind, name, rules, declared, met, reason, lastSuccessAt } = verdict;
  const status = !met ? [badge('failed'), mark('lost', 'unmet')] : isCurrent ? [badge('met'), mark('held', 'met')] : mark('free', 'unknown');
  return h('tr', { key: `${declared} ${kind} ${name}`, class: !met && 'unmet' },
    h('td', { class: 'status' }, status), h('td', { class: 'name' }, subjectLink(verdict)),
    h('td', { class: 'rules' }, rules.split(/(?<=,) /).map((rule, i) => [i > 0 && ' ', h('span', {}, rule)])),
    h('td', { class: 'reason' }, bdi(reason)), h('td', { class: 'success' }, lastSuccessAt && localTime(lastSuccessAt)));
}

const columns = [['status', 'Status'], ['name', 'Name'], ['rules', 'Expected'], ['reason', 'Reason'], ['success', 'Last success']];

/** @type {(rows: Verdict[], isCurrent: boolean) => Node} */
const table = (rows, isCurrent) => h('table', { key: 'table', 'aria-label': 'Expectations' },
  h('thead', {}, h('tr', {}, columns.map(([name, title]) => h('th', { scope: 'col', class: name }, title)))),
  h('tbody', {}, rows.map(verdict => row(verdict, isCurrent))));

/** Returns a function that renders the table. @type {(app: App, verdicts: Poll<Verdict[]>) => () => Node} */
export function attention(app, verdicts) {
  let search = '', limit = maxRows;
  const onSearch = e => {
    search = e.target.value;
    app.paint();
  };
  return () => {
    const rows = verdicts.value ?? [];
    const unmet = rows.filter(v => !v.met).length, problem = obstacle(app, verdicts);
    const isCurrent = !problem && Date.now() - verdicts.fetchedAt < maxAge;
    let title = 'Checking', note = problem;
    if (unmet) title = `Needs attention (${count(unmet)})`;
    else if (problem) title = 'Health is unknown';
    else if (isCurrent && verdicts.value) [title, note] = calm(rows.length, app.may('read', ''));
    const matches = containing(search), found = rows.filter(v => matches(v.name));
    return h('section', { class: 'attention', key: 'attention' },
      h('h2', {}, title),
      note && h('p', { class: problem ? 'note' : 'quiet' }, note, problem && rows.length > 0 && ' The rows may be out of date.'),
      (rows.length > maxRows || search) && h('p', { class: 'filters', key: 'search' },
        h('input', { type: 'search', 'aria-label': 'Find a name', placeholder: 'Find a name', spellcheck: 'false', value: search, oninput: onSearch })),
      found.length > 0 ? table(found.slice(0, limit), isCurrent) : search && h('p', { class: 'quiet' }, 'No name matches.'),
      found.length > limit && showAll(found.length, () => {
        limit = Infinity;
        app.paint();
      }));
  };
}
