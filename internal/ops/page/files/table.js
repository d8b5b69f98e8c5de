// The table of edges. Its rows are created once, and moved when they are sorted.
import { address, chosen, link, named } from './address.js';
import { edges, now } from './data.js';
import { $, curve, html, put, say, set, sign } from './draw.js';
import { fullName, number, plural, span, states } from './words.js';

const rows = new Map();    // by key of the edge
const placed = new Map();  // by key: the rank an edge had when the rows were last sorted

const collator = new Intl.Collator('de', { numeric: true });
const orders = {
  name: (a, b) => collator.compare(a.name, b.name),
  worst: (a, b) => a.rank - b.rank || (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  since: (a, b) => (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  waiting: (a, b) => b.waiting - a.waiting || orders.name(a, b),
};

// The first rows are placed at once and the rest later: placing 2,000 at a time would delay typing.
let order = [], coming;    // keys of the rows in display order; the timer that places the remaining rows
const firstRows = 100, moreRows = 200;

export const rowOf = edge => edge && rows.get(edge.key);

function makeRow(edge) {
  const name = set(html('th.name', html('a')), { role: 'rowheader', scope: 'row' });
  const cells = [html('td.state'), html('td.since'), html('td.waiting.number'), html('td.day'), html('td.advice')];
  const row = set(html('tr', name, ...cells.map(cell => set(cell, { role: 'cell' }))), { role: 'row' });
  rows.set(edge.key, row);
  fillRow(row, edge);
  return row;
}

function fillRow(row, edge) {
  const [name, state, , waiting, history, advice] = row.cells, { act = false, rank } = edge;
  put(name.firstChild, fullName(edge));
  set(name, { title: fullName(edge) });
  if (row.dataset.state !== edge.state + rank) {
    row.dataset.state = edge.state + rank;
    for (const [kind, on] of Object.entries({ act, trouble: rank < 5, step: rank > 4 })) row.classList.toggle(kind, on);
    state.replaceChildren(sign(edge.state), states[edge.state] || edge.state);
  }
  put(waiting, edge.waiting ? (edge.online ? '' : '≥ ') + number(edge.waiting) : '');  // an offline edge may have collected more since its last report
  say(advice, edge.advice || (edge.paused ? 'It is paused.' : ''));
  if (edge.history.length) history.replaceChildren(curve(edge.history, 22));
  passTime(row, edge);
}

const passTime = (row, edge) => put(row.cells[2], edge.since ? span(now - edge.since) : '');

// updateRows shows what has changed, and leaves each row where it is. It returns how many edges
// would move if the rows were sorted again.
export function updateRows(changed) {
  for (const edge of changed) if (rows.has(edge.key)) fillRow(rows.get(edge.key), edge);
  let moved = 0;
  for (const edge of edges.values()) {
    if (edge.since && rows.has(edge.key)) passTime(rows.get(edge.key), edge);
    if (placed.get(edge.key) !== edge.rank) moved++;
  }
  for (const key of placed.keys()) if (!edges.has(key)) moved++;
  $('resort').hidden = !moved;
  put($('resort'), `${plural(moved, 'edge')} changed: sort again`);
  return moved;
}

// showRow returns the edge's row, updated so that its link keeps the current view's state.
function showRow(key) {
  const edge = edges.get(key), row = rows.get(key) || makeRow(edge);
  set(row.cells[0].firstChild, { href: link({ edge: named(edge) }) });
  row.classList.toggle('chosen', edge === chosen());
  return row;
}

function place(from, count) {
  const next = order.slice(from, from + count).filter(key => edges.has(key)).map(showRow), more = from + count < order.length;
  from ? $('rows').append(...next) : $('rows').replaceChildren(...next);
  set($('rows'), { 'aria-busy': more ? 'true' : null });
  if (more) coming = setTimeout(place, 0, from + count, moreRows);
}

// Revoked edges are not counted: only their filter and a search show them.
export function drawTable() {
  const at = address(), sort = at.get('sort') || 'worst', words = (at.get('q') || '').toLowerCase().split(/\s+/);
  const list = [...edges.values()].filter(edge => (at.get('state') ? edge.state === at.get('state') : edge.state !== 'revoked' || at.get('q'))
    && words.every(word => `${fullName(edge)} ${edge.addr || ''} ${edge.version || ''} ${edge.account || ''}`.toLowerCase().includes(word)));
  list.sort(orders[sort.replace('-', '')] || orders.worst);
  if (sort.startsWith('-')) list.reverse();

  for (const key of rows.keys()) if (!edges.has(key)) rows.delete(key);
  if (list.length !== order.length || list.some(({ key }, i) => key !== order[i])) {
    clearTimeout(coming);
    order = list.map(({ key }) => key);
    place(0, scrollY > innerHeight ? order.length : firstRows);  // place all rows to keep the scroll position
  } else for (const key of order) if (rows.has(key)) showRow(key);

  placed.clear();
  for (const edge of edges.values()) placed.set(edge.key, edge.rank);
  for (const { dataset, parentNode } of document.querySelectorAll('[data-sort]')) {
    const down = sort.startsWith('-') === (dataset.sort === 'name');  // only names are sorted in ascending order by default
    set(parentNode, { 'aria-sort': sort.replace('-', '') !== dataset.sort ? null : down ? 'descending' : 'ascending' });
  }
  $('nothing').hidden = list.length > 0;
  put($('found'), at.get('q') ? `${plural(list.length, 'edge')} found` : '');
  $('resort').hidden = true;
}

// clearTable forgets all rows.
export function clearTable() {
  clearTimeout(coming);
  order = [];
  rows.clear();
  placed.clear();
  $('rows').replaceChildren();
}
