// The main module: it chooses the view, polls the server, and handles mouse and keyboard.
import { address, chosen, link, listed, nameEdges, otherRegion } from './address.js';
import { drawCalendar, forgetCalendar } from './calendar.js';
import { drawVersions, forgetWarnings } from './care.js';
import { Locked, Unready, edges, fleet, forget, inventory, now, read, readInventory } from './data.js';
import { $, announce, figure, put, set } from './draw.js';
import { drawHere, drawPanel } from './edge.js';
import { drawFilters } from './filters.js';
import * as login from './login.js';
import { drawOrders } from './orders.js';
import { drawBridges, drawIll, drawInvitations, drawServer, illNodes, ofLink, problems } from './server.js';
import { chosenSink, drawSinks } from './sinks.js';
import { clearTable, drawTable, rowOf, updateRows } from './table.js';
import { announceFleet, announceServer } from './verdict.js';
import { minute, states, toSecond } from './words.js';

function go(changes) {
  history.replaceState(null, '', link(changes));
  draw();
}

const views = {
  edges() {
    announceFleet();
    drawInvitations();
    drawVersions();
    drawFilters();
    if (edges.size) $('total').replaceChildren(figure('Edges silent or behind, last 24 h', fleet.hub.history, Math.min(20, edges.size)));
  },
  days: drawCalendar,
  hub() {
    announceServer();
    drawServer();
  },
  link() {
    put($('place'), fleet.here || fleet.uplink.name);
    drawHere(fleet.uplink || edges.values().next().value);
  },
};

// A site without edges opens on its link, unless the trouble is elsewhere.
function usualView() {
  if (!fleet.uplink || edges.size || fleet.invitations.length) return '';
  return illNodes().length || !problems().every(ofLink) ? 'hub' : 'link';
}

function drawHead() {
  const offered = fleet.here ? ['link'] : [...fleet.alone ? [] : ['edges', 'days'], 'hub', ...fleet.uplink ? ['link'] : []];
  const wanted = address().get('view'), view = offered.includes(wanted) ? wanted : usualView() || offered[0];
  if (view !== 'edges') $('invite').hidden = true;
  $('invited').hidden = view !== 'edges' || !fleet.invitations.length;
  $('hub').hidden = view !== 'hub';
  $('days').hidden = view !== 'days';
  $('here').hidden = $('place').hidden = view !== 'link';
  $('total').hidden = view !== 'edges' || !edges.size;
  $('edges').hidden = view !== 'edges' || !edges.size && !(inventory.regions?.length > 1);
  $('views').hidden = offered.length < 2;
  document.body.classList.toggle('at-edge', Boolean(fleet.here));
  views[view]();
  drawOrders(view);
  drawBridges();
  drawSinks(view);
  if (!fleet.here) drawIll();
  for (const a of $('views').children) {
    const name = a.hash.replace('#view=', '');
    set(a, { 'aria-current': name === view ? 'page' : null, hidden: offered.includes(name) ? null : '' });
  }
}

function draw() {
  if (!fleet) return;
  nameEdges();
  drawHead();
  if (fleet.here) return;
  if ($('days').hidden) drawTable();
  drawPanel();
  refreshInventory();
}

// refreshInventory asks every 20 seconds, and at once for another region. The page does not wait for it.
let asked = null;
async function refreshInventory() {
  const region = address().get('region') || '';
  if (!fleet.inventory || asked?.region === region && performance.now() - asked.time < 20e3) return;
  asked = { region, time: performance.now() };
  const shape = () => JSON.stringify([inventory.region, inventory.silent, inventory.groups]), before = shape();
  await readInventory(region);
  if (otherRegion()) updateRows(listed().values());
  if (shape() !== before) draw();
}

// --- Live: figures change in place. Rows are sorted again only on request, or after a minute without user input.
let touched = 0, page = '';
for (const type of ['pointermove', 'keydown', 'scroll', 'touchstart']) addEventListener(type, () => { touched = performance.now(); }, { passive: true });

function drawLost(error) {
  const why = error instanceof Unready ? `The ${error.message}` : `No answer from the ${fleet?.here ? 'edge' : 'server'}${fleet ? ' since ' + toSecond(now) : ''}`;
  put($('lost'), why + '. Trying again.');
  put($('clock'), fleet ? `As it was at ${toSecond(now)}` : '');
  if (!fleet && $('login').hidden) announce('', 'Nothing to see yet', 'This page fills itself as soon as there is an answer.');
}

