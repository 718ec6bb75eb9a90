// The period that a chart covers, and the fields that select it. The URL stores it as the since and until of distlock lock history.

import { serverNow } from './api.js';
import { bdi, h } from './dom.js';
import { durationPattern, milliseconds } from './format.js';

const presets = ['15m', '1h', '6h', '24h', '7d'];

/** Formats a time for a datetime-local input. @type {(time: number) => string} */
const localInput = time => new Date(time - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** Matches the plus sign of a time zone offset, which a URL's query decodes as a space. */
const decodedPlus = /(?<=\d\d:\d\d(\.\d+)?) (?=\d\d:?\d\d$)/;

/** Returns a time in RFC 3339 format, or '' if text is not a time that the API accepts. @type {(text?: string) => string} */
function timestamp(text = '') {
  const time = Date.parse(text.replace(decodedPlus, '+'));
  return /^\d{4}-\d\d-\d\d/.test(text) && time >= 0 ? new Date(time).toISOString().replace('.000', '') : '';
}

/** @type {(text?: string) => boolean} */
export const isDuration = (text = '') => durationPattern.test(text) && milliseconds(text) > 0;

/** Says that a parameter of the URL has no effect. @type {(name: string, value: string) => Node} */
export const ignoredNote = (name, value) => h('p', { class: 'note ignored' }, 'Ignored ', h('code', {}, `${name}=`, bdi(value)), ' in the URL. ',
  name === 'since' ? 'Use a duration such as 30m.' : 'Give both since and until as times, such as 2025-03-12T09:00:00Z.');

/** @type {?EventTarget} the time field whose changes share the current entry of the browser's history */
let edited = null;
addEventListener('focusout', () => { edited = null; });

/** Adds an entry to the browser's history, so that Back undoes a change. Typing a time is one change. @param {HTMLElement} field */
function addHistoryEntry(field) {
  if (field !== edited) history.pushState(null, '', location.href);
  edited = field instanceof HTMLInputElement ? field : null;
}

export class Period {
  /** @type {[name: string, value: string][]} */
  #ignored;

  /** since is a duration or a time. until is a time, or absent for now. @param {{since?: string, until?: string}} query */
  constructor({ since = '', until = '' }, defaultPreset = '24h') {
    const start = isDuration(since) ? since : timestamp(since);
    this.since = start || defaultPreset;
    this.until = this.preset ? '' : timestamp(until);
    this.#ignored = Object.entries({ since: !start && since, until: !this.until && until }).filter(([, value]) => value);
  }

  /** The length of a period that ends now. It is '' for a custom period. */
  get preset() { return isDuration(this.since) ? this.since : ''; }

  /** @param {number} now @returns {number} */
  start(now) { return this.preset ? Math.max(now - milliseconds(this.since), 0) : Date.parse(this.since); }

  /** Infinity if the period is open-ended. */
  get end() { return this.until ? Date.parse(this.until) : Infinity; }

  get isInstant() { return Date.parse(this.since) === this.end; }

  /** Says why the period has nothing to show, or returns ''. */
  get problem() {
    const now = serverNow(), start = this.start(now);
    if (start > this.end) return 'The period must not end before it starts.';
    return start > now ? 'The period has not begun yet.' : '';
  }

  get query() { return { since: this.since, until: this.until }; }

  get flags() { return ['--since', this.since, ...(this.until ? ['--until', this.until] : [])]; }

  /**
   * Returns the query after an edit. The fields hide milliseconds, so two that show the same time select one instant.
   * @param {'since' | 'until'} name @param {string} value @returns {{since: string, until: string}}
   */
  #queryWith(name, value) {
    const other = name === 'since' ? this.until : this.since;
    const showsSameTime = other && Date.parse(localInput(Date.parse(other))) === Date.parse(value);
    return showsSameTime ? { since: value, until: value } : { ...this.query, [name]: value };
  }

  /**
   * Returns the form that edits the period.
   * @param {(period: Period) => void} onChange must replace the URL, for which the form has added an entry to the browser's history
   * @returns {Node}
   */
  fields(onChange) {
    const start = localInput(this.start(serverNow()));
    const set = (field, query) => {
      addHistoryEntry(field);
      onChange(new Period(query));
    };
    const onchange = ({ target }) => set(target, { since: target.value === 'custom' ? start : target.value });
    const choices = this.preset ? new Set(presets).add(this.preset) : presets;
    const option = (value, text) => h('option', { key: value, value, selected: value === (this.preset ? this.since : 'custom') }, text);
    const time = (name, label, value) => h('label', {}, h('span', {}, label), h('input', {
      type: 'datetime-local', step: 1, name, value,
      // A partly typed start has no value.
      onchange: ({ target }) => (timestamp(target.value) || name === 'until') && set(target, this.#queryWith(name, target.value)),
    }));
    return h('form', { class: 'period', onsubmit: e => e.preventDefault() },
      h('label', {}, h('span', {}, 'Period'), h('select', { name: 'period', onchange },
        [...choices].map(value => option(value, `Last ${value}`)), option('custom', 'Custom'))),
      !this.preset && [time('since', 'From', start), time('until', 'To (empty for now)', this.until && localInput(this.end))],
      this.#ignored.map(([name, value]) => ignoredNote(name, value)));
  }
}
