// Says what an action has done. The message stays until the user dismisses it or leaves the page.

import { h, render } from './dom.js';

/** @type {() => Element} */
const region = () => document.querySelector('#confirmation');

export const dismissConfirmation = () => render(region());

/** @type {(text: unknown, kind?: 'met' | 'failed') => void} */
export function showConfirmation(text, kind = 'met') {
  render(region(), h('i', { class: `badge ${kind}`, 'aria-hidden': 'true' }), h('p', {}, text),
    h('button', { type: 'button', 'aria-keyshortcuts': 'Escape', onclick: dismissConfirmation }, 'Dismiss'));
}
