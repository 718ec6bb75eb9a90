// The period that a chart covers, and the fields that select it. The URL stores it as the since and until of distlock lock history.

import { serverNow } from './api.js';
import { h } from './dom.js';
import { milliseconds } from './format.js';

const presets = new Map([['15m', '15 minutes'], ['1h', 'hour'], ['6h', '6 hours'], ['24h', '24 hours'], ['168h', '7 days']]);

/** Formats a time for a datetime-local input. @type {(time: number) => string} */
const localInput = time => new Date(time - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/** Returns a time in RFC 3339 format, or '' if text is not a time that the API accepts. @type {(text?: string) => string} */
const timestamp = (text = '') => /^\d{4}-\d\d-\d\d/.test(text) && Date.parse(text) >= 0 ? new Date(text).toISOString().replace('.000', '') : '';

export class Period {
  /** since is a preset or a time. until is a time, or absent for now. @param {{since?: string, until?: string}} query */
  constructor({ since = '', until }, defaultPreset = '24h') {
    this.since = presets.has(since) ? since : timestamp(since) || defaultPreset;
    this.until = presets.has(this.since) ? '' : timestamp(until);
  }

  /** Describes a preset, such as "24 hours". It is undefined for a custom period. */
  get preset() { return presets.get(this.since); }

  /** @param {number} now @returns {number} */
  start(now) { return this.preset ? now - milliseconds(this.since) : Date.parse(this.since); }

  /** Infinity if the period is open-ended. */
  get end() { return this.until ? Date.parse(this.until) : Infinity; }

  get query() { return { since: this.since, until: this.until }; }

  get flags() { return ['--since', this.since, ...(this.until ? ['--until', this.until] : [])]; }

  /** Returns the form that edits the period. @param {(period: Period) => void} onChange @returns {Node} */
  fields(onChange) {
    const start = localInput(this.start(serverNow()));
    const set = change => onChange(new Period({ ...this.query, ...change }));
    const onchange = ({ target }) => set({ since: target.value === 'custom' ? start : target.value });
    const option = (value, text) => h('option', { value, selected: value === (this.preset ? this.since : 'custom') }, text);
    const time = (name, label, value) => h('label', {}, h('span', {}, label), h('input', {
      type: 'datetime-local', step: 1, name, value,
      onchange: ({ target }) => (timestamp(target.value) || name === 'until') && set({ [name]: target.value }), // a partly typed start has no value
    }));
    return h('form', { class: 'period', onsubmit: e => e.preventDefault() },
      h('label', {}, h('span', {}, 'Period'), h('select', { name: 'period', onchange },
        [...presets].map(([value, text]) => option(value, `Last ${text}`)), option('custom', 'Custom'))),
      !this.preset && [time('since', 'From', start), time('until', 'To (empty for now)', this.until && localInput(this.end))]);
  }
}
