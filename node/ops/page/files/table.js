// The table of edges. A row is created once, filled when its edge changes, and moved when the order does.
import { address, chosen, link, listed, named } from './address.js';
import { now } from './data.js';
import { $, curve, html, put, say, set, sign } from './draw.js';
import { inScope, inState } from './filters.js';
import { arrange, renew } from './renew.js';
import { ago, fullName, hasAll, number, plural, siteText, span, states, wordsOf } from './words.js';

const rows = new Map();        // by key of the edge
const filled = new WeakMap();  // by row: the edge and the address that it shows

const collator = new Intl.Collator('de', { numeric: true });
const orders = {
  name: (a, b) => collator.compare(a.name, b.name),
  worst: (a, b) => a.rank - b.rank || (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  since: (a, b) => (a.since || Infinity) - (b.since || Infinity) || orders.name(a, b),
  waiting: (a, b) => b.waiting - a.waiting || orders.name(a, b),
  delivered: (a, b) => b.delivered - a.delivered || orders.name(a, b),
  last: (a, b) => a.last - b.last || orders.name(a, b),
  version: (a, b) => collator.compare(b.version || '', a.version || '') || orders.name(a, b),
};

// An offline edge may have collected more since its last report.
const backlog = ({ waiting, online, state }) => waiting ? (online ? '' : '≥ ') + number(waiting) : state === 'silent' ? 'unknown' : '';
const lastMessage = ({ last, exports }) => last ? ago(last) : exports.length && exports.every(e => e.began) ? 'never' : '';
const eventful = edge => edge.state !== 'step' && edge.history.length > 0 || edge.history.some(value => value > 100);

// A column appears once an edge has something to show in it. It goes only when the user changes the view, so nothing jumps back and forth.
const columns = { since: edge => edge.since, waiting: backlog, delivered: edge => edge.delivered, day: eventful, last: lastMessage, version: edge => edge.version, addr: edge => edge.addr };
function showColumns(keep) {
  const all = [...listed().values()], { classList } = $('rows').parentNode;
  for (const [name, fills] of Object.entries(columns)) {
    if (!keep || classList.contains('no-' + name)) classList.toggle('no-' + name, !all.some(fills));
  }
}

// The first rows are placed at once and the rest later: placing 2,000 at a time would delay typing.
let list = [], coming;  // the edges in display order; the timer that places the remaining rows
let view = null;        // the part of the address that has chosen them
const firstRows = 100, moreRows = 200;

export const rowOf = edge => edge && rows.get(edge.key);

export function emptyRow(...kinds) {
  const name = set(html('th.name', html('a'), html('small')), { role: 'rowheader', scope: 'row' });
  return set(html('tr', name, ...kinds.map(kind => set(html('td.' + kind), { role: 'cell' }))), { role: 'row' });
}

function fillRow(row, edge) {
  const [name, state, , waiting, delivered, history, , version, addr, advice] = row.cells, { act = false, rank } = edge;
  put(name.firstChild, fullName(edge));
  put(name.lastChild, siteText(edge));
  put(version, edge.version || '');
  put(addr, (edge.addr || '').replace(/^\[(.*)\]:\d+$|^([^:]*):\d+$/, '$1$2'));  // the port changes with each link
  for (const [kind, on] of Object.entries({ act, trouble: rank < 5, step: rank > 4 })) row.classList.toggle(kind, on);
  renew(state, sign(edge.state), states[edge.state] || edge.state);
  put(delivered, edge.exports.some(e => e.ledger) ? number(edge.delivered) : '');
  put(waiting, backlog(edge));
  waiting.classList.toggle('unknown', !edge.waiting);
  say(advice, edge.advice || (edge.paused ? 'It is paused.' : ''), edge);
  history.replaceChildren(eventful(edge) ? curve(edge.history, 22) : '');
}

// showRow returns the edge's row, with a link that keeps the view's state.
function showRow(edge, hash) {
  if (!rows.has(edge.key)) rows.set(edge.key, emptyRow('state', 'since', 'waiting.number', 'delivered.number', 'day', 'last', 'version', 'addr', 'advice'));
  const row = rows.get(edge.key), had = filled.get(row), name = named(edge);
  if (had?.edge !== edge) fillRow(row, edge);
  if (had?.hash !== hash || had.name !== name) {
    set(row.cells[0].firstChild, { href: link({ edge: name }) });
    row.classList.toggle('chosen', edge === chosen());
  }
  filled.set(row, { edge, hash, name });
  put(row.cells[2], edge.since ? span(now - edge.since) : '');
  put(row.cells[6], lastMessage(edge));
  return row;
}

// foldAdvice shows equal advice once for a run of rows. Advice with NAME gets each edge's name, so it is never equal.
function foldAdvice(shown) {
  for (let from = 0, to; from < shown.length; from = to) {
    const { advice } = shown[from], folds = advice && !advice.includes('NAME');
    for (to = from + 1; folds && shown[to]?.advice === advice;) to++;
    for (let i = from; i < to; i++) {
      const cell = rowOf(shown[i]).lastChild, more = i === from && to - from - 1;
      cell.classList.toggle('repeated', i > from);
      set(cell, { 'data-more': more ? ` The same goes for the next ${more > 1 ? plural(more, 'edge') : 'edge'}.` : null });
    }
  }
}

// place shows the first edges of the list, and the others soon.
function place(count) {
  const shown = list.slice(0, count), { hash } = location, more = count < list.length;
  arrange($('rows'), shown.map(edge => showRow(edge, hash)));
  foldAdvice(shown);
  set($('rows'), { 'aria-busy': more ? 'true' : null });
  clearTimeout(coming);
  if (more) coming = setTimeout(place, 0, count + moreRows);
}

const searched = () => wordsOf(address().get('q') || '');

// hits counts the searched words that are whole words of the edge's name, so that "bay 1" finds that bay before bay 12.
const hits = (edge, words) => wordsOf(fullName(edge)).filter(word => words.includes(word)).length;

// onlyMatch returns the edge that the search has found, if it leaves no doubt.
export function onlyMatch() {
  const words = searched(), exact = list.filter(edge => hits(edge, words) >= words.length);
  return words.length && [list, exact].find(some => some.length === 1)?.[0];
}

// chooseEdges returns what the address asks for. A search also finds revoked edges.
function chooseEdges(at, sort) {
  const words = searched(), state = at.get('state');
  const matches = edge => hasAll(`${fullName(edge)} ${edge.addr || ''} ${edge.version || ''} ${edge.account || ''}`, words);
  const found = inScope().filter(edge => words.length ? (!state || edge.state === state) && matches(edge) : inState(state)(edge));
  found.sort(orders[sort.replace('-', '')] || orders.worst);
  if (sort.startsWith('-')) found.reverse();
  if (!words.length || at.get('sort')) return found;
  return found.map(edge => [hits(edge, words), edge]).sort(([a], [b]) => b - a).map(([, edge]) => edge);
}

// drawTable places all rows at once if whole is set, or if the user has scrolled down.
export function drawTable(whole) {
  const at = address(), sort = at.get('sort') || 'worst', edges = listed();
  const wanted = JSON.stringify(['sort', 'q', 'state', 'group', 'region'].map(key => at.get(key))), same = wanted === view;
  view = wanted;
  list = chooseEdges(at, sort);
  for (const key of rows.keys()) if (!edges.has(key)) rows.delete(key);
  place(whole || scrollY > innerHeight ? list.length : firstRows + (same ? $('rows').rows.length : 0));
  showColumns(same);
  for (const { dataset, parentNode } of document.querySelectorAll('[data-sort]')) {
    const down = sort.startsWith('-') === (dataset.sort === 'name');  // only names are sorted in ascending order by default
    set(parentNode, { 'aria-sort': sort.replace('-', '') !== dataset.sort ? null : down ? 'descending' : 'ascending' });
  }
  $('nothing').hidden = list.length > 0 || !edges.size;
  put($('found'), at.get('q') ? `${plural(list.length, 'edge')} found` : '');
}

// clearTable forgets all rows.
export function clearTable() {
  clearTimeout(coming);
  list = [];
  view = null;
  rows.clear();
  $('rows').replaceChildren();
}
