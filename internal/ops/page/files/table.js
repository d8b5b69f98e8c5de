// The table of edges. Its rows are created once, and moved when they are sorted.
import { address, chosen, link, listed, named } from './address.js';
import { now } from './data.js';
import { $, curve, html, put, say, set, sign } from './draw.js';
import { inScope } from './filters.js';
import { ago, fullName, number, plural, siteText, span, states } from './words.js';

const rows = new Map();    // by key of the edge
const placed = new Map();  // by key: the rank an edge had when the rows were last sorted

const collator = new Intl.Collator('de', { numeric: true });
const orders = {
  name: (a, b) => collator.compare(a.name, b.name),
  worst: (a, b) => a.rank - b.rank || (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  since: (a, b) => (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  waiting: (a, b) => b.waiting - a.waiting || orders.name(a, b),
  last: (a, b) => a.last - b.last || orders.name(a, b),
  version: (a, b) => collator.compare(b.version || '', a.version || '') || orders.name(a, b),
};

// An offline edge may have collected more since its last report.
const backlog = ({ waiting, online, state }) => waiting ? (online ? '' : '≥ ') + number(waiting) : state === 'silent' ? 'unknown' : '';
const lastMessage = ({ last, exports }) => last ? ago(last) : exports.length && exports.every(e => e.began) ? 'never' : '';
const eventful = edge => edge.state !== 'step' && edge.history.length > 0 || edge.history.some(value => value > 100);

// A column appears once an edge has something to show in it. It goes only when the table is drawn again, so nothing jumps back and forth.
const columns = { since: edge => edge.since, waiting: backlog, day: eventful, last: lastMessage, version: edge => edge.version, addr: edge => edge.addr };
function showColumns(keep) {
  const all = [...listed().values()], { classList } = $('rows').parentNode;
  for (const [name, fills] of Object.entries(columns)) {
    if (!keep || classList.contains('no-' + name)) classList.toggle('no-' + name, !all.some(fills));
  }
}

// The first rows are placed at once and the rest later: placing 2,000 at a time would delay typing.
let order = [], coming;    // keys of the rows in display order; the timer that places the remaining rows
const firstRows = 100, moreRows = 200;

export const rowOf = edge => edge && rows.get(edge.key);

export function emptyRow(...kinds) {
  const name = set(html('th.name', html('a'), html('small')), { role: 'rowheader', scope: 'row' });
  return set(html('tr', name, ...kinds.map(kind => set(html('td.' + kind), { role: 'cell' }))), { role: 'row' });
}

function makeRow(edge) {
  const row = emptyRow('state', 'since', 'waiting.number', 'day', 'last', 'version', 'addr', 'advice');
  rows.set(edge.key, row);
  fillRow(row, edge);
  return row;
}

function fillRow(row, edge) {
  const [name, state, , waiting, history, , version, addr, advice] = row.cells, { act = false, rank } = edge;
  put(name.firstChild, fullName(edge));
  put(name.lastChild, siteText(edge));
  put(version, edge.version || '');
  put(addr, (edge.addr || '').replace(/^\[(.*)\]:\d+$|^([^:]*):\d+$/, '$1$2'));  // the port changes with each link
  if (row.dataset.state !== edge.state + rank) {
    row.dataset.state = edge.state + rank;
    for (const [kind, on] of Object.entries({ act, trouble: rank < 5, step: rank > 4 })) row.classList.toggle(kind, on);
    state.replaceChildren(sign(edge.state), states[edge.state] || edge.state);
  }
  put(waiting, backlog(edge));
  waiting.classList.toggle('unknown', !edge.waiting);
  say(advice, edge.advice || (edge.paused ? 'It is paused.' : ''), edge);
  history.replaceChildren(eventful(edge) ? curve(edge.history, 22) : '');
  passTime(row, edge);
}

function passTime(row, edge) {
  put(row.cells[2], edge.since ? span(now - edge.since) : '');
  put(row.cells[5], lastMessage(edge));
}

// foldAdvice shows equal advice once for a run of rows. Advice with NAME gets each edge's name, so it is never equal.
function foldAdvice() {
  const edges = listed(), shown = order.filter(key => rows.has(key) && edges.has(key)), adviceAt = i => edges.get(shown[i])?.advice;
  for (let from = 0, to; from < shown.length; from = to) {
    const advice = adviceAt(from), folds = advice && !advice.includes('NAME');
    for (to = from + 1; folds && adviceAt(to) === advice;) to++;
    for (let i = from; i < to; i++) {
      const cell = rows.get(shown[i]).lastChild, more = i === from && to - from - 1;
      cell.classList.toggle('repeated', i > from);
      set(cell, { 'data-more': more ? ` The same goes for the next ${plural(more, 'edge')}.` : null });
    }
  }
}

// updateRows shows what has changed, and leaves each row where it is. It returns how many edges
// would move if the rows were sorted again.
export function updateRows(changed) {
  for (const edge of changed) if (rows.has(edge.key)) fillRow(rows.get(edge.key), edge);
  showColumns(true);
  foldAdvice();
  const edges = listed();
  let moved = 0;
  for (const edge of edges.values()) {
    if (rows.has(edge.key)) passTime(rows.get(edge.key), edge);
    if (placed.get(edge.key) !== edge.rank) moved++;
  }
  for (const key of placed.keys()) if (!edges.has(key)) moved++;
  $('resort').hidden = !moved;
  put($('resort'), `${plural(moved, 'edge')} changed: sort again`);
  return moved;
}

// showRow returns the edge's row, updated so that its link keeps the current view's state.
function showRow(key) {
  const edge = listed().get(key), row = rows.get(key) || makeRow(edge);
  set(row.cells[0].firstChild, { href: link({ edge: named(edge) }) });
  row.classList.toggle('chosen', edge === chosen());
  return row;
}

function place(from, count) {
  const edges = listed(), next = order.slice(from, from + count).filter(key => edges.has(key)).map(showRow), more = from + count < order.length;
  from ? $('rows').append(...next) : $('rows').replaceChildren(...next);
  set($('rows'), { 'aria-busy': more ? 'true' : null });
  foldAdvice();
  if (more) coming = setTimeout(place, 0, from + count, moreRows);
}

// Revoked edges are not counted: only their filter and a search show them.
export function drawTable() {
  const at = address(), sort = at.get('sort') || 'worst', words = (at.get('q') || '').toLowerCase().split(/\s+/);
  const edges = listed(), list = inScope().filter(edge => (at.get('state') ? edge.state === at.get('state') : edge.state !== 'revoked' || at.get('q'))
    && words.every(word => `${fullName(edge)} ${edge.addr || ''} ${edge.version || ''} ${edge.account || ''}`.toLowerCase().includes(word)));
  list.sort(orders[sort.replace('-', '')] || orders.worst);
  if (sort.startsWith('-')) list.reverse();

  for (const key of rows.keys()) if (!edges.has(key)) rows.delete(key);
  if (list.length !== order.length || list.some(({ key }, i) => key !== order[i])) {
    clearTimeout(coming);
    order = list.map(({ key }) => key);
    place(0, scrollY > innerHeight ? order.length : firstRows);  // place all rows to keep the scroll position
  } else for (const key of order) if (rows.has(key)) showRow(key);

  showColumns(false);
  foldAdvice();
  placed.clear();
  for (const edge of edges.values()) placed.set(edge.key, edge.rank);
  for (const { dataset, parentNode } of document.querySelectorAll('[data-sort]')) {
    const down = sort.startsWith('-') === (dataset.sort === 'name');  // only names are sorted in ascending order by default
    set(parentNode, { 'aria-sort': sort.replace('-', '') !== dataset.sort ? null : down ? 'descending' : 'ascending' });
  }
  $('nothing').hidden = list.length > 0 || !edges.size;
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
