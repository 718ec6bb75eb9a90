// A plot of stacked bars over time, and the colors of its series.

import { draw, h } from './dom.js';
import { zoneNote } from './format.js';
import { sumsOf } from './plot-cursor.js';
import { ticks } from './timeline.js';

/**
 * @import { Gap } from './api.js'
 * @import { PlotCursor } from './plot-cursor.js'
 * @typedef {{color: string, name: string, values: number[], onclick?: () => void}} Series values has one number per equal step of the period
 * @typedef {{label: string, series: Series[], from: number, to: number, gaps: Gap[], onZoom: (period: {since: string, until: string}) => void}} Plot
 */

/** The classes that color a series. */
export const colors = ['color-1', 'color-2', 'color-3', 'color-4', 'color-5', 'color-6'];

/**
 * Updates the map from name to color so that it has all of names. A name loses its color only if it is absent and another needs it.
 * @type {(assigned: Map<string, string>, names: string[]) => void}
 */
export function assignColors(assigned, names) {
  for (const name of names.filter(name => !assigned.has(name))) {
    if (assigned.size === colors.length) assigned.delete([...assigned.keys()].find(other => !names.includes(other)));
    assigned.set(name, colors.find(color => ![...assigned.values()].includes(color)));
  }
}

/** Rounds a positive number up to one whose half is also round. @type {(peak: number) => number} */
function roundUp(peak) {
  const unit = 10 ** Math.floor(Math.log10(peak));
  return unit * [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].find(n => n * unit >= peak * 0.999);
}

const axisNumber = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 2 }).format;

/** A finger cannot hover, so a tap on a bar only shows its values. @type {(e: PointerEvent) => boolean} */
const isTap = e => e.pointerType === 'touch';

/** Stacks the series from the bottom up. @type {(plot: Plot, cursor: PlotCursor) => Node} */
export function stackedPlot(plot, cursor) {
  const { label, series, from, to, gaps } = plot, sums = sumsOf(plot);
  const peak = Math.max(...sums), top = roundUp(peak || 1), floors = sums.map(() => 100);
  /** @type {(value: number, step: number) => string} */
  const stackBar = (value, step) => {
    const height = 100 * value / top;
    floors[step] -= height;
    return height > 0.01 ? `M${step + 0.08} ${floors[step].toFixed(2)}h.84v${height.toFixed(2)}h-.84z` : '';
  };
  /** @type {(time: number) => number} */
  const x = time => 100 * (Math.min(Math.max(time, from), to) - from) / (to - from);
  return h('figure', { class: 'plot' },
    h('figcaption', {}, label, ' ', h('span', { class: 'zone' }, zoneNote(to))),
    h('div', { class: 'area', 'aria-label': `${label}: at most ${axisNumber(peak)}`, ...cursor.properties(plot) },
      h('div', { class: 'levels' }, [top, top / 2, 0].map(level => h('div', {}, h('span', {}, axisNumber(level))))),
      gaps.map(({ since, until }) => {
        const left = x(Date.parse(since));
        return h('i', { class: 'missing', 'left%': left, 'width%': x(until ? Date.parse(until) : to) - left });
      }),
      draw('svg', { viewBox: `0 0 ${sums.length} 100`, preserveAspectRatio: 'none' }, series.map(({ color, values, onclick }) =>
        draw('path', { key: color, class: color, d: values.map(stackBar).join(''), onclick: e => !isTap(e) && onclick?.() }))),
      ticks(from, to).map(([time, text]) => h('span', { class: 'tick', 'left%': x(time) }, text)),
      h('div', { class: 'cursor' }, cursor.render(plot))));
}
