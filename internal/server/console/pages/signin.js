// The page for a caller who may not read locks: a form that asks for a token.

import { h } from './dom.js';

export const tokenNote = 'This tab keeps the token until you sign out or close it.';

/**
 * Returns a function that renders the form. Its refusal is the server's reason to deny the current credentials, if there are any.
 * @param {(token: string) => Promise<void>} authenticate
 * @param {() => void} paint
 * @returns {(refusal: ?import('./api.js').Failure) => Node}
 */
export function signInPage(authenticate, paint) {
  let token = '', error = ''; // a paint resets a field that does not have the focus

  async function submit(e) {
    e.preventDefault();
    try {
      await authenticate(token);
      token = error = '';
      e.target.reset();
    } catch (failure) {
      error = failure.message;
    }
    paint();
  }

  return refusal => h('form', { class: 'sign-in', key: 'sign-in', onsubmit: submit },
    h('h1', {}, refusal?.status === 403 ? 'Access denied' : 'Sign in'),
    h('p', {}, refusal ? refusal.message : 'This cluster shows its locks only to users who have signed in.'),
    h('label', {}, h('span', {}, 'Token'),
      h('input', { name: 'token', type: 'password', value: token, required: true, autocomplete: 'off', oninput: e => { token = e.target.value; } })),
    h('p', { role: 'alert' }, error),
    h('button', { type: 'submit', class: 'main' }, 'Sign in'),
    h('p', { class: 'quiet' }, tokenNote, ' An operator can create one with ', h('code', {}, 'distlock token new'), '.'));
}
