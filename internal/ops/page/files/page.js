// The main module: it chooses the view, polls the server, and handles mouse and keyboard.
import { address, chosen, link, nameEdges } from './address.js';
import { drawCalendar, forgetCalendar } from './calendar.js';
import { drawVersions, forgetWarnings } from './care.js';
import { Locked, Unready, edges, fleet, forget, now, read } from './data.js';
import { $, announce, figure, put, set, sign } from './draw.js';
import { drawHere, drawPanel } from './edge.js';
import * as login from './login.js';
import { announceHub, drawIll, drawInvitations, drawServer, hubIsIll } from './server.js';
import { clearTable, drawTable, rowOf, updateRows } from './table.js';
import { minute, number, plural, states, toSecond } from './words.js';

function go(changes) {
  history.replaceState(null, '', link(changes));
  draw();
}

// --- The verdict about all edges.
function drawVerdict() {
  const all = [...edges.values()], count = state => all.filter(edge => edge.state === state).length;
  const [silent, behind, check, awaited, step, closed, revoked] = Object.keys(states).map(count), members = all.length - revoked;
  const act = all.filter(edge => edge.act).length, alone = all.filter(edge => edge.state === 'behind' && !edge.act).length;
  const inStep = `${number(step)} of ${plural(members, 'edge')} ${step === 1 || members === 1 ? 'is' : 'are'} in step.`;
  const need = act ? `${number(act)} ${act === 1 ? 'needs' : 'need'} you, worst first.` : hubIsIll() ? '' : 'Nothing to do.';
  const invited = fleet.invitations.length;

  if (hubIsIll() && !act) {
    announceHub(members && inStep, awaited && `${number(awaited)} ${awaited === 1 ? 'is' : 'are'} reconnecting.`);
  } else if (!members && invited) {
    announce('', 'No edge yet', `${plural(invited, 'invitation')} ${invited === 1 ? 'is' : 'are'} unused.`, 'An edge appears here as soon as it has linked.');
  } else if (!members) {
    announce('', 'No edge yet', 'Invite the first one:', 'This prints one line to run on the machine in the shop. The edge appears here as soon as it has joined.');
  } else if (awaited) {
    announce(sign('awaited'), all.some(edge => edge.node) ? 'Edges are reconnecting' : 'The hub has just started',
      `${number(members - awaited - silent)} of ${number(members)} edges are back, ${number(awaited)} more should follow within two minutes.`, 'Until then they keep their messages.', act && need);
  } else if (silent || behind) {
    announce(sign(silent ? 'silent' : 'behind', act), [silent && `${number(silent)} silent`, behind && `${number(behind)} behind`].filter(Boolean).join(', '), need,
      alone && `${number(alone)} ${alone === 1 ? 'catches up on its' : 'catch up on their'} own.`, check && `${number(check)} more to check.`, inStep);
  } else if (check) {
    announce(sign('check', act), `${number(check)} to check`, need, inStep);
  } else if (closed) {
    announce(sign(act ? 'check' : 'step', act), `${number(step)} in step, ${number(closed)} closed`, need);
  } else {
    announce(sign('step'), members === 1 ? 'The edge is in step' : `All ${number(members)} edges are in step`, 'No message waits longer than a minute.');
  }
  $('invite').hidden = members + invited > 0 || hubIsIll();
  drawInvitations();
  drawVersions();
  if (all.length) $('total').replaceChildren(figure('Edges silent or behind, last 24 h', fleet.hub.history, 20));

  const current = address().get('state') || '';
  for (const a of $('filters').children) {
    const { state } = a.dataset, n = state ? count(state) : members;
    put(a, `${states[state] || 'All'} ${number(n)}`);
    set(a, { href: link({ state }), 'aria-current': state === current ? 'true' : null });
    a.hidden = !n && state !== current;
  }
}

function drawHead() {
  const views = { edges: drawVerdict, days: drawCalendar, hub: drawServer }, wanted = fleet.alone ? 'hub' : address().get('view');
  const view = Object.hasOwn(views, wanted) ? wanted : 'edges';
  views[view]();
  drawIll();
  if (view !== 'edges') $('invite').hidden = true;
  $('invited').hidden = view !== 'edges' || !fleet.invitations.length;
  $('hub').hidden = view !== 'hub';
  $('days').hidden = view !== 'days';
  $('edges').hidden = $('total').hidden = view !== 'edges' || !edges.size;
  for (const a of $('views').children) set(a, { 'aria-current': a.hash === '#view=' + view ? 'page' : null });
}

function draw() {
  if (!fleet) return;
  const [here] = fleet.here ? edges.values() : [];
  $('here').hidden = $('place').hidden = !here;
  if (here) $('total').hidden = true;
  $('views').hidden = Boolean(here || fleet.alone);
  document.body.classList.toggle('at-edge', Boolean(here));
  put($('place'), fleet.here || '');
  if (here) return drawHere(here);
  drawHead();
  if ($('days').hidden) drawTable();
  drawPanel();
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
  forgetWarnings();
  forgetCalendar();
  for (const id of ['views', 'edges', 'days', 'hub', 'here', 'place', 'total', 'panel', 'logout', 'invite', 'invited', 'ill']) $(id).hidden = true;
  for (const part of document.querySelectorAll('header, main')) part.inert = false;
  document.body.classList.remove('open', 'at-edge');
  clearTable();
  for (const id of ['details', 'here', 'hub', 'invited', 'ill', 'versions']) $(id).replaceChildren();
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
  const row = rowOf(chosen());
  go({ edge: '' });
  row?.querySelector('a').focus({ preventScroll: true });
}
addEventListener('hashchange', () => {
  $('search').value = address().get('q') || '';
  draw();
  if (chosen()) $('panel').focus();
  if (address().get('login') || !fleet) live();
});
addEventListener('click', event => { if ($('main').inert && !$('panel').contains(event.target)) close(); });
addEventListener('keydown', event => {
  if (event.key === 'Escape' && address().get('edge')) return close();
  if (event.target.matches('input') || event.ctrlKey || event.metaKey || event.altKey) return;
  const row = event.target.closest('#rows tr'), next = { ArrowDown: row?.nextSibling, ArrowUp: row?.previousSibling }[event.key];
  const target = event.key === '/' ? $($('days').hidden ? 'search' : 'day-search') : next?.querySelector('a');
  if (target) { event.preventDefault(); target.focus(); }
});
$('rows').addEventListener('click', event => {
  if (!event.target.closest('a') && getSelection().isCollapsed) event.target.closest('tr').querySelector('a').click();
});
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
