// Draws a directed graph from top to bottom. Labels wrap to fit their boxes.

import { draw, h, visible } from './dom.js';
import { inferredVerb } from './waits.js';

/**
 * @import { GraphNode } from './waits.js'
 * @typedef {{row: number, x: number, y: number, width: number, height: number, rowBottom: number, lines: string[], details: string[]}} Box
 * @typedef {{from: Box, to: Box, verb: string}} Edge
 */

const minWidth = 132, maxWidth = 420, padding = 10, lineHeight = 17, maxLines = 4; // px, except for maxLines
const columnGap = 12, rowGap = 40, gutter = 16, drop = 20; // an edge ends with a vertical drop, which has its label
const buttonWidth = 96, buttonHeight = 40; // px, with room for the focus ring

const ruler = new OffscreenCanvas(1, 1).getContext('2d');
ruler.font = '600 13px system-ui, sans-serif'; // the widest font in a box

/** @type {(text: string) => number} */
const widthOf = text => ruler.measureText(text).width;

/** Returns how many characters fit in a width, and at least 1. @type {(chars: string[], width: number) => number} */
function fitting(chars, width) {
  let low = 1, high = chars.length;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (widthOf(chars.slice(0, middle).join('')) <= width) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Wraps text, preferably after a separator. Too long a text keeps its end, where pod names differ. @type {(text: string, width: number) => string[]} */
function wrap(text, width) {
  const chars = [...text], lines = [];
  while (chars.length) {
    const room = fitting(chars, width), isRest = room === chars.length;
    if (!isRest && lines.length === maxLines - 1) return [...lines, `…${chars.slice(-fitting(chars.toReversed(), width - widthOf('…'))).join('')}`];
    const separator = chars.slice(0, room).findLastIndex(char => ' /-_.:'.includes(char)) + 1;
    lines.push(chars.splice(0, isRest || separator < room / 2 ? room : separator).join(''));
  }
  return lines;
}

/** Assigns nodes to rows by their distance from the nodes that nothing points at. @type {(nodes: GraphNode[]) => GraphNode[][]} */
function rowsOf(nodes) {
  const targets = node => [...node.edges.keys()];
  const pointedAt = new Set(nodes.flatMap(targets)), left = new Set(nodes), rows = [];
  let row = nodes.filter(node => !pointedAt.has(node));
  while (left.size) {
    if (!row.length) row = [...left].slice(0, 1); // only a cycle leads to the rest
    rows.push(row);
    for (const node of row) left.delete(node);
    row = [...new Set(row.flatMap(targets))].filter(node => left.has(node));
  }
  return rows;
}

/** Centers each row in the available width. @type {(rows: GraphNode[][], available: number) => Map<GraphNode, Box>} */
function layOut(rows, available) {
  const boxes = new Map();
  let y = drop + 10; // leaves room for an edge back to the first row
  for (const [row, nodes] of rows.entries()) {
    const room = Math.min(Math.max((available + columnGap) / nodes.length - columnGap, minWidth), maxWidth) - 2 * padding;
    const sized = nodes.map(({ text, detail = '', button }) => {
      const lines = wrap(visible(text), room), details = wrap(detail, room), all = [...lines, ...details];
      const width = Math.max(...all.map(widthOf), button ? buttonWidth : 60) + 2 * padding;
      return { row, y, lines, details, width, height: all.length * lineHeight + 14 + (button ? buttonHeight : 0) };
    });
    const rowBottom = y + Math.max(...sized.map(box => box.height));
    let x = 2 + Math.max(available + columnGap - sized.reduce((sum, box) => sum + box.width + columnGap, 0), 0) / 2;
    for (const [i, box] of sized.entries()) {
      boxes.set(nodes[i], { ...box, x, rowBottom });
      x += box.width + columnGap;
    }
    y = rowBottom + rowGap;
  }
  return boxes;
}

/** @type {(box: Box) => number} */
const center = box => box.x + box.width / 2;

/** Draws an arrow. Unless it leads to the next row, it detours along the right side. @type {(edge: Edge, side: number) => Node} */
function arrow({ from, to, verb }, side) {
  const x1 = center(from), x2 = center(to), y1 = from.rowBottom, y2 = to.y - drop;
  const route = to.row === from.row + 1 ? `V${y1}C${x1} ${y2} ${x2} ${y1} ${x2} ${y2}` : `V${y1 + 8}H${side}V${y2 - 4}H${x2}`;
  return draw('g', { class: verb === inferredVerb ? 'edge inferred' : 'edge' },
    draw('path', { d: `M${x1} ${from.y + from.height}${route}V${to.y - 6}` }), draw('path', { class: 'arrowhead', d: `M${x2} ${to.y - 1}l-4 -8h8z` }));
}

/** The accessible description states the node's edges. @type {(node: GraphNode, box: Box) => Node} */
function drawNode({ kind, text, detail, href, edges }, { x, y, width, height, lines, details }) {
  const description = [detail, ...[...edges].map(([target, verb]) => `${verb} ${visible(target.text)}`)].filter(Boolean).join(', ');
  return draw(href ? 'a' : 'g', { key: href, href, class: `node ${kind}`, role: !href && 'img', 'aria-description': description },
    draw('title', {}, visible(text)), draw('rect', { x, y, width, height, rx: 6 }),
    [...lines, ...details].map((line, i) => draw('text', { x: x + width / 2, y: y + 20 + i * lineHeight, class: i >= lines.length && 'detail' }, line)));
}

/** Places a node's button at the bottom of its box. @type {(node: GraphNode, box: Box) => Node} */
function drawButton({ button, culprit, text }, box) {
  button.setAttribute('aria-description', visible(text));
  const y = box.y + box.height - buttonHeight - 4;
  return draw('foreignObject', { key: culprit.token, x: center(box) - buttonWidth / 2, y, width: buttonWidth, height: buttonHeight }, button);
}

/** @type {(nodes: GraphNode[]) => Node} */
export function graph(nodes) {
  const available = document.querySelector('.graph')?.clientWidth;
  const frame = { class: 'graph', key: 'graph', tabindex: 0, role: 'group', 'aria-label': 'Wait-for graph' };
  if (!available || !nodes.length) return h('div', frame); // the next paint can measure it
  const boxes = layOut(rowsOf(nodes), available - gutter - 4);
  const side = Math.max(...[...boxes.values()].map(box => box.x + box.width)) + gutter - 2;
  const edges = nodes.flatMap(node => [...node.edges].map(([target, verb]) => ({ from: boxes.get(node), to: boxes.get(target), verb })));
  const certain = edges.filter(({ verb }) => verb !== inferredVerb);
  const verbs = new Map([...edges, ...certain].map(({ to, verb }) => [to, verb])); // a box has one label, and a certain edge wins
  return h('div', frame, draw('svg', { width: Math.max(side + 2, available), height: Math.max(...[...boxes.values()].map(box => box.rowBottom)) + 10 },
    draw('g', { 'aria-hidden': 'true' },
      edges.map(edge => arrow(edge, side)),
      [...verbs].map(([to, verb]) => draw('text', { class: 'verb', x: center(to) + 9, y: to.y - 7 }, verb))),
    [...boxes].map(([node, box]) => [drawNode(node, box), node.button && drawButton(node, box)])));
}
