// The console: which view is shown, and what all of them share.

import { read, signIn, signedIn } from './api.js';
import { cluster } from './cluster.js';
import { ask } from './dialog.js';
import { bdi, h, render, visible } from './dom.js';
import { lease, leases } from './leases.js';
import { Live } from './live.js';
import { lock } from './lock.js';
import { elections, locks } from './locks.js';
import { Pulse } from './pulse.js';
import { focusRow } from './table.js';

const pace = 100; // ms between two paintings, at least; longer ones leave time for others
const views = { locks, lock, leases, lease, elections, cluster };
const menu = [['locks', 'Locks'], ['leases', 'Leases'], ['elections', 'Elections'], ['cluster', 'Cluster']];
const within = { lock: 'locks', lease: 'leases' };

let rights = { principal: 'anonymous', allowed: [] };
let view, shown = '';

const app = {
  get principal() { return rights.principal; },
  /** Whether the policy allows the caller something; the server judges all the same. */
  may: (verb, name) => rights.allowed.some(a => a.verb === verb && (a.prefix ? name.startsWith(a.name) : name === a.name)),
  paint,
};
app.live = new Live(paint);
app.pulse = new Pulse(heard, () => app.may('admin', ''));

let policy;
/** Asks anew what one may do when the server has another policy. */
async function heard() {
  const { status } = app.pulse;
  const now = status?.members.find(m => m.id === status.nodeId)?.policy;
  if (now !== policy) [rights, policy] = await read('cluster/who-am-i').then(said => [said, now], () => [rights, policy]);
  paint();
}


let due = 0, last = 0, took = 0, place = 0;
/** Shows what there is now, soon: many changes are one painting. */
function paint() {
  due ||= setTimeout(() => requestAnimationFrame(look), last + Math.max(pace, 5 * took) - performance.now());
}

function look() {
  const begun = performance.now();
  clearTimeout(due);
  due = 0;
  render(document.querySelector('nav.menu'), menu.map(([name, text]) => h('a', { href: `#/${name}`, 'aria-current': (within[shown] ?? shown) === name && 'page' }, text)));
  render(document.querySelector('#state'), state());
  render(document.querySelector('#notice'), notice());
  document.body.classList.toggle('old', app.live.state === 'lost');
  render(document.querySelector('main'), app.live.state === 'denied' && shown !== 'cluster' ? denied() : view.render());
  render(document.querySelector('#command'), view.command
    ? [h('code', {}, view.command), h('button', { type: 'button', onclick: copy }, 'Copy')]
    : h('p', {}, 'There is no command for this: a shell can pass no text that has a zero byte or ends with a newline.'));
  place = scrollY;
  last = performance.now();
  took = last - begun;
}

function state() {
  const { status, failure } = app.pulse;
  return [
    status && h('a', { href: '#/cluster' }, failure ? 'no answer' : status.leader ? `${status.leader} leads` : 'nobody leads'),
    h('span', { class: 'me', title: 'Who you are to the server' }, bdi(rights.principal)),
    h('button', { type: 'button', onclick: signedIn() ? () => enter('') : login }, signedIn() ? 'Sign out' : 'Sign in'),
  ];
}

/** What is wrong with what is shown, if anything. */
function notice() {
  const { live, pulse } = app;
  const asOf = live.asOf?.toLocaleTimeString();
  if (live.state === 'lost') return h('p', { class: 'lost' }, `Reconnecting: ${live.failure.message}. ${asOf ? `This is what there was at ${asOf}.` : ''}`);
  if (pulse.status && !pulse.status.leader) return h('p', { class: 'lost' }, 'No member leads: nothing is granted until one is elected.');
  if (live.state === 'still') return h('p', {}, `This is what there was at ${asOf}: ${live.failure.message}`);
  return null;
}

const denied = () => h('div', { class: 'nothing' }, h('h1', {}, 'Who are you?'), h('p', {}, app.live.failure.message), h('button', { type: 'button', class: 'main', onclick: login }, 'Sign in'));

function login() {
  ask({
    title: 'Sign in', action: 'Sign in', text: 'The token stays in the memory of this page, and is forgotten with it.',
    fields: [['token', 'Token', '', 'password']],
    run: ({ token }) => enter(token),
  });
}

async function enter(token) {
  signIn(token);
  try {
    rights = await read('cluster/who-am-i');
  } catch (error) {
    if (token) signIn('');
    look(); // the header may have been painted while the token was set
    throw error;
  }
  app.live.start();
  open();
}

async function copy(e) {
  const text = e.target.previousSibling;
  getSelection().selectAllChildren(text); // for where the clipboard is not ours: without TLS, by another name than localhost
  e.target.textContent = await navigator.clipboard?.writeText(text.textContent).then(() => 'Copied', () => {}) ?? 'Selected';
}

/** Decodes a part of an address. Unlike decodeURIComponent it takes what somebody typed, such as "50%". */
const decode = text => new URLSearchParams(`=${text.replace(/[+&]/g, encodeURIComponent)}`).get('');

/** Opens the view that the address names. */
function open() {
  const [path, query] = location.hash.slice(2).split('?');
  const [name, ...rest] = path.split('/');
  const next = Object.hasOwn(views, name) ? name : 'locks';
  const value = decode(rest.join('/'));
  view = views[next](app, { ...Object.fromEntries(new URLSearchParams(query)), ...(rest.length > 0 && { name: value, id: value }) });
  const moved = next !== shown || rest.length > 0;
  shown = next;
  document.title = `${visible(view.title)} · distlock`;
  tick();
  look();
  if (moved) document.querySelector('main').focus({ preventScroll: true });
}

async function tick() {
  const now = view;
  await now.tick?.();
  if (now === view) paint();
}

addEventListener('hashchange', open);
addEventListener('look', look);
addEventListener('scroll', () => Math.abs(scrollY - place) > 200 && requestAnimationFrame(look), { passive: true }); // a list has more rows than are seen
addEventListener('resize', paint);
document.addEventListener('visibilitychange', () => document.hidden ? app.live.pause() : app.live.state !== 'denied' && app.live.resume());
addEventListener('keydown', e => {
  if (e.target.closest('input, dialog') || e.ctrlKey || e.metaKey || e.altKey) return;
  if (e.key === '/') document.querySelector('.filters input')?.select();
  else if (e.key === 'ArrowDown' && !e.target.closest('.list')) focusRow(0);
  else return;
  e.preventDefault();
});

open();
enter('').catch(() => app.live.start()); // which says what is wrong
app.pulse.run();
setInterval(tick, 1_000);
