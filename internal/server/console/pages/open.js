// The action that ends a closure or a minimum hold time.

import { perform, readLock } from './action.js';
import { closerOf, closureKey, closureText, closuresText, graceText, slotLabel, subjectText } from './closures.js';
import { openDialog } from './dialog.js';
import { localTime, milliseconds, short } from './format.js';

/**
 * @import { Caller } from './action.js'
 * @import { Closure, Lock } from './closures.js'
 * @import { Confirmation } from './confirmation.js'
 */

/** Returns the closures of the whole lock, and those of one slot. @type {(closures: Closure[], slot: string) => Closure[]} */
const withSlot = (closures, slot) => closures.filter(closure => !closure.slot || slotLabel(closure.slot).toLowerCase() === slot.toLowerCase());

/** @type {(closure: Closure) => string} */
const kindOf = closure => closure.minHold ? 'minimum hold time' : 'closure';

/** @type {(app: Caller, lock: Lock, closure: Closure) => void} */
export function askOpen(app, { name, closures }, closure) {
  const slot = slotLabel(closure.slot);
  const others = withSlot(closures, slot).filter(other => closureKey(other) !== closureKey(closure));
  // The history records by as the one who has opened, so the closure's own name is used only if since does not identify it.
  const isAmbiguous = !closure.minHold && others.some(other => other.since === closure.since);
  openDialog({
    title: ['Open ', subjectText(name, slot)], action: 'Open',
    target: [['Ends', closureText(closure)], others.length > 0 && ['Stays', closuresText(others)]],
    text: [
      `This ends the ${kindOf(closure)} now`, closure.minHold && !others.length && ', so its job may run again', '.',
      others.length > 0 && ` The ${slot ? 'slot' : 'lock'} still stays closed.`, ' Opening never ends a hold, a lock-delay or a grace period.',
    ],
    fields: [['reason', 'Reason, shown in the history', '']],
    run: ({ reason }) => endClosure(app, name, closure, reason, isAmbiguous ? closerOf(closure) : app.principal),
    done: (_, confirmation) => confirmation,
  });
}

/**
 * Ends only that closure, even if the browser or the user repeats the request. A repetition finds it gone, which causes a warning.
 * @type {(app: Caller, name: string, closure: Closure, reason: string, by?: string) => Promise<Confirmation>}
 */
export async function endClosure(app, name, closure, reason, by = app.principal) {
  const slot = slotLabel(closure.slot);
  const opened = await perform('locks/open', { name, slot, by, reason, since: closure.since }).catch(error => {
    if (error.reason !== 'NOT_CLOSED') throw error;
  });
  if (!opened) return describeNothingEnded(name, closure);
  const result = ['Ended the ', kindOf(closure), ' of ', subjectText(name, slot), '.'];
  if (opened.closures.length) return { text: [result, staysClosedText(opened.closures, opened.opensAt)], kind: 'warning' };
  const lock = await readLock(name); // the response names neither a lock-delay nor a grace period
  if (!lock) return { text: result };
  const obstacle = describeObstacle(lock, slot);
  return obstacle ? { text: [result, obstacle], kind: 'warning' } : { text: [result, ' It is now open.'] };
}

/** @type {(name: string, closure: Closure) => Promise<Confirmation>} */
async function describeNothingEnded(name, closure) {
  const slot = slotLabel(closure.slot);
  const otherCause = closure.minHold ? ', or a closure must be ended first.' : ' or been replaced.';
  const result = ['That ', kindOf(closure), ' of ', subjectText(name, slot), ' has already ended', otherCause];
  const lock = await readLock(name);
  if (!lock) return { text: [result, ' It may still be closed, so check the page.'], kind: 'warning' };
  return { text: [result, describeObstacle(lock, slot) || ' It is now open.'], kind: 'warning' };
}

/** @type {(closures: Closure[], opensAt?: string) => unknown} */
const staysClosedText = (closures, opensAt) => [' It stays closed', opensAt && [' until ', localTime(opensAt)], ': ', closuresText(closures), '.'];

/** Says what still blocks a lock or slot, other than a holder. @type {(lock: any, slot: string) => unknown} */
function describeObstacle(lock, slot) {
  const left = withSlot(lock.closures, slot);
  if (left.length) return staysClosedText(left);
  if (lock.allSlotsClosed) return [' All its slots stay closed: ', closuresText(lock.closures), '.'];
  if (lock.grace) return ` It is still ${graceText(lock)}.`;
  const delay = milliseconds(lock.delayRemaining);
  return delay > 0 && ` It is still in lock-delay, ${short(delay)} left.`;
}
