// The wait-for graph: from a lock's waiters to its holders, and on to the locks that those
// holders are waiting for.

import { draw, h, visible } from './dom.js';
import { to } from './views.js';
import { count } from './format.js';

const maxBoxes = 6; // per column
const maxDepth = 5; // counts only the columns of locks
const width = 168, height = 34, columnGap = 64, rowGap = 12;

/** Returns columns of boxes, and the lines between them. */
export function layers(live, lock) {
  const waits = live.waits();
  const columns = [], lines = [], seen = new Set();
  const box = (column, id, rest) => {
    columns[column] ??= [];
    const have = columns.flat().find(b => b.id === id);
    if (have) return have;
    if (columns[column].length >= maxBoxes) return overflowBox(column, 1);
    const made = { id, column, ...rest };
    columns[column].push(made);
    return made;
  };
  const overflowBox = (column, n, kind) => { // one overflow box for everything that does not fit
    const boxes = columns[column] ??= [];
    let last = boxes.find(b => b.n);
    if (!last && boxes.length < maxBoxes) boxes.push(last = { column, kind, n: 0 });
    last ??= Object.assign(boxes[maxBoxes - 1], { n: 1, href: undefined });
    last.n += n;
    return Object.assign(last, { id: `more ${column}`, text: `${count(last.n)} more` });
  };
  const party = (column, p, kind) => box(column, `lease ${p.leaseId}`, { kind, text: p.owner || p.principal || `lease ${p.leaseId}`, href: to.lease(p.leaseId) });
  const follow = (lock, column, from) => {
    const here = box(column, `lock ${lock.name}`, { kind: 'lock', text: lock.name, href: to.lock(lock.name) });
    for (const f of from) lines.push([f, here, 'waits']);
    if (seen.has(lock.name) || column > 2 * maxDepth) return;
    seen.add(lock.name);
    for (const holder of lock.holders) {
      const at = party(column + 1, holder, 'held');
      lines.push([here, at, 'held']);
      for (const next of waits.get(holder.leaseId) ?? []) follow(next, column + 2, [at]);
    }
    const more = lock.holderCount - lock.holders.length;
    if (more > 0) lines.push([here, overflowBox(column + 1, more, 'held'), 'held']);
  };
  const from = lock.waiters.map(w => party(0, w, 'waiting'));
  const more = lock.waiterCount - lock.waiters.length;
  follow(lock, 1, more > 0 ? [...from, overflowBox(0, more, 'waiting')] : from);
  return { columns: Array.from(columns, c => c ?? []), lines: lines.filter((l, i) => i === lines.findIndex(m => m[0] === l[0] && m[1] === l[1])) };
}

/** Shortens text to fit in a box. */
const truncate = text => text.length > 21 ? `${text.slice(0, 9)}…${text.slice(-11)}` : text;

export function graph(live, lock) {
  const { columns, lines } = layers(live, lock);
  const tall = Math.max(...columns.map(c => c.length)) * (height + rowGap) - rowGap;
  const x = b => b.column * (width + columnGap) + 1;
  const y = b => 1 + (tall - columns[b.column].length * (height + rowGap) + rowGap) / 2 + columns[b.column].indexOf(b) * (height + rowGap);
  const wide = columns.length * (width + columnGap) - columnGap + 2;
  const line = ([from, to, kind]) => {
    const [x1, y1, x2, y2] = [x(from) + width, y(from) + height / 2, x(to), y(to) + height / 2];
    if (x2 > x1) return draw('path', { class: kind, d: `M${x1} ${y1}C${x1 + columnGap / 2} ${y1} ${x2 - columnGap / 2} ${y2} ${x2} ${y2}` });
    return draw('path', { class: kind, d: `M${x1} ${y1}c${columnGap / 2} ${height} ${x2 - x1 - columnGap / 2} ${height} ${x2 - x1} ${y2 - y1}` }); // a back edge to an earlier column
  };
  return h('div', { class: 'graph', tabindex: 0, role: 'group', 'aria-label': 'Wait-for graph' },
    draw('svg', { width: wide, height: tall + 2, viewBox: `0 0 ${wide} ${tall + 2}` },
      lines.map(line),
      columns.flat().map(b => {
        const parts = [draw('title', {}, visible(b.text)), draw('rect', { x: x(b), y: y(b), width, height, rx: 6 }), draw('text', { x: x(b) + 12, y: y(b) + height / 2 + 4 }, truncate(visible(b.text)))];
        return b.href ? draw('a', { href: b.href, class: b.kind }, parts) : draw('g', { class: b.kind }, parts);
      })));
}
