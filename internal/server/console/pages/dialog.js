// Confirmation and input dialogs.

import { dismissConfirmation, showConfirmation } from './confirmation.js';
import { bdi, h, render, visible } from './dom.js';
import { rememberFocus } from './focus.js';
import { durationPattern } from './format.js';
import { facts } from './views.js';

/** @import { Confirmation } from './confirmation.js' */

/** @type {(label: string, control: Node) => HTMLElement} */
const field = (label, control) => h('label', {}, h('span', {}, label), control);

/** @type {(name: string, type: string, value: string) => HTMLInputElement} */
const input = (name, type, value) => h('input', { name, type, value, autocomplete: 'off', spellcheck: 'false' });

/** The last choice shows a field for another name, whose value then overrides the list's. @type {(name: string, label: string, choices: string[]) => Node[]} */
function choiceField(name, label, choices) {
  const otherInput = input(name, 'text', ''), otherField = field('Name', otherInput), other = h('option', { value: '' }, 'Another name…');
  const update = () => { otherField.hidden = otherInput.disabled = !other.selected; };
  const select = h('select', { name, onchange: update }, ['', ...choices].map(choice => h('option', { value: choice }, visible(choice))), other);
  update();
  return [field(label, select), otherField];
}

/** Returns an error's message, with a refused duration as it was typed, because the server sees only its value. @type {(error: any, values: object) => string} */
function messageOf({ message, problem }, values) {
  const typed = values[problem?.field];
  return durationPattern.test(typed ?? '') ? message.replace(/(?<=, got )[\w.µ]+$/, typed) : message;
}

/**
 * Opens a modal form and passes its values to run. Each field is [name, label, value, input type or list of suggested names].
 * target has the [label, value] pairs that identify what the action affects.
 * If type is set, the user must type that text, as displayed, to confirm. If run fails, the dialog
 * stays open and shows the error. Otherwise the page confirms the action with the Confirmation that done returns for the values
 * and run's result. Nothing can cancel run, so the dialog stays until it ends. If the user leaves the page, the next one shows the outcome.
 * @param {{title: unknown, target?: unknown[], text?: unknown, fields?: any[][], type?: string, action: string, destructive?: boolean,
 *   run: (values: any) => any, done?: (values: any, result: any) => Confirmation | Promise<Confirmation>}} dialog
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
      const values = Object.fromEntries(new FormData(e.target));
      try {
        const result = await run(values);
        close();
        if (done) showConfirmation(await done(values, result));
      } catch (error) {
        const message = messageOf(error, values);
        if (!box.open) showConfirmation({ text: [title, ': ', message], kind: 'failed' });
        render(errorText, message);
        setRunning(false);
        if (!box.contains(document.activeElement)) submit.focus(); // a disabled button loses the focus
      }
    },
  }, h('h2', { id: 'asked' }, title), target && facts(target), text && h('p', {}, text),
  fields.map(([name, label, value, kind = 'text']) => Array.isArray(kind) ? choiceField(name, label, kind) : field(label, input(name, kind, value))),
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
