// Returns to the same place in a page after Back or Forward. The browser cannot, because it scrolls before the view has loaded.

/** @type {Map<string, number>} the last scroll position, by URL */
const positions = new Map();
/** @type {number | undefined} the position in the history entry that the browser has just returned to */
let saved;
/** @type {number | undefined} the position to restore once the page is long enough */
let wanted;
let triedHeight = 0; // the page's height at the last attempt

history.scrollRestoration = 'manual';
addEventListener('popstate', () => { saved = history.state?.isVisited ? positions.get(location.href) : undefined; });
addEventListener('scroll', keepScroll, { passive: true });
for (const type of ['wheel', 'pointerdown', 'keydown']) addEventListener(type, () => { wanted = undefined; }, { passive: true });

/** Chooses the position of a view that is being opened. @param {boolean} isOtherPage rather than the same one with another filter */
export function chooseScroll(isOtherPage) {
  wanted = saved ?? (isOtherPage ? 0 : undefined);
  [saved, triedHeight] = [undefined, 0];
}

/** Restores the chosen position, or else records the current one. It must be called after each paint. */
export function keepScroll() {
  const height = document.documentElement.scrollHeight;
  if (wanted === undefined) {
    positions.set(location.href, scrollY);
    if (!history.state) history.replaceState({ isVisited: true }, '');
  } else if (height !== triedHeight) {
    triedHeight = height;
    scrollTo(0, wanted);
    if (scrollY >= wanted - 1) wanted = undefined;
  }
}
