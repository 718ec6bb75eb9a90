// The action that revokes a lease.

import { isOwn, perform } from './action.js';
import { openDialog } from './dialog.js';
import { bdi, h } from './dom.js';
import { nameList, plural } from './format.js';
import { ownerFacts } from './views.js';

/**
 * @import { Caller } from './action.js'
 * @typedef {{leaseId: number, owner: string, principal: string, holds: {token: number, locks: {name: string}[]}[], holdCount: number,
 *   waitingFor: string[], waitingCount: number, lacksForce: boolean}} Lease
 */

/** Returns the button, or else names the missing right. names are the held locks. @type {(app: Caller, lease: Lease, names: string[]) => Node} */
export function revokeAction(app, lease, names) {
  const missing = !isOwn(app, lease.principal) && missingLock(app, lease, [...names, ...lease.waitingFor]);
  if (missing) return h('p', { class: 'quiet' }, 'To revoke this lease, ', bdi(app.principal), ' needs the force verb for ', missing, '.');
  return h('p', { class: 'actions' }, h('button', { type: 'button', class: 'danger', onclick: () => askRevoke(app, lease, names) }, 'Revoke…'));
}

/** Names a lock for which the caller lacks the force verb, or returns false. @type {(app: Caller, lease: Lease, names: string[]) => unknown} */
function missingLock(app, lease, names) {
  if (!names.length) return !app.may('force', '') && 'all locks, because the lease has none';
  const barred = names.find(name => !app.may('force', name));
  return barred ? bdi(barred) : lease.lacksForce && 'another lock of the lease, which is not listed here';
}

/** Names the locks that a lease waits for, or returns false. @type {(lease: Lease) => unknown} */
function describePositions({ waitingFor, waitingCount }) {
  if (!waitingCount) return false;
  return [plural(waitingCount, 'queue position'), waitingFor.length > 0 && [': ', nameList(waitingFor, waitingCount)]];
}

/** @type {(app: Caller, lease: Lease, names: string[]) => void} */
function askRevoke(app, lease, names) {
  const { leaseId, holdCount } = lease;
  const unlisted = holdCount - lease.holds.length; // each of these holds has at least one lock
  const all = names.length + unlisted;
  const tokens = lease.holds.map(hold => hold.token);
  const highestToken = unlisted ? undefined : Math.max(0, ...tokens);
  const locks = all > 0 && [unlisted > 0 && 'at least ', plural(all, 'lock'), ': ', nameList(names, all)];
  const positions = describePositions(lease);
  const loss = locks ? [locks, positions && ['. It will also lose ', positions]] : positions || 'the lease';
  openDialog({
    title: `Revoke lease ${leaseId}`, action: 'Revoke', type: String(leaseId), destructive: true,
    target: [...ownerFacts(lease), tokens.length > 0 && [holdCount > 1 ? 'Tokens' : 'Token', nameList(tokens.map(String), holdCount)]],
    text: [lease.owner ? bdi(lease.owner) : 'Its owner', ' will immediately lose ', loss, '.', all > 0 && ' Any lock-delay or minimum hold time still applies.'],
    fields: [['reason', 'Reason, shown to the holder', '']],
    run: ({ reason }) => perform('leases/revoke', { leaseId, by: app.principal, reason, highestToken }),
    done: (_, { freeing }) => ({ text: [`Revoked lease ${leaseId}.`, freeing && ' The server is still freeing its locks.'] }),
  });
}
