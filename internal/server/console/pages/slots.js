// The names of a semaphore's slots, which its holders and waiters list in their metadata. See internal/slotlist.

/**
 * @typedef {{number: number, name: string}} Slot
 * @typedef {{metadata: Record<string, string>, mode: string, limit?: number}} Party
 * @typedef {{limit: number, holders: Party[], waiters: Party[], closures: import('./closures.js').Closure[]}} Pool
 */

export const slotsKey = 'distlock.slots';

/** Returns the names by slot number, or none if nobody lists them. A long list is only a hash. @type {(lock: Pool) => string[]} */
export function slotNames({ limit, holders, waiters }) {
  const party = [...holders, ...waiters].find(({ metadata }) => metadata[slotsKey]);
  const list = party?.metadata[slotsKey];
  if (!list || /^sha256:.{64}$/.test(list)) return [];
  const names = list.split(',');
  return names.length === (party.limit ?? limit) ? names : [];
}

/** Like slotNames, but without a list it has the names of the closed slots. @type {(lock: Pool) => string[]} */
export function knownSlotNames(lock) {
  const names = slotNames(lock);
  if (names.length) return names;
  for (const { slot } of lock.closures) if (slot) names[slot.number] = slot.name;
  return names;
}

/** Returns the text by which the API selects a slot, or '' for the whole lock. @type {(slot?: Slot) => string} */
export const slotLabel = slot => slot ? slot.name || String(slot.number) : '';
