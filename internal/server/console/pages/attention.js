// The server's verdicts on the overview: the headline with the unmet ones, and the table of the others.

import { read } from './api.js';
import { bdi, h } from './dom.js';
import { count, localTime } from './format.js';
import { isUnannounced } from './outage.js';
import { badge, describeReason, outcomes } from './outcome.js';
import { Poll } from './poll.js';
import { listState } from './scroll.js';
import { address, containing, mark, showAll, to } from './views.js';

/**
 * @import { Pulse } from './pulse.js'
 * @typedef {{kind: string, name: string, rules: string, declared: boolean, met: boolean, cause: string, reason: string, lastSuccessAt?: string}} Verdict
 * @typedef {{live: import('./live.js').Live, pulse: Pulse, may: (verb: string, name: string) => boolean, paint: () => void}} App
 */

const maxRows = 20; // until the user asks for all
const maxAge = 20_000; // ms for which a response counts as current; a hidden tab does not poll

/** @type {() => Promise<Verdict[]>} */
export const readVerdicts = async () => (await read('locks/expectations')).verdicts;

/** @type {(paint: () => void) => Poll<Verdict[]>} */
export const pollVerdicts = paint => new Poll(readVerdicts, 2_000, paint, 5_000);

/** Returns the locks that are expected to have a leader. @type {(verdicts: Verdict[]) => string[]} */
export const expectedElections = verdicts => verdicts.filter(v => v.kind === 'lock' && v.rules.includes('vacant at most')).map(v => v.name);

/** Whether a check is impossible. @type {(app: App, verdicts: Poll<Verdict[]>) => boolean} */
function cannotCheck({ pulse }, verdicts) {
  const isLeaderless = Boolean(pulse.status) && !pulse.failure && !pulse.status.leader;
  return isLeaderless || Boolean(verdicts.failure);
}

/** @type {(failure: import('./api.js').Failure) => string} */
const explain = failure => `Failed to check the expectations: ${failure.message}.`;

/** @type {(app: App, verdicts: Poll<Verdict[]>) => boolean} */
const areCurrent = (app, verdicts) => !cannotCheck(app, verdicts) && Date.now() - verdicts.fetchedAt < maxAge;

/** Says what a calm headline rests on. @type {(expected: number) => string} */
function basis(expected) {
  if (!expected) return 'No expectations are set, so only the built-in checks run.';
  return expected > 1 ? `All ${count(expected)} expectations are met.` : 'The one expectation is met.';
}

/** @type {(verdict: Verdict) => Node} */
function subjectLink({ kind, name }) {
  if (kind === 'member') return h('a', { href: '#/cluster' }, 'member ', bdi(name));
  if (kind === 'file') return h('span', {}, 'file ', bdi(name));
  if (kind === 'group') return h('a', { href: address('workers', { group: name }) }, bdi(name));
  if (kind === 'prefix') return h('a', { href: to.locks({ prefix: name }) }, bdi(name), '*');
  return h('a', { href: to.lock(name) }, bdi(name));
}

/** An unmet verdict stays unmet until a check says otherwise, but a met one needs a current check. @type {(verdict: Verdict, isCurrent: boolean) => unknown} */
function verdictStatus({ met }, isCurrent) {
  if (!met) return [badge('failed'), mark('lost', 'unmet')];
  return isCurrent ? [badge('met'), mark('held', 'met')] : mark('free', 'unknown');
}

/** Whether a verdict is on a prefix of a name. @type {(verdict: Verdict, name: string) => boolean} */
export const coversName = (verdict, name) => verdict.kind === 'prefix' && name.startsWith(verdict.name);

/**
 * Shows the verdicts that concern a page, and on a lock's page also its latest runs.
 * @type {(app: App, verdicts: Poll<Verdict[]>, concernsPage: (verdict: Verdict) => boolean, latest?: import('./outcome.js').Latest) => unknown}
 */
export function verdictCards(app, verdicts, concernsPage, latest) {
  return outcomes(latest, verdicts.value?.filter(concernsPage) ?? [], verdict => verdictStatus(verdict, areCurrent(app, verdicts)));
}

