// The timeline of a lock: one row per host, and one bar per acquisition. Closed periods have rows of their own.

import { Failure, isRealGap, recentHistory, serverNow, startOf } from './api.js';
import { slotLabel } from './closures.js';
import { bdi, h, visible } from './dom.js';
import { clockOf, command, count, dayOf, halved, milliseconds, moment, outcomeText, plural, short, slotsOf, slotsText, zoneNote } from './format.js';
import { isUnannounced } from './outage.js';
import { latestHolds } from './outcome.js';
import { Period } from './period.js';
import { Profile } from './profile.js';
import { address } from './views.js';

/**
 * @import { Entry, Gap, History, Party } from './api.js'
 * @typedef {{live: import('./live.js').Live, pulse: {status: any}, may: (verb: string, name: string) => boolean, paint: () => void}} App
 * @typedef {import('./closures.js').Lock & {lastToken?: number, holderCount: number, waiterCount: number}} Lock
 * @typedef {string | number | false | undefined | Node | unknown[]} Content
 * @typedef {{id: string, start: number, end: number, top: number, label: string, describe: () => Content, entry?: Entry, gap?: Gap,
 *   isBlamed?: boolean}} Bar
 *   A bar has an entry or a gap. end is Infinity while it lasts.
 * @typedef {{name: string, isOwner: boolean, height: number}} Row
 */

const second = 1_000, minute = 60 * second, hour = 60 * minute, day = 24 * hour;
const refreshInterval = 3 * second; // a History call can make the server sync its disk
const maxOwners = 12; // rows, including the one that groups the rest
const maxLanes = 6; // per row, for bars that overlap
const laneHeight = 18, rowPadding = 5; // px
const tickSteps = [second, minute].flatMap(unit => [1, 2, 5, 10, 15, 30].map(n => n * unit)).concat([1, 2, 3, 6, 12].map(n => n * hour));
const recordedKinds = ['queued', 'granted', 'recalled', 'ended', 'abandoned', 'delay-started', 'delay-ended'];

export class Timeline {
  /** @type {?{entries: Entry[], since: string}} the lock's last hold, success and failure, whatever the period */
  latest = null;

  #app;
  #name;
  #period;
  /** @type {?History} */
  #history = null;
  /** @type {?Failure} */
  #failure = null;
  /** @type {{rows: Row[], bars: Bar[], crowded: boolean}} */
  #layout = { rows: [], bars: [], crowded: false };
  #selected = ''; // the ID of the bar whose details are shown
  #blamedToken; // of the hold that the overview blames for the period
  /** @type {?Profile} counts the waits of that period, which can be more than the bars */
  #profile = null;
  #events = 0; // how many of the lock's events have arrived
  #loadedVersion = '';
  #narrowedTo = 0; // the start of the period, if all of it does not fit
  #nextRefresh = 0;
  #wantsScroll; // a URL with a period points at the chart, which many holders push off the screen
  #asOf = 0; // when the history was last known to be current, by the server's clock

