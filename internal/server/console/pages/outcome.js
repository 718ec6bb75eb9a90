// How a lock's work last ended, from the filters of the history, and the verdicts on its expectations.

import { read } from './api.js';
import { bdi, h, visible } from './dom.js';
import { ago, localTime, outcomeText, short, since, slotsText } from './format.js';
import { mark } from './views.js';

/**
 * @import { Entry } from './api.js'
 * @import { Verdict } from './attention.js'
 * @typedef {{entries: Entry[], since: string}} Latest
 */

const losses = {
  expired: 'its lease expired', overdue: 'it reached its maximum hold time', recalled: 'not released in time after a recall',
  'force-released': 'broken', revoked: 'its lease was revoked', undeclared: 'the lock was deleted',
};

/** Returns failed, lost, succeeded or released. @type {(hold: Entry) => string} */
export function resultOf({ outcome, cause }) {
  if (outcome) return outcome.succeeded ? 'succeeded' : 'failed';
  return cause && cause !== 'released' ? 'lost' : 'released';
}

/** Marks a result by its shape, for readers who cannot see its color. @type {(result: string) => Node} */
export const badge = result => h('i', { class: `badge ${result}`, 'aria-hidden': 'true' });

/** Says how a hold ended, unless it was a plain release. @type {(hold: Entry) => unknown} */
export function describeResult(hold) {
  const result = resultOf(hold), by = hold.by || hold.byPrincipal;
  if (result === 'succeeded') return mark('held', outcomeText(hold.outcome));
  if (result === 'failed') return mark('lost', outcomeText(hold.outcome));
  return mark('lost', ['lost: ', losses[hold.cause] ?? hold.cause, by && [' by ', bdi(by)], hold.reason && [', reason: ', bdi(hold.reason)]]);
}

/** Says who held a lock, and for how long. @type {(hold: Entry) => unknown[]} */
export function describeRun({ owner, principal, grantedAt, endedAt, slotNames }) {
  const held = Date.parse(endedAt) - Date.parse(grantedAt);
  return ['held ', held > 0 ? short(held) : 'under 1ms', (owner || principal) && [' by ', bdi(owner || principal)], slotNames?.length > 0 && [' on ', slotsText(slotNames)]];
}

/**
 * Returns a lock's last hold, success and failure, or null if the server cannot tell. The timeline then says why.
 * @type {(name: string) => Promise<?Latest>}
 */
export function latestHolds(name) {
  return read('locks/history', { name, filter: 'latest' }).catch(() => null);
}

/** Shows a verdict's reason, with the end of a closure in local time. @type {(verdict: Verdict) => Node} */
export function describeReason({ reason = '' }) {
  const parts = visible(reason).split(/(?<= until )(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)/);
  /** A client's text can imitate a time. @type {(part: string, index: number) => boolean} */
  const isTime = (part, index) => index % 2 === 1 && !Number.isNaN(Date.parse(part));
  return bdi(h('span', {}, parts.map((part, index) => isTime(part, index) ? localTime(part) : part)));
}

/** Describes a release without an outcome. A replacement is a recall too. @type {(hold: Entry) => unknown} */
function describeNoOutcome({ recall }) {
  if (!recall) return 'none reported';
  const by = recall.by || recall.byPrincipal;
  return ['none, released after a recall', by && [' by ', bdi(by)]];
}

/** @type {(title: unknown, isBad: boolean, main: unknown, detail: unknown) => Node} */
const card = (title, isBad, main, detail) =>
  h('div', { class: isBad && 'bad' }, h('dt', {}, title), h('dd', {}, main), h('dd', { class: 'quiet' }, detail));

/** @type {(title: string, hold: Entry) => Node} */
function runCard(title, hold) {
  const result = resultOf(hold), isBad = result === 'failed' || result === 'lost';
  const text = result === 'released' ? describeNoOutcome(hold) : [isBad && badge(result), describeResult(hold)];
  return card(title, isBad, text, [ago(hold.endedAt), ', ', describeRun(hold)]);
}

/** The causes of the verdicts that name a lock's last exclusive hold. */
const lastRunCauses = ['no-outcome', 'failed', 'lost'];

/** Returns no cards for a lock that has only plain releases, unless it is expected to succeed. @type {(latest: Latest, verdicts: Verdict[]) => unknown[]} */
function runCards(latest, verdicts) {
  const isRun = hold => resultOf(hold) !== 'released' || hold.mode !== 'shared';
  const runs = latest.entries.filter(hold => hold.endedAt && isRun(hold)).sort((a, b) => Date.parse(b.endedAt) - Date.parse(a.endedAt) || b.token - a.token);
  const blamesLastRun = verdicts.some(verdict => lastRunCauses.includes(verdict.cause));
  const last = runs.find(hold => !blamesLastRun || hold.mode !== 'shared');
  const reported = runs.find(hold => resultOf(hold) !== 'released');
  const success = runs.find(hold => resultOf(hold) === 'succeeded');
  if (!reported && !blamesLastRun) return [];
  // The history may lack the run that a verdict names.
  const showsLast = Boolean(last) && !(blamesLastRun && resultOf(last) === 'succeeded');
  return [
    showsLast && runCard('Last outcome', last),
    reported && reported !== last && reported !== success && runCard('Last failure', reported),
    !success && card('Last success', false, 'none recorded', ['in the last ', since(latest.since)]),
    success && (success !== last || !showsLast) && card('Last success', false, ago(success.endedAt), describeRun(success)),
  ];
}

/** @type {(verdict: Verdict) => unknown} */
const verdictTitle = ({ kind, name, rules }) => kind === 'prefix' ? ['Expected of ', bdi(name), `*: ${rules}`] : `Expected: ${rules}`;

/**
 * Shows verdicts and, for a lock, the outcome of its last run, and its last failure and success if those are other runs.
 * @type {(latest: ?Latest, verdicts: Verdict[], statusOf: (verdict: Verdict) => unknown) => unknown}
 */
export function outcomes(latest, verdicts, statusOf) {
  const cards = [
    verdicts.map(verdict => card(verdictTitle(verdict), !verdict.met, statusOf(verdict), describeReason(verdict))),
    latest ? runCards(latest, verdicts) : [],
  ];
  return cards.flat().some(Boolean) && h('dl', { class: 'outcomes', key: 'outcomes' }, cards);
}