async function lock() {
  forget();
  asked = null;
  forgetWarnings();
  forgetCalendar();
  for (const id of ['views', 'edges', 'days', 'hub', 'here', 'place', 'total', 'panel', 'logout', 'invite', 'invited', 'ill', 'orders', 'bridges', 'sinks']) $(id).hidden = true;
  for (const part of document.querySelectorAll('header, main')) part.inert = false;
  document.body.classList.remove('open', 'at-edge');
  clearTable();
  for (const id of ['details', 'here', 'hub', 'invited', 'ill', 'orders', 'bridges', 'versions', 'sink-rows', 'group', 'region', 'place']) $(id).replaceChildren();
  put($('clock'), '');
  if ($('login').hidden) await login.show();
}

async function refresh() {
  const first = !fleet;
  let changed, error;
  try {
    if (address().get('login')) throw new Locked();  // the user has asked for the form, to read logs
    changed = await read();
  } catch (problem) {
    error = problem;
  }
  if (error instanceof Locked) error = await lock().then(() => null, problem => problem);
  document.body.classList.toggle('stale', Boolean(error));
  $('lost').hidden = !error;
  if (error) return drawLost(error);
  if (!fleet) return;  // not logged in

  page ||= fleet.page;
  if (page !== fleet.page && performance.now() > minute) return location.reload();  // the server was upgraded; at most once a minute, since nodes may differ in version
  nameEdges();
  $('login').hidden = true;
  $('logout').hidden = !fleet.user;
  put($('logout'), `Log out ${fleet.user || ''}`);
  put($('clock'), `Live, ${toSecond(now)}`);

  if (first || fleet.here || fleet.alone) return draw();
  refreshInventory();
  const moved = updateRows(changed), idle = performance.now() - touched > minute && !address().get('edge');
  if (moved && idle) return draw();
  drawHead();
  if (!$('details').contains(document.activeElement) && getSelection().isCollapsed) drawPanel();
}

// One request at a time. A background tab polls less often, because only its title is visible.
let timer, asking;
async function live() {
  clearTimeout(timer);
  if (asking) return;
  asking = true;
  try {
    await refresh();
  } finally {
    asking = false;
    timer = setTimeout(live, document.hidden ? 30e3 : 2e3);
  }
}
addEventListener('visibilitychange', () => { if (!document.hidden) live(); });

// --- Mouse and keyboard.
function close() {
  const row = rowOf(chosen()) || $('sink-rows').querySelector('.chosen');
  go({ edge: '' });
  row?.querySelector('a').focus({ preventScroll: true });
}
addEventListener('hashchange', () => {
  $('search').value = address().get('q') || '';
  draw();
  if (chosen() || chosenSink()) $('panel').focus();
  if (address().get('login') || !fleet) live();
});
addEventListener('click', event => { if ($('main').inert && !$('panel').contains(event.target)) close(); });
addEventListener('keydown', event => {
  if (event.key === 'Escape' && !$('panel').hidden) return close();
  if (event.target.matches('input, select') || event.ctrlKey || event.metaKey || event.altKey) return;
  const row = event.target.closest('#rows tr'), next = { ArrowDown: row?.nextSibling, ArrowUp: row?.previousSibling }[event.key];
  const target = event.key === '/' ? $($('days').hidden ? 'search' : 'day-search') : next?.querySelector('a');
  if (target) { event.preventDefault(); target.focus(); }
});
for (const id of ['rows', 'sink-rows']) $(id).addEventListener('click', event => {
  if (!event.target.closest('a, .copy') && getSelection().isCollapsed) event.target.closest('tr').querySelector('a').click();
});
$('group').addEventListener('change', event => go({ group: event.target.value }));
$('region').addEventListener('change', event => go({ region: event.target.value, group: '', edge: '' }));
$('close').addEventListener('click', close);
$('resort').addEventListener('click', draw);
for (const id of ['search', 'day-search']) $(id).addEventListener('input', event => go({ q: event.target.value }));
for (const button of document.querySelectorAll('[data-sort]')) button.addEventListener('click', () => {
  const { sort } = button.dataset;
  go({ sort: (address().get('sort') || 'worst') === sort ? '-' + sort : sort });
});

$('filters').append(...['', ...Object.keys(states)].map(state => set(document.createElement('a'), { 'data-state': state })));
$('search').value = address().get('q') || '';
login.start(() => {
  if (address().get('login')) go({ login: '' });
  live();
});
live();
