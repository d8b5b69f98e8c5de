// The calendar of edges by days, with a block for each sink. Days are those of the viewer's time zone.
import { address, link } from './address.js';
import { isOwn, now } from './data.js';
import { $, html, keyed, pair, prose, put, set, sign, verdict } from './draw.js';
import { renew } from './renew.js';
import { hasAll, number, plural, wordsOf } from './words.js';

// The states from the best to the worst, each with its symbol. Shut time is closed without a cause, so it has no known loss.
const symbols = { complete: 'step', assumed: 'assumed', shut: 'closed', closed: 'signed', unknown: 'unknown', waiting: 'awaited', gap: 'silent' };
const states = Object.keys(symbols), [unknown, waiting, gap] = ['unknown', 'waiting', 'gap'].map(state => states.indexOf(state));
const firstRows = 15, moreRows = 100, refreshEvery = 30e3, retryAfter = 1e3;

const format = options => new Intl.DateTimeFormat('en-GB', options).format;
const longDay = format({ weekday: 'long', day: 'numeric', month: 'long' }), dated = format({ dateStyle: 'medium' }), weekday = format({ weekday: 'narrow' });
const moment = format({ day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit' });
const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;
const collator = new Intl.Collator('de', { numeric: true });
const stateSign = state => sign(symbols[state], state === 'gap');

let asked = null;           // the latest request: its range and time
let report = null;          // its answer, or an earlier one for the same range
let failure = '', drawn = '';
let redraw = () => {};      // draws the whole page
const shown = new Map();    // by block: the number of rows

// A day may have 23 or 25 hours, so days are counted by date.
const midnight = (date, days = 0) => new Date(date.getFullYear(), date.getMonth(), date.getDate() + days);
const isoDay = date => [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(n => String(n).padStart(2, '0')).join('-');

// chosenDays returns the days that fit on the screen, up to the one in the address.
function chosenDays() {
  const today = midnight(new Date(now)), wanted = new Date(address().get('to') + 'T12:00');
  const last = wanted > 0 && wanted < today ? wanted : today, count = innerWidth >= 1200 ? 31 : innerWidth >= 700 ? 14 : 7;
  return Array.from({ length: count }, (_, i) => {
    const since = midnight(last, i + 1 - count);
    return { since: +since, until: +midnight(since, 1), name: longDay(since), today: since >= today };
  });
}

const overlaps = (period, day) => period.since < day.until && period.until > day.since;

// An end is rounded up to a millisecond, so that no period becomes empty.
const endOf = text => text ? Date.parse(text) + (/\.\d{4}/.test(text) ? 1 : 0) : Infinity;

const stateOf = period => period.state === 'closed' && !period.cause ? 'shut' : period.state;

function readShop(shop, days) {
  const periods = (shop.periods || []).map(p => ({ ...p, state: stateOf(p), since: p.since ? Date.parse(p.since) : -Infinity, until: endOf(p.until) }));
  const worst = days.map(day => periods.reduce((rank, p) => overlaps(p, day) ? Math.max(rank, states.indexOf(p.state)) : rank, -1)).map(rank => rank < 0 ? unknown : rank);
  const counted = worst.filter((rank, i) => !days[i].today || rank === gap);  // today always waits
  return { ...shop, periods, worst, rank: Math.max(...counted), weight: counted.reduce((a, b) => a + b) };
}

async function load(range, days) {
  if (asked?.range !== range) [report, failure] = [null, ''];
  const request = asked = { range, time: performance.now() };
  let told;
  try {
    told = await (await fetch('periods.json?' + range, { signal: AbortSignal.timeout(20e3) })).json();
  } catch {
    told = { error: 'the hub does not answer' };
  }
  if (asked !== request) return;
  failure = told.error || '';
  request.failed = Boolean(failure);
  report = failure ? null : {
    ...told, days, blocks: (told.blocks || []).map(block => ({
      ...block, key: [block.account, block.stream, block.sink].join('/'),
      edges: block.edges.map(shop => readShop(shop, days)).sort((a, b) => b.rank - a.rank || b.weight - a.weight || collator.compare(a.edge, b.edge)),
    })).sort((a, b) => isOwn(a.stream) - isOwn(b.stream)),
  };
  drawn = '';
  redraw();
}

// gapCommand returns the command that shows the latest day with a gap. The hub may have another time zone.
function gapCommand() {
  const shops = report.blocks.flatMap(block => block.edges);
  const day = report.days.findLast((_, i) => shops.some(shop => shop.worst[i] === gap));
  return `hub reconcile --day ${isoDay(new Date(day.since))} --zone ${zone}`;
}

// count returns how many edges have this rank, by rankOf.
const count = (rank, rankOf = shop => shop.rank) =>
  new Set(report.blocks.flatMap(block => block.edges.filter(shop => rankOf(shop) === rank).map(shop => `${block.account} ${shop.edge}`))).size;

const troubles = (gaps, waits) => [gaps && `${plural(gaps, 'edge')} with a gap`, waits && `${gaps ? number(waits) : plural(waits, 'edge')} waiting`].filter(Boolean).join(', ');
const heldUp = () => Object.keys(report.silent || {}).length || report.blocks.some(block => block.problem);

// yesterday says whether that day is final, if the calendar has it.
function yesterday() {
  const i = report.days.findIndex(day => day.until === +midnight(new Date(now))), on = rank => count(rank, shop => shop.worst[i]);
  if (i < 0 || !report.blocks.length) return '';
  const open = troubles(on(gap), on(waiting));
  return open ? `Yesterday: ${open}` : heldUp() || on(unknown) ? 'Yesterday is not known for certain' : 'Yesterday is final';
}

function verdictOfDays(days) {
  const gaps = count(gap), open = troubles(gaps, count(waiting));
  if (gaps) return verdict(stateSign('gap'), open, `Choose a day to see why. \`${gapCommand()}\` says how to fill or close the latest gap.`);
  if (open) return verdict(stateSign('waiting'), open, 'An edge that was switched off completes its days at its next link.');
  if (heldUp()) return verdict(sign('check'), 'The calendar may be out of date', 'A sink or a cluster holds it up.');
  if (!report.blocks.length) return verdict('', 'No export yet', 'An edge appears here once it has an export.');
  if (count(unknown)) return verdict(stateSign('unknown'), 'Some days are unknown', 'They precede the records. None of these days has an open gap.');
  return verdict(stateSign('complete'), days.at(-1).today ? 'These days are final, except today' : 'These days are final', 'None of them has an open gap.');
}

export function calendarVerdict() {
  const days = chosenDays(), range = `${dated(days[0].since)} to ${dated(days.at(-1).since)}, ${zone}.`;
  if (!report) return verdict('', failure ? 'No calendar' : 'Reading the calendar', failure && `Trying again, because ${failure}.`, range);
  const silent = Object.entries(report.silent || {}).map(([cluster, why]) => `The answer of ${cluster ? 'cluster ' + cluster : 'this hub'} is missing: ${why}.`);
  return { ...verdictOfDays(days), place: yesterday(), rest: [...silent, range] };
}

// describe lists a whole period, which may reach beyond the chosen day.
function describe(p, { delay }) {
  const [since, until] = [p.since, p.until].map(time => Number.isFinite(time) && moment(time));
  const lines = [
    p.cause && (p.state === 'complete' && p.cause !== 'ended' ? 'Filled after a gap: ' : 'Cause: ') + report.causes[p.cause],
    (p.state === 'gap' || p.closed_at && p.cause) && `Missing: ${p.missing === undefined ? 'unknown' : 'up to ' + number(p.missing)}`,
    p.state === 'waiting' && delay && delay.text !== report.causes[p.cause] && `Why: ${delay.text}${delay.since ? ' since ' + moment(Date.parse(delay.since)) : ''}`,
    p.closed_at && `Closed by ${p.closed_by} on ${moment(Date.parse(p.closed_at))}: “${p.reason}”`,
  ];
  return html('li', pair(html('span', stateSign(p.state), p.state), [since && 'from ' + since, until && 'until ' + until].filter(Boolean).join(' ') || 'all time'),
    ...lines.filter(Boolean).map(line => html('p.soft', line)));
}

function shopRows(block, shop) {
  const { days } = report, keys = days.map(day => `${block.key}/${shop.edge}/${isoDay(new Date(day.since))}`), open = keys.indexOf(address().get('day'));
  const empty = (rank, i) => states[rank] === 'complete' && days[i].until <= Date.parse(shop.started);  // the export began later
  const worstShown = shop.worst.findIndex((rank, i) => rank >= shop.rank && !empty(rank, i));
  const stop = open >= 0 ? open : worstShown;  // one tab stop for each row
  const cells = shop.worst.map((rank, i) => empty(rank, i) ? html('td') : html('td', set(html('button', stateSign(states[rank])), {
    'data-key': keys[i], 'data-day': days[i].today && rank === waiting ? 'today' : states[rank], tabindex: i === stop ? 0 : -1,
    title: `${days[i].name}: ${states[rank]}`, 'aria-expanded': i === open,
  })));
  const row = keyed(shop.edge, html('tr.shop', set(html('th', shop.edge), { scope: 'row' }), ...cells));
  if (open < 0) return [row];
  const list = html('ul', ...shop.periods.filter(p => overlaps(p, days[open])).map(p => describe(p, shop)));
  return [row, html('tr.periods', set(html('td', html('div.about', html('h3.part', `${shop.edge}, ${days[open].name}`), list)), { colspan: days.length + 1 }))];
}

function drawBlock(block, words) {
  const found = block.edges.filter(shop => hasAll(shop.edge, words));
  const opened = found.findIndex(shop => address().get('day')?.startsWith(`${block.key}/${shop.edge}/`)), rows = Math.max(shown.get(block.key) || firstRows, opened + 1);
  const counts = states.map((state, rank) => [block.edges.filter(shop => shop.rank === rank).length, state]).filter(([n]) => n).reverse();
  const head = html('tr', html('th', 'Edge'), ...report.days.map(day => set(html('th', html('div', weekday(day.since)), new Date(day.since).getDate()),
    { scope: 'col', title: day.name, 'aria-current': day.today ? 'date' : null })));
  const rest = found.length - rows;
  return html('div.block', html('h2', block.label),
    html('p.soft', `${plural(block.edges.length, 'edge')}, by their worst day${report.days.at(-1).today ? ' (today counts only with a gap)' : ''}: ${counts.map(([n, state]) => `${number(n)} ${state}`).join(', ')}`),
    block.problem ? html('p.act', ...prose(block.problem)) : '',
    found.length ? set(html('table', html('thead', head), html('tbody', ...found.slice(0, rows).flatMap(shop => shopRows(block, shop)))), { 'aria-label': block.label }) : html('p', 'No edge matches.'),
    rest > 0 ? set(html('button.more', `Show more (${number(rest)} left${found[rows].rank ? '' : ', all complete'})`), { 'data-key': block.key }) : '');
}

// drawCalendar is cheap unless the data, the address or the choice has changed.
export function drawCalendar() {
  const days = chosenDays(), last = days.at(-1), query = address().get('q') || '';
  const range = `from=${new Date(days[0].since).toISOString()}&to=${new Date(last.until).toISOString()}`;
  if (asked?.range !== range || asked.failed && performance.now() - asked.time > retryAfter || performance.now() - asked.time > refreshEvery) load(range, days);
  if (drawn === range + location.hash) return;
  drawn = range + location.hash;
  const turn = by => link({ to: isoDay(midnight(new Date(last.since), by * days.length)) });
  set($('earlier'), { href: turn(-1) });
  set($('later'), { href: turn(1), hidden: last.today ? '' : null });
  if ($('day-search').value !== query) $('day-search').value = query;
  const focused = document.activeElement.dataset.key;
  renew($('blocks'), ...(report?.blocks || []).map(block => drawBlock(block, wordsOf(query))));
  if (focused) $('blocks').querySelector(`[data-key="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
}

// onCalendar names the function to call when an answer has come.
export function onCalendar(draw) { redraw = draw; }

// forgetCalendar drops all data when the user is no longer logged in.
export function forgetCalendar() {
  asked = report = null;
  drawn = '';
  put($('blocks'), '');
}

$('legend').append(...states.map(state => html('li', stateSign(state), state)));
$('blocks').addEventListener('click', event => {
  const button = event.target.closest('button'), key = button?.dataset.key;
  if (!key) return;
  if (button.matches('.more')) shown.set(key, (shown.get(key) || firstRows) + moreRows);
  else history.replaceState(null, '', link({ day: address().get('day') === key ? '' : key }));
  drawn = '';
  drawCalendar();
});
$('blocks').addEventListener('keydown', event => {
  const cell = event.target.closest('.shop td'), move = { ArrowLeft: [0, -1], ArrowRight: [0, 1], ArrowUp: [-1, 0], ArrowDown: [1, 0] }[event.key];
  if (!cell || !move || event.altKey || event.metaKey) return;
  const rows = [...cell.closest('tbody').querySelectorAll('.shop')];
  event.preventDefault();
  rows[rows.indexOf(cell.parentNode) + move[0]]?.cells[cell.cellIndex + move[1]]?.querySelector('button')?.focus();
});
