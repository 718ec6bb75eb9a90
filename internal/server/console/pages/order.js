// The sort order of a list. The URL stores it as sort=KEY, or as sort=-KEY for a descending order.

import { refilter } from './views.js';

/**
 * @typedef {{value: (item: any) => string | number | undefined, descending?: boolean}} SortKey descending is its initial direction
 * @typedef {{key: string, descending: boolean, compare: (a: any, b: any) => number, toggle: (key: string) => void}} Order
 */

/**
 * Returns the order that a view's filter selects. The first key is the default, and also breaks ties. Items without a value come last.
 * @param {string} view
 * @param {{sort?: string}} filter
 * @param {Record<string, SortKey>} keys
 * @returns {Order}
 */
export function orderOf(view, filter, keys) {
  const [first] = Object.keys(keys), asked = filter.sort?.replace(/^-/, '') ?? '';
  const key = Object.hasOwn(keys, asked) ? asked : first;
  const descending = filter.sort === `-${key}`;
  const { value } = keys[key], tieBreaker = keys[first].value, sign = descending ? -1 : 1;
  return {
    key,
    descending,
    compare(a, b) {
      const x = value(a), y = value(b);
      if (x === y) return tieBreaker(a) < tieBreaker(b) ? -1 : 1;
      if (x === undefined || y === undefined) return x === undefined ? 1 : -1;
      return x < y ? -sign : sign;
    },
    toggle(next) {
      const down = next === key ? !descending : keys[next].descending;
      refilter(view, { ...filter, sort: down ? `-${next}` : next });
    },
  };
}