/** @type {(verdict: Verdict, isCurrent: boolean) => Node} */
function row(verdict, isCurrent) {
  const { kind, name, rules, declared, met, lastSuccessAt } = verdict;
  return h('tr', { key: `${declared} ${kind} ${name}`, class: !met && 'unmet' },
    h('td', { class: 'status' }, verdictStatus(verdict, isCurrent)), h('td', { class: 'name' }, subjectLink(verdict)),
    h('td', { class: 'rules' }, rules.split(/(?<=,) /).map((rule, i) => [i > 0 && ' ', h('span', {}, rule)])),
    h('td', { class: 'reason' }, describeReason(verdict)), h('td', { class: 'success' }, lastSuccessAt && localTime(lastSuccessAt)));
}

const columns = [['status', 'Status'], ['name', 'Name'], ['rules', 'Expected'], ['reason', 'Reason'], ['success', 'Last success']];

/** @type {(rows: Verdict[], isCurrent: boolean) => Node} */
const table = (rows, isCurrent) => h('table', { key: 'table', 'aria-label': rows[0].met ? 'Expectations' : 'Unmet expectations' },
  h('thead', {}, h('tr', {}, columns.map(([name, title]) => h('th', { scope: 'col', class: name }, title)))),
  h('tbody', {}, rows.map(verdict => row(verdict, isCurrent))));

/** Returns a function that renders a table, with a search field if it is long. @type {(app: App, id: string) => (rows: Verdict[], isCurrent: boolean) => unknown[]} */
function searchableTable(app, id) {
  const onSearch = e => {
    listState.set(`${id} search`, e.target.value);
    app.paint();
  };
  return (rows, isCurrent) => {
    const search = listState.get(`${id} search`) ?? '', limit = listState.get(`${id} limit`) ?? maxRows;
    const matches = containing(search), found = rows.filter(v => matches(v.name));
    return [
      (rows.length > maxRows || search) && h('p', { class: 'filters', key: 'search' },
        h('input', { type: 'search', 'aria-label': 'Find a name', placeholder: 'Find a name', spellcheck: 'false', value: search, oninput: onSearch })),
      found.length > 0 ? table(found.slice(0, limit), isCurrent) : search && h('p', { class: 'quiet' }, 'No name matches.'),
      found.length > limit && showAll(found.length, () => {
        listState.set(`${id} limit`, Infinity);
        app.paint();
      }),
    ];
  };
}

/** Returns a function that renders the headline and the unmet rows. @type {(app: App, verdicts: Poll<Verdict[]>) => (figures?: Node) => Node} */
export function attention(app, verdicts) {
  const list = searchableTable(app, 'unmet');
  return figures => {
    const rows = verdicts.value ?? [], unmet = rows.filter(v => !v.met);
    const isCalm = !unmet.length && areCurrent(app, verdicts);
    /** @type {unknown} */
    let title = cannotCheck(app, verdicts) ? 'Health is unknown' : 'Checking';
    if (unmet.length) title = [badge('failed'), `Needs attention (${count(unmet.length)})`];
    else if (isCalm) title = [badge('met'), 'All checks pass'];
    return h('section', { class: 'attention verdicts', key: 'attention' },
      h('header', {},
        h('div', {},
          h('h2', {}, title),
          isUnannounced(verdicts.failure) && h('p', { class: 'note' }, explain(verdicts.failure), rows.length > 0 && ' The rows may be out of date.'),
          isCalm && h('p', { class: 'quiet' }, basis(rows.length), !app.may('read', '') && ' This covers only the locks that you may read.')),
        figures),
      list(unmet, true));
  };
}

/** Returns a function that renders the rows that need no attention. @type {(app: App, verdicts: Poll<Verdict[]>) => () => Node | false} */
export function metExpectations(app, verdicts) {
  const list = searchableTable(app, 'met');
  return () => {
    const met = verdicts.value?.filter(v => v.met) ?? [];
    const hasNone = !met.length && Boolean(verdicts.value?.every(v => !v.declared));
    return (met.length > 0 || hasNone) && h('section', { class: 'expected verdicts', key: 'expected' },
      h('h2', {}, 'Expectations'),
      hasNone && h('p', { class: 'quiet' }, 'The built-in checks cover members, locks that keep expiring, and divided items. ',
        'Jobs, elections and services are not checked until you describe them: ', h('code', {}, 'distlock serve --expectations FILE')),
      list(met, areCurrent(app, verdicts)));
  };
}
