// The banner announces an outage, so the parts of a page do not repeat it.

/** @import { Failure } from './api.js' */

let isOutage = false;
/** @type {WeakSet<Failure>} they stay quiet after the outage, until their calls are retried */
const announced = new WeakSet();

/** Records whether the banner announces an outage. @type {(isShown: boolean) => void} */
export function setOutage(isShown) { isOutage = isShown; }

/** Whether there is a failure that the banner does not explain. @type {(failure: ?Failure) => boolean} */
export function isUnannounced(failure) {
  if (!failure) return false;
  if (isOutage && failure.retryable) announced.add(failure);
  return !announced.has(failure);
}

/** Stands in for content that an outage has kept from loading. */
export const notLoaded = 'Not loaded yet';
