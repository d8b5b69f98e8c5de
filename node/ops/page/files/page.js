// The main module: it chooses the view, polls the server, and handles mouse and keyboard.
import { address, chosen, link, nameEdges, named } from './address.js';
import { calendarVerdict, drawCalendar, forgetCalendar, onCalendar } from './calendar.js';
import { drawVersions, forgetWarnings } from './care.js';
import { Locked, Unready, edges, fleet, forget, inventory, now, read, readInventory } from './data.js';
import { $, announce, figure, overrule, put, set, sign, verdict } from './draw.js';
import { drawHere, drawPanel, linkVerdict } from './edge.js';
import { drawFilters } from './filters.js';
import * as login from './login.js';
import { drawOrders } from './orders.js';
import { renew } from './renew.js';
import { drawBridges, drawIll, drawInvitations, drawServer, illNodes, ofLink, problems } from './server.js';
import { drawSinks } from './sinks.js';
import { clearTable, drawTable, onlyMatch, rowOf } from './table.js';
import { fleetVerdict, serverVerdict } from './verdict.js';
import { minute, states, toSecond } from './words.js';

function go(changes) {
  history.replaceState(null, '', link(changes));
  draw();
}

const invitation = $('invite').textContent;  // the server has filled in the program's name

// Each view draws its own parts, and returns its verdict.
const views = {
  edges() {
    drawInvitations();
    drawVersions();
    drawFilters();
    drawTable(Boolean(placeToRestore));
    put($('invite'), fleet.example_has_group ? invitation : `${invitation} --export 'pos.>=SALES'`);
    if (edges.size) renew($('total'), figure('Edges silent or behind, last 24 h', fleet.hub.history, Math.min(20, edges.size)));
    return fleetVerdict();
  },
  days() {
    drawCalendar();
    return calendarVerdict();
  },
  hub() {
    drawServer();
    return serverVerdict();
  },
  link() {
    const edge = fleet.uplink || edges.values().next().value;
    drawHere(edge);
    return linkVerdict(edge);
  },
};

// A site without edges opens on its link, unless the trouble is elsewhere.
function usualView() {
  if (!fleet.uplink || edges.size || fleet.invitations.length) return '';
  return illNodes().length || !problems().every(ofLink) ? 'hub' : 'link';
}

// The browser cannot restore the place in a list that it does not have yet.
let placeToRestore = performance.getEntriesByType('navigation')[0]?.type === 'reload' && Number(sessionStorage.getItem('place'));
addEventListener('pagehide', () => sessionStorage.setItem('place', scrollY));

// draw is the only way from the data to the screen, so title, headline, list and panel always agree.
function draw() {
  if (!fleet) return;
  nameEdges();
  const offered = fleet.here ? ['link'] : [...fleet.alone ? [] : ['edges', 'days'], 'hub', ...fleet.uplink ? ['link'] : []];
  const wanted = address().get('view'), view = offered.includes(wanted) ? wanted : usualView() || offered[0];
  $('invited').hidden = view !== 'edges' || !fleet.invitations.length;
  $('hub').hidden = view !== 'hub';
  $('days').hidden = view !== 'days';
  $('here').hidden = view !== 'link';
  $('total').hidden = view !== 'edges' || !edges.size;
  $('edges').hidden = view !== 'edges' || !edges.size && !(inventory.regions?.length > 1);
  $('views').hidden = offered.length < 2;
  document.body.classList.toggle('at-edge', Boolean(fleet.here));
  const said = views[view]();
  announce(said);
  $('invite').hidden = !said.invites;
  drawOrders(view);
  drawBridges();
  drawSinks(view);
  for (const a of $('views').children) {
    const name = a.hash.replace('#view=', '');
    set(a, { 'aria-current': name === view ? 'page' : null, hidden: offered.includes(name) ? null : '' });
  }
  if (!fleet.here) {
    drawIll(said.told);
    drawPanel();
    refreshInventory();
  }
  if (placeToRestore) scrollTo(0, placeToRestore);
  placeToRestore = 0;
}
onCalendar(draw);

// refreshInventory asks every 20 seconds, and at once for another region. The page does not wait for it.
let asked = null;
async function refreshInventory() {
  const region = address().get('region') || '';
  if (!fleet.inventory || asked?.region === region && performance.now() - asked.time < 20e3) return;
  asked = { region, time: performance.now() };
  await readInventory(region);
  draw();
}

// --- Live.
let page = '';

function drawLost(error) {
  const server = fleet?.here ? 'edge' : fleet && !fleet.alone ? 'hub' : 'server', unready = error instanceof Unready;
  put($('lost'), (unready ? `The ${error.message}` : `No answer from the ${server}${fleet ? ' since ' + toSecond(now) : ''}`) + '. Trying again.');
  put($('clock'), fleet ? `As it was at ${toSecond(now)}` : '');
  if (fleet) overrule(verdict(sign('silent'), unready ? `The ${server} is not ready` : `No answer from the ${server}`, `What follows is as it was at ${toSecond(now)}.`));
  else if ($('login').hidden) announce(verdict('', 'Nothing to see yet', 'This page fills itself as soon as there is an answer.'));
}

async function lock() {
  overrule(null);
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
  let error;
  try {
    if (address().get('login')) throw new Locked();  // the user has asked for the form, to read logs
    await read();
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
  overrule(null);
  $('login').hidden = true;
  $('logout').hidden = !fleet.user;
  put($('logout'), `Log out ${fleet.user || ''}`);
  put($('clock'), `Live, ${toSecond(now)}`);
  draw();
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
  history.pushState(null, '', link({ edge: '' }));
  draw();
  row?.querySelector('a').focus({ preventScroll: true });
}
addEventListener('hashchange', () => {
  $('search').value = address().get('q') || '';
  draw();
  if (!$('panel').hidden) $('panel').focus();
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
$('search').addEventListener('keydown', ({ key }) => {
  const edge = key === 'Enter' && onlyMatch();
  if (edge) location.hash = link({ edge: named(edge) });
});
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
