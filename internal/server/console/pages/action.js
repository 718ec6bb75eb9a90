// What every action shares: sending it, asking what it has done, and whose leases the caller may end.

import { change, read } from './api.js';

/** @typedef {{principal: string, may: (verb: string, name: string) => boolean}} Caller */

const retryTime = 30_000, retryPause = 500; // ms

/** @type {(error: import('./api.js').Failure) => boolean} */
const isUnanswered = error => error.retryable && error.status !== 429 && error.reason !== 'LEVEL_TOO_LOW';

/** Repeats a request until the server answers it, or retryTime has passed. @type {(send: () => Promise<any>) => Promise<any>} */
async function retry(send) {
  for (const end = performance.now() + retryTime; ;) {
    try {
      return await send();
    } catch (error) {
      if (!isUnanswered(error) || performance.now() > end) throw error;
    }
    await new Promise(resolve => setTimeout(resolve, retryPause));
  }
}

/**
 * Sends a request until the server says what became of it. The request must be safe to repeat.
 * An error's `isRepeated` says that an earlier attempt may have arrived.
 * @type {(call: string, values: object) => Promise<any>}
 */
export async function perform(call, values) {
  let attempts = 0;
  try {
    return await retry(() => {
      attempts++;
      return change(call, values);
    });
  } catch (error) {
    error.isRepeated = attempts > 1;
    if (isUnanswered(error)) throw new Error(`the outcome is unknown, because ${error.message}; it is safe to try again`, { cause: error });
    if (error.reason === 'NOT_OWNER') error.message += ', so you need the force verb for every lock that this would end';
    throw error;
  }
}

/** Returns a lock that an action depends on. It waits as long as perform does, and then throws. @type {(name: string) => Promise<any>} */
export async function checkLock(name) {
  try {
    const { lock } = await retry(() => read('locks/get', { name }));
    return lock;
  } catch (error) {
    throw new Error(`nothing was changed, because the lock could not be checked: ${error.message}`, { cause: error });
  }
}

/** Returns a lock after an action, or null if the server does not say in time. Null is no all clear. @type {(name: string) => Promise<any>} */
export const readLock = name => read('locks/get', { name }, AbortSignal.timeout(1_000)).then(({ lock }) => lock, () => null);

/** Whether the server lets the caller end a principal's holds and leases without the force verb. @type {(app: Caller, principal: string) => boolean} */
export const isOwn = (app, principal) => (principal || 'anonymous') === app.principal;
