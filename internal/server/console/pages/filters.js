// The search field above a list, and the filters that appear on request.

import { h } from './dom.js';
import { editFilter } from './fold.js';
import { refilter } from './views.js';

/** @typedef {[name: string, label: string, hint?: string]} Field it is a checkbox if it has no hint */

/** The filters that stay on the screen while they are empty. They outlast a view, because each keystroke opens a new one. */
let revealed = { view: '', names: new Set() };

/**
 * Returns the form. A filter that is in use is always shown.
 * @param {string} view
 * @param {Record<string, string>} filter
 * @param {Field[]} fields the search field, and then the other filters
 * @returns {Node}
 */
export function filters(view, filter, [search, ...others]) {
  if (revealed.view !== view) revealed = { view, names: new Set() };
  const isExpanded = others.every(([name]) => revealed.names.has(name));
  const shown = others.filter(([name]) => filter[name] || revealed.names.has(name));
  const toggle = () => {
    revealed.names = new Set(isExpanded ? [] : others.map(([name]) => name));
    dispatchEvent(new Event('repaint'));
  };
  /** @type {(name: string, value: string) => void} */
  const set = (name, value) => {
    revealed.names.add(name);
    refilter(view, editFilter(filter, name, value.trim()));
  };
  /** @type {(field: Field) => Node} */
  const textInput = ([name, label, placeholder]) => h('input', {
    type: 'search', name, value: filter[name] ?? '', 'aria-label': label, placeholder, spellcheck: 'false', autocomplete: 'off',
    oninput: e => set(name, e.target.value),
  });
  /** @type {(field: Field) => Node} */
  const labeled = ([name, label, hint]) => hint
    ? h('label', { key: name }, h('span', {}, label), textInput([name, label, hint]))
    : h('label', { key: name, class: 'check' },
      h('input', { type: 'checkbox', name, checked: Boolean(filter[name]), onchange: e => set(name, e.target.checked ? 'yes' : '') }), label);
  return h('form', { class: 'filters', role: 'search', onsubmit: e => e.preventDefault() },
    h('div', { class: 'search-line' }, textInput(search),
      others.length > 0 && h('button', { type: 'button', 'aria-expanded': String(isExpanded), onclick: toggle }, 'Filters')),
    shown.length > 0 && h('div', { class: 'other-filters' }, shown.map(labeled)));
}
