// Confirmation and input dialogs.

import { dismissConfirmation, showConfirmation } from './confirmation.js';
import { bdi, h, render, visible } from './dom.js';
import { rememberFocus } from './focus.js';
import { facts } from './views.js';

/**
 * Opens a modal form and passes its values to run. Each field is [name, label, value, input type or list of choices].
 * target has the [label, value] pairs that identify what the action affects.
 * If type is set, the user must type that text, as displayed, to confirm. If run fails, the dialog
 * stays open and shows the error. Otherwise the page confirms the action with the text that done returns for the values
 * and run's result. Nothing can cancel run, so the dialog stays until it ends. If the user leaves the page, the next one shows the outcome.
 */
export function openDialog({ title, target, text, fields = [], type, action, destructive, run, done }) {
  const errorText = h('p', { role: 'alert' });
  const submit = h('button', { type: 'submit', class: destructive ? 'danger' : 'main', disabled: type !== undefined }, action);
  const typed = type !== undefined && h('label', {}, h('span', {}, 'Type ', h('code', {}, bdi(type)), ' to confirm'),
    h('input', { name: 'typed', autocomplete: 'off', spellcheck: 'false', autofocus: true, oninput: e => { submit.disabled = e.target.value.trim() !== visible(type); } }));
  const progress = h('p', { role: 'status', class: 'quiet' });
  const close = () => box.close();
  const cancel = h('button', { type: 'button', onclick: close }, 'Cancel');
  const setRunning = isRunning => {
    submit.disabled = cancel.disabled = isRunning;
    box.setAttribute('closedby', isRunning ? 'none' : 'closerequest');
    progress.textContent = isRunning ? 'Waiting for the server. This can no longer be canceled.' : '';
  };
  const box = h('dialog', { 'aria-labelledby': 'asked', oncancel: () => !cancel.disabled }, h('form', {
    onsubmit: async e => {
      e.preventDefault();
      setRunning(true);
      errorText.textContent = '';
      try {
        const values = Object.fromEntries(new FormData(e.target));
        const result = await run(values);
        close();
        if (done) showConfirmation(await done(values, result));
      } catch (error) {
        if (!box.open) showConfirmation([title, ': ', error.message], 'failed');
        render(errorText, error.message);
        setRunning(false);
        if (!box.contains(document.activeElement)) submit.focus(); // a disabled button loses the focus
      }
    },
  }, h('h2', { id: 'asked' }, title), target && facts(target), text && h('p', {}, text),
  fields.map(([name, label, value, kind = 'text']) => h('label', {}, h('span', {}, label), Array.isArray(kind)
    ? h('select', { name }, ['', ...kind].map(choice => h('option', { value: choice }, visible(choice))))
    : h('input', { name, type: kind, value, autocomplete: 'off', spellcheck: 'false' }))),
  typed, errorText, progress, h('footer', {}, cancel, submit)));
  const restoreFocus = rememberFocus();
  box.addEventListener('close', () => {
    removeEventListener('popstate', close);
    box.remove();
    restoreFocus();
  });
  addEventListener('popstate', close);
  dismissConfirmation();
  document.body.append(box);
  box.showModal();
}