  /** @param {App} app @param {string} name @param {{since?: string, until?: string, token?: string}} query */
  constructor(app, name, query) {
    this.#app = app;
    this.#name = name;
    this.#period = new Period(query);
    this.#blamedToken = query.token;
    if (query.token) this.#profile = new Profile(name, this.#period, app.paint);
    this.#wantsScroll = Boolean(query.since);
    app.live.onEvent = e => { if (e.name === name && recordedKinds.includes(e.kind)) this.#events++; };
  }

  /** Returns the timeline, and starts a refresh if the lock has changed. @param {Lock} lock @returns {Content} */
  render(lock) {
    const { problem } = this.#period;
    if (!problem) this.#refresh(lock);
    return [this.#period.fields(period => this.#setPeriod(period)), problem ? note(problem) : this.#content()];
  }

  tick() { this.#profile?.tick(); }

  close() {
    this.#profile?.close();
    this.#profile = null;
  }

  /** @param {Period} period */
  #setPeriod(period) {
    window.history.replaceState(null, '', address(`lock/${encodeURIComponent(this.#name)}`, period.query));
    [this.#period, this.#history, this.#failure, this.#loadedVersion, this.#narrowedTo] = [period, null, null, '', 0];
    this.#blamedToken = undefined;
    this.close();
    if (this.#nextRefresh < Infinity) this.#nextRefresh = 0;
    this.#app.paint();
  }

  /** @returns {Content} */
  #content() {
    const history = this.#history, failure = this.#failure;
    if (!history) return note(isUnannounced(failure) ? explain(failure) : 'Loading history');
    const since = Math.max(history.from, Date.parse(history.since));
    const { entries } = history, gaps = history.gaps.filter(isRealGap), blamed = this.#layout.bars.find(bar => bar.isBlamed);
    if (this.#wantsScroll) requestAnimationFrame(() => document.querySelector('.timeline')?.scrollIntoView({ block: 'nearest' }));
    this.#wantsScroll = false;
    const equivalent = command('lock history', this.#name, ...this.#period.flags);
    return [
      blamed && h('p', {}, describeBlame(blamed, this.#profile?.value?.rows.find(row => row.name === this.#name && !row.isPrefix))),
      note(coverage(history, this.#period, since, this.#narrowedTo > 0), isUnannounced(failure) && ` Failed to refresh it: ${failure.message}.`),
      h('div', {}, entries.length > 0 && this.#chart(since)),
      this.#layout.crowded && note(`Some bars hide others, because a row has room for ${maxLanes} at a time. The arrow keys reach all of them.`),
      gaps.length > 3 && note(`The history has ${count(gaps.length)} gaps in this period. These are the latest three.`),
      gaps.slice(-3).map(gap => note(describeGap(gap))),
      history.gaps.length > gaps.length && note(countingNote),
      equivalent && note('Equivalent command: ', h('code', {}, equivalent)),
    ];
  }

  /** The slot names in the entries that have been read. @returns {string[]} */
  get slotNames() {
    return [...new Set([this.latest, this.#history].flatMap(page => page?.entries ?? []).flatMap(entry => entry.slotNames ?? []))];
  }

  /** Returns a value that changes when the history may have. @param {Lock} lock @returns {string} */
  #version(lock) {
    const { live, may } = this.#app;
    const watched = live.state !== 'polling' && this.#name.startsWith(live.prefix) && may('watch', this.#name);
    const changes = watched ? [live.loads, this.#events] : [lock.lastToken, lock.holderCount, lock.waiterCount, lock.closures.map(closure => closure.since)];
    return [live.state === 'lost', changes].join();
  }

  /** @param {Lock} lock @returns {Promise<void>} */
  async #refresh(lock) {
    const { live, pulse, paint } = this.#app;
    if (live.state === 'loading' && !live.names.length) return; // the watch must start first, so that no change is missed
    const version = this.#version(lock), now = serverNow();
    const gapEnded = this.#history?.gaps.some(gap => !gap.until) && pulse.status?.history?.recording;
    if (version === this.#loadedVersion && !gapEnded) {
      if (live.state !== 'lost') this.#asOf = now;
      return;
    }
    if (performance.now() < this.#nextRefresh) return;
    this.#nextRefresh = Infinity;
    const period = this.#period, start = period.start(now);
    try {
      const latest = latestHolds(this.#name).then(found => { this.latest = found ?? this.latest; });
      const history = await recentHistory(this.#name, Math.max(this.#narrowedTo, start), period.end).finally(() => latest);
      if (period !== this.#period) return;
      this.#history = history;
      this.#narrowedTo = history.from > start ? history.from : 0;
      this.#layout = layOut(history, now, blamedHold(history.entries, this.#blamedToken));
      this.#selected ||= this.#layout.bars.find(bar => bar.isBlamed)?.id ?? '';
      [this.#failure, this.#loadedVersion, this.#asOf] = [null, version, now];
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      if (period !== this.#period) return;
      this.#failure = error;
      if (!error.retryable) [this.#history, this.#loadedVersion] = [null, version];
    } finally {
      this.#nextRefresh = period === this.#period ? performance.now() + refreshInterval : 0;
      paint();
    }
  }

  // The bars are the options of one list box, so the chart is a single tab stop and a refresh cannot move the focus.
  /** @param {number} since @returns {Content} */
  #chart(since) {
    const { rows, bars: all } = this.#layout;
    const entries = all.filter(bar => bar.entry);
    const lastEnd = Math.max(...entries.map(bar => bar.end < Infinity ? bar.end : Math.max(this.#asOf, grantOf(bar) || bar.start)));
    const to = Math.min(lastEnd, this.#period.end);
    const from = Math.min(Math.max(entries[0].start, since), to - Math.min(second, to - since || second));
    /** @type {(time: number) => number} */
    const x = time => 100 * (Math.min(Math.max(time, from), to) - from) / (to - from);
    const bars = all.filter(bar => bar.entry || bar.end > from && bar.start < to);
    const at = bars.findIndex(bar => bar.id === this.#selected), selected = bars[at];
    /** @type {(bar?: Bar) => void} */
    const select = bar => {
      if (bar) this.#selected = bar.id;
      this.#app.paint();
    };
    /** @type {(e: KeyboardEvent) => void} */
    const onkeydown = e => {
      const now = bars.findIndex(bar => bar.id === this.#selected); // keys can repeat faster than paints
      const next = { ArrowLeft: now - 1, ArrowUp: now - 1, ArrowRight: now + 1, ArrowDown: now + 1, Home: 0, End: bars.length - 1 }[e.key];
      if (next === undefined || e.altKey || e.metaKey) return;
      e.preventDefault();
      select(bars[next]);
    };
    const kinds = new Set(bars.flatMap(bar => segments(bar).map(([kind]) => kind)));
    return [
      h('p', { class: 'zone' }, zoneNote(to)),
      h('div', { class: 'chart' },
        h('div', { 'aria-hidden': 'true' }, rows.map(({ name, isOwner, height }) =>
          h('div', { class: 'owner', tall: height }, isOwner ? h('span', { title: visible(name) }, halved(name)) : h('span', { class: 'quiet' }, name)))),
        h('div', { class: 'axis', 'aria-hidden': 'true' }, ticks(from, to).map(([time, text]) =>
          h('span', { 'left%': x(time) }, h('time', { datetime: new Date(time).toISOString() }, text)))),
        h('div', {
          class: 'tracks', role: 'listbox', tabindex: 0, 'aria-label': 'Holds and waits, oldest first', 'aria-activedescendant': selected?.id,
          onkeydown, onfocus: () => bars.some(bar => bar.id === this.#selected) || select(bars.at(-1)),
        }, bars.map(bar => {
          const left = x(bar.start), width = x(bar.end) - left;
          return h('div', {
            key: bar.id, id: bar.id, class: 'entry', role: 'option', 'aria-label': bar.label, 'aria-selected': String(bar === selected),
            'left%': left, 'width%': width, top: bar.top, onpointerover: () => select(bar), onclick: revealDetails,
          }, segments(bar).filter(([, start, end]) => end >= from && start <= to).map(([kind, start, end]) =>
            h('i', { class: kind, 'width%': kind !== 'lost' && kind !== 'failed' && 100 * (x(end) - x(start)) / (width || 1) })));
        }))),
      h('ul', { class: 'legend' }, Object.entries(legend).map(([kind, text]) => kinds.has(kind) && h('li', {}, h('i', { class: kind }), text))),
      h('p', { class: selected ? 'details' : 'details quiet' }, selected?.describe() ?? 'For details, point at a bar, or focus the chart and use the arrow keys.'),
    ];
  }
}

/** On a small screen, the details are below the chart, and so may be out of view. */
function revealDetails() {
  dispatchEvent(new Event('repaint'));
  document.querySelector('.timeline .details')?.scrollIntoView({ block: 'nearest' });
}

const legend = {
  held: 'held', waiting: 'waiting', closed: 'closed', lost: 'hold lost', failed: 'work failed', counted: 'short holds, counted but not listed', missing: 'gap in the history',
  busy: 'short holds may be missing',
};

const countingNote = 'The server was too busy to list every short hold in this period, so some may be missing.';

/** @type {(...text: (Content | null)[]) => Node} */
const note = (...text) => h('p', { class: 'quiet' }, text);

/** @type {(failure: Failure) => string} */
const explain = failure => `No timeline: ${failure.message}.`;

/**
 * Says which period the timeline covers, and why if that is less than was asked for.
 * @type {(history: History, asked: Period, since: number, narrowed: boolean) => string}
 */
function coverage({ entries, from, nextPageToken, shortened }, asked, since, narrowed) {
  const start = shortened ? ', when the history starts because its size limit has dropped older entries' : ', when the history starts';
  const wholePreset = asked.preset && !narrowed && since <= from;
  const covered = wholePreset ? `in the last ${asked.preset}` : `since ${moment(since)}${since > from ? start : ''}`;
  const when = asked.isInstant ? `at ${moment(asked.until)}` : `${covered}${asked.until && `, until ${moment(asked.until)}`}`;
  const text = `${entries.length ? 'Holds and waits' : 'No holds or waits'} ${when}.`;
  if (nextPageToken) return `${text} This lock has too many to draw, so only the first ${count(entries.length)} are shown.`;
  return narrowed ? `${text} This lock is too busy to draw the whole period.` : text;
}

/** NaN if it was never granted. @type {(bar: Bar) => number} */
const grantOf = bar => Date.parse(bar.entry?.grantedAt ?? '');

/** Returns the kind, start and end of each part of a bar. @type {(bar: Bar) => [string, number, number][]} */
function segments(bar) {
  const { entry, start, end } = bar;
  if (!entry) return [[isRealGap(bar.gap) ? 'missing' : 'busy', start, end]];
  if (entry.counted) return [['counted', start, end]];
  if (entry.holdAtLeast) return [['closed', start, end]];
  if (!entry.token) return [['waiting', start, end]];
  /** @type {[string, number, number][]} */
  const parts = [['held', grantOf(bar), end]];
  if (entry.queuedAt) parts.unshift(['waiting', start, grantOf(bar)]);
  if (entry.cause && entry.cause !== 'released') parts.push(['lost', end, end]);
  if (entry.outcome && !entry.outcome.succeeded) parts.push(['failed', end, end]);
  return parts;
}

/** Removes the process ID from an owner in the clients' default form, HOST:PID. @type {(owner: string) => string} */
const hostOf = owner => owner.replace(/(?<=.):\d+$/, '');

/** A minimum hold time has the token of its grant, but is no hold. @type {(entries: Entry[], token?: string) => ?Entry} */
const blamedHold = (entries, token) => entries.find(e => e.token > 0 && !e.holdAtLeast && String(e.token) === token);

/** row has the lock's figures, once the server has sent them. @type {(hold: Bar, row?: import('./profile.js').Row) => Content} */
function describeBlame(hold, row) {
  const held = hold.end < Infinity ? ` held the lock for ${short(hold.end - grantOf(hold))}` : ` has held the lock since ${moment(grantOf(hold))}`;
  const waits = row && `, and ${row.tooLow ? 'at least ' : ''}${plural(row.waits, 'request')} waited in this period`;
  return ['The worst moment: ', h('b', {}, who(hold.entry)), held, waits, '.'];
}

/**
 * Assigns each entry to a row, and to a lane in it.
 * @type {(history: History, now: number, blamed: ?Entry) => {rows: Row[], bars: Bar[], crowded: boolean}}
 */
function layOut({ entries, gaps }, now, blamed) {
  const ids = new Set();
  /** @type {(id: string, start: number, end: string | undefined, describe: () => Content, entry?: Entry) => Bar} */
  const newBar = (id, start, end, describe, entry) => {
    while (ids.has(id)) id += '+'; // one lease can make several requests at the same instant
    ids.add(id);
    return { id, start, end: end ? Date.parse(end) : Infinity, top: 0, label: h('p', {}, describe()).textContent, describe, entry };
  };
  /** @type {Bar[]} */
  const bars = [], counted = [], closed = [], closedSlots = [];
  /** @type {Map<string, Bar[]>} */
  const owners = new Map();
  for (const e of entries) {
    const bar = newBar(`${e.holdAtLeast ? 'closed' : 'entry'}-${e.leaseId}-${e.queuedAt ?? e.grantedAt}`, startOf(e), e.endedAt, () => describeEntry(e), e);
    const owner = hostOf(e.owner) || e.principal;
    bar.isBlamed = e === blamed;
    bars.push(bar);
    if (e.counted) counted.push(bar);
    else if (e.closure?.slot) closedSlots.push(bar);
    else if (e.holdAtLeast) closed.push(bar);
    else if (!owners.get(owner)?.push(bar)) owners.set(owner, [bar]);
  }
  bars.push(...gaps.map(gap => ({ ...newBar(`gap-${gap.since}`, Date.parse(gap.since), gap.until, () => describeGap(gap)), gap })));

  // The blamed holder and current holders get their own rows first, and then the owners that held or waited the longest.
  /** @type {(bar: Bar) => number} */
  const bonus = bar => bar.isBlamed ? Number.MAX_SAFE_INTEGER : bar.end === Infinity && bar.entry?.token ? day : 0;
  /** @type {(own: Bar[]) => number} */
  const weight = own => own.reduce((sum, bar) => sum + Math.min(bar.end, now) - bar.start + bonus(bar), 0);
  const rest = new Set(owners.size > maxOwners ? [...owners].sort((a, b) => weight(b[1]) - weight(a[1])).slice(maxOwners - 1).map(([name]) => name) : []);

  /** @type {Row[]} */
  const rows = [];
  let top = 0, crowded = false;
  /** @type {(name: string, isOwner: boolean, own: Bar[]) => void} */
  const addRow = (name, isOwner, own) => {
    /** @type {number[]} */
    const ends = []; // by lane
    for (const bar of own.sort(byStart)) {
      let lane = ends.findIndex(end => end <= bar.start);
      if (lane < 0 && ends.length === maxLanes) [lane, crowded] = [ends.indexOf(Math.min(...ends)), true];
      else if (lane < 0) lane = ends.length;
      ends[lane] = Math.max(ends[lane] ?? 0, bar.end);
      bar.top = top + rowPadding + 2 + lane * laneHeight;
    }
    const height = ends.length * laneHeight + 2 * rowPadding;
    rows.push({ name, isOwner, height });
    top += height;
  };
  for (const [name, own] of owners) if (!rest.has(name)) addRow(name || 'no owner', name !== '', own);
  if (rest.size) addRow(`${count(rest.size)} others`, false, [...rest].flatMap(name => owners.get(name) ?? []));
  if (closed.length) addRow('closed', false, closed);
  if (closedSlots.length) addRow('closed slots', false, closedSlots);
  if (counted.length) addRow('counted', false, counted);
  return { rows, bars: bars.sort(byStart), crowded };
}

/** @type {(a: Bar, b: Bar) => number} */
const byStart = (a, b) => a.start - b.start;

/** Returns round local times with their labels, as many as fit the window. @type {(from: number, to: number) => [number, string][]} */
export function ticks(from, to) {
  const fitting = step => Math.min(innerWidth, 1_120) / (step < minute ? 115 : 85);
  const step = tickSteps.find(step => (to - from) / step <= fitting(step)) ?? day * Math.ceil((to - from) / day / fitting(day));
  const offset = new Date(to).getTimezoneOffset() * minute;
  const last = to - (to - from) / 20; // a later label would stick out of a phone's screen
  /** @type {[number, string][]} */
  const found = [];
  for (let time = Math.ceil((from - offset) / step) * step + offset; time <= last; time += step) {
    found.push([time, step < minute ? clockOf(time) : dayOf(time) === dayOf(time - 1) ? clockOf(time).slice(0, 5) : dayOf(time)]);
  }
  return found;
}

/** @type {(party: Party) => Content} */
const who = ({ owner, principal }) => owner || principal ? bdi(owner || principal) : 'another client';

/** @type {(from: string, to?: string) => string} */
function period(from, to) {
  if (!to) return `since ${moment(from)}`;
  return `from ${moment(from)} to ${dayOf(Date.parse(from)) === dayOf(Date.parse(to)) ? clockOf(Date.parse(to)) : moment(to)}`;
}

/** Describes a period for a heading. @type {(from: string, to: string) => string} */
export const describePeriod = (from, to) => period(from, to).replace(/^from /, '');

/** @type {(entry: Entry) => Content} */
function describeEntry(e) {
  const { queuedAt, grantedAt = '', endedAt, recall } = e, slots = slotsText(slotsOf(e));
  if (e.counted) return `${plural(e.counted, 'short hold')} ${period(grantedAt, endedAt)}. The server was too busy to list them, so it only counted them. Each was released within a second of its request.`;
  if (e.closure) return describeClosure(e);
  if (e.holdAtLeast) return describeMinHold(e);
  const held = endedAt && Date.parse(endedAt) - Date.parse(grantedAt);
  return [
    h('b', {}, e.owner ? bdi(e.owner) : 'No owner'), e.principal && [', principal ', bdi(e.principal)], e.token > 0 && `, token ${e.token}`, `, ${e.mode}`,
    slots && [', ', slots], '.',
    queuedAt && [
      grantedAt || endedAt ? ' Waited ' : ' Waiting ', e.waited && `${short(milliseconds(e.waited))} `, period(queuedAt, grantedAt || endedAt),
      e.waitedFor.map((holder, i) => [i ? ', ' : ' for ', who(holder), ` (token ${holder.token})`]), '.',
    ],
    grantedAt && [' Held ', endedAt && `${held ? short(held) : 'under 1ms'} `, period(grantedAt, endedAt), e.handedOverBy > 0 && `, handed over by token ${e.handedOverBy}`, '.'],
    recall && [' Recalled', recall.at && ` at ${moment(recall.at)}`, describeCaller(recall), '.'],
    endedAt && [' ', describeEnd(e), '.'],
    e.outcome && [' The work ', outcomeText(e.outcome), '.'],
  ];
}

/** Says how a closed period ended. @type {(entry: Entry) => Content} */
function describeOpening(e) {
  const released = e.closure ? 'Replaced by another closure' : 'Ended because the grant was not used';
  const end = e.endUnknown ? 'A gap began then, so its end is unknown'
    : { 'force-released': ['Ended', describeCaller(e)], released, expired: 'That time passed' }[e.cause];
  return end && [' ', end, '.'];
}

/** @type {(entry: Entry) => Content} */
function describeClosure(e) {
  const { grantedAt = '', endedAt, closure: { slot, by, principal, reason } } = e, length = milliseconds(e.holdAtLeast);
  return [
    h('b', {}, slot ? ['Slot ', bdi(slotLabel(slot)), ' closed'] : 'Closed'), ` ${period(grantedAt, endedAt)}`, describeCaller({ by, byPrincipal: principal, reason }),
    `. Set for ${short(length)}, until ${moment(Date.parse(grantedAt) + length)}.`, describeOpening(e),
  ];
}

/** @type {(entry: Entry) => Content} */
function describeMinHold(e) {
  return [
    h('b', {}, 'Closed'), ` ${period(e.grantedAt ?? '', e.endedAt)}`, e.token > 0 && [' by the grant to ', who(e), ` (token ${e.token})`],
    `, with a minimum hold time of ${short(milliseconds(e.holdAtLeast))}.`, describeOpening(e),
  ];
}

/** @type {(entry: Entry) => Content} */
function describeEnd(entry) {
  const { token, cause, recall, endUnknown } = entry;
  if (endUnknown) return 'A gap began then, so its end is unknown';
  if (cause === 'released') return token ? 'Released' : 'Gave up';
  if (cause === 'recalled' && recall) return 'Lost: not released in time';
  return [token ? 'Lost: ' : 'Stopped waiting: ', cause, describeCaller(entry)];
}

/** @type {(caller: {by: string, byPrincipal: string, reason: string}) => Content} */
function describeCaller({ by, byPrincipal, reason }) {
  return [
    (by || byPrincipal) && [' by ', bdi(by || byPrincipal)],
    by && byPrincipal && by !== byPrincipal && [' (principal ', bdi(byPrincipal), ')'], reason && [', reason: ', bdi(reason)],
  ];
}

/** @type {(gap: Gap) => string} */
function describeGap({ since, until, counted, clockStep }) {
  const gap = `Gap ${period(since, until)}`;
  if (clockStep) return `${gap}: a clock was stepped, so holds and waits may be missing or have wrong times.`;
  if (counted) return `Busy ${period(since, until)}: the server counted ${plural(counted, 'short hold')} without recording their locks, so some may have been on this one.`;
  return `${gap}: the server missed events, so holds and waits may be missing.`;
}
