// One edge: the same sections serve the panel at the hub and the page at the edge.
import { address, chosen, link, listed, named } from './address.js';
import { upgradeOf, warnings } from './care.js';
import { causes, fails, fleet, inventory, now } from './data.js';
import { $, fact, figure, html, keyed, pair, prose, section, set, sign } from './draw.js';
import { renew } from './renew.js';
import { conditionList } from './server.js';
import { chosenSink, sinkDetails } from './sinks.js';
import { day, fullName, number, plural, siteText, size, span, states, titleOf, when } from './words.js';

// age says how old the figures of an unlinked edge are. They come from its last report.
const age = edge => edge.online || edge.here ? '' : edge.seen ? ` ${span(now - edge.seen)} ago` : ' when last heard';

// pace describes how the backlog of an export is changing.
function pace(e, online) {
  const { waiting_msgs: waiting, comes_per_second: comes, leaves_per_second: leaves } = e;
  if (!online || !waiting) return '';
  if (e.error || e.retired) return 'blocked';
  if (leaves <= comes) return 'not catching up';
  const left = waiting / (leaves - comes) * 1000;
  return `${number(leaves)}/s, ${left > 365 * day ? 'more than a year' : span(left)} left`;
}

// alarms reports whether one of these kinds fails the check for the named export or live entry.
const alarms = (edge, name, ...codes) => edge.conditions.some(c => fails(c) && c.object?.name === name && codes.includes(c.code));

// losses returns a line for each cause of loss, and one for refusals. A record without a ledger has only the sum.
function losses({ ledger, to, lost_msgs: lost }, edge) {
  const tag = (...codes) => alarms(edge, to.replace(/\/raw$/, ''), ...codes) ? 'div.act' : 'div';
  if (!ledger) return lost ? [html(tag('export_lost'), `${plural(lost, 'message')} lost`)] : [];
  const line = ({ msgs, last, unknown }, what, ...codes) => html(msgs ? tag(...codes) : 'div',
    `${!unknown ? number(msgs) : msgs ? 'At least ' + number(msgs) : 'An unknown number'} ${what}${last ? `, last ${when(Date.parse(last))}` : ''}`);
  return [...Object.entries(ledger.lost || {}).map(([cause, count]) => line(count, `lost: ${causes[cause] || cause}`, 'export_lost', 'export_damaged')),
    ledger.refused ? line(ledger.refused, 'refused', 'export_refused') : '',
    ledger.repeated_msgs ? html('div.soft', `${plural(ledger.repeated_msgs, 'repeat')} not stored`) : '',
    ledger.reused ? line(ledger.reused, 'not stored: a known ID with another payload', 'export_reused_id') : '',
    ledger.readings?.unreadable ? line(ledger.readings.unreadable, 'unreadable for the rule', 'readings_unreadable') : '',
    ledger.surplus ? line(ledger.surplus, 'stored twice', 'export_surplus') : '',
    ledger.stale ? line(ledger.stale, 'removed without a delete marker, and stale at the hub', 'stale_keys') : ''];
}

const paused = entry => entry.paused ? html('div.soft', `Paused: ${entry.paused}`) : '';

const outcomes = { summarised_msgs: 'summarised', open_msgs: 'in open windows', sent_msgs: 'sent', unchanged_msgs: 'unchanged', skipped_msgs: 'skipped', late_msgs: 'came late' };

// reduced says what a rule has made of its readings.
function reduced({ stored_msgs: done, acknowledged_msgs: all, readings = {} }) {
  const parts = Object.entries(outcomes).filter(([key]) => readings[key]).map(([key, text]) => `${number(readings[key])} ${text}`);
  if (readings.partial_summaries) parts.push(`${plural(readings.partial_summaries, 'window')} closed early`);
  return `${number(done)} of ${plural(all, 'reading')} reduced at the edge${parts.length ? ': ' + parts.join(', ') : ''}`;
}

function exported(e, edge) {
  const { online } = edge, raw = e.to.endsWith('/raw');
  const { waiting_msgs: waiting, ledger } = e, whole = !e.lost_msgs && !ledger?.lost;
  const state = waiting ? `${number(waiting)} waiting` : e.error ? 'blocked' : online && whole ? 'in step' : 'nothing waiting';
  const reach = waiting ? e.oldest ? `Waiting since ${when(e.oldest)}` : '' : online && whole && !e.error && !raw ? `Everything is at ${edge.here ? above() : 'the hub'}` : '';
  return html('li', pair(`${e.subjects?.join(', ') || e.stream} to ${e.to}${e.retired ? ' (no longer exported)' : ''}`, state + age(edge)),
    html('div.soft', pair(reach, raw ? '' : pace(e, online))),
    e.reduce ? html('div.soft', 'Rule: ', html('code', e.reduce)) : '',
    ledger ? html('div.soft', raw ? reduced(ledger) : `${number(ledger.stored_msgs)} of ${number(ledger.acknowledged_msgs)} acknowledged reached ${edge.here ? above() : 'the hub'}`) : '',
    e.last_message ? html('div.soft', `Last message: ${when(Date.parse(e.last_message))}`) : e.began ? html('div', 'It has never had a message') : '',
    paused(e), e.error ? html('div', ...prose(e.error)) : '', ...losses(e, edge));
}

function imported(i, edge) {
  const { online } = edge;
  const state = i.removed ? 'removed' : i.held ? 'held' : i.error ? 'failing' : i.lacks_msgs ? `lacks ${plural(i.lacks_msgs, 'message')}` : i.paused ? 'paused' : i.current ? (i.stale ? 'stale' : 'current') : i.building ? 'building' : online ? 'catching up' : 'no line';
  return html('li', pair(i.filter ? `${i.stream}:${i.filter}` : i.stream, state === 'current' ? state + age(edge) : state),
    !i.current && i.oldest ? html('div.soft', `Last current: ${when(Date.parse(i.oldest))}`) : '',
    i.pending_msgs ? html('div.soft', `${number(i.pending_msgs)} pending for its consumers${age(edge)}`) : '',
    paused(i), i.error || i.stale ? html('div.act', ...prose(i.error || i.stale)) : '');
}

function live(l, edge) {
  const dropping = alarms(edge, l.subject ? `${l.direction} ${l.subject}` : 'replies', 'live_dropped');
  const way = { up: 'to the hub', down: 'from the hub' }[l.direction] || 'from the hub, to all edges';
  const state = l.refused ? 'off' : l.waiting_msgs ? `${number(l.waiting_msgs)} waiting` : plural(l.msgs || 0, 'message');
  return html('li', pair(l.subject ? `${l.subject} ${way}` : 'Replies', state), l.prefix ? html('div.soft', `At the hub: ${l.prefix}.${l.subject}`) : '',
    l.refused || l.stopped_consumer ? html('div.act', ...prose(l.refused || l.stopped_consumer)) : '',
    l.dropped_msgs ? html(dropping ? 'div.act' : 'div', `${l.dropped_at_least ? 'At least ' : ''}${number(l.dropped_msgs)} dropped${l.dropped_last ? `, last ${when(Date.parse(l.dropped_last))}` : ''}: `, ...prose(l.drop_reason || '')) : '');
}

// lasts estimates the time until the disk is full if nothing is exported; NaN if unknown.
function lasts({ disk, exports }) {
  const growth = exports.reduce((sum, e) => sum + (e.waiting_msgs ? e.comes_per_second * e.waiting_bytes / e.waiting_msgs : 0), 0);
  return disk.free > 0 && growth > 0 ? disk.free / growth * 1000 : NaN;
}

function clock(ns) {
  const ms = Math.abs(ns) / 1e6;
  return ms < 1000 ? 'right' : `${span(ms)} ${ns > 0 ? 'ahead' : 'slow'}`;
}

function limits({ rate_bits: rate, monthly_bytes: monthly, used_bytes: used = 0, stops_bulk: spent }) {
  return [...fact('Rate', rate && `at most ${number(Math.round(rate / 1e3))} kbit/s`),
    ...fact('This month', monthly && `${Math.floor(100 * used / monthly)} % of ${number(Math.round(monthly / 1e6))} MB`, spent)];
}

function machine(edge) {
  const { disk } = edge;
  const room = disk.full ? 'full' : disk.free < 0 ? '' : `${size(disk.free)} free`;
  return html('dl', ...fact('Disk', room && room + (disk.size ? `${disk.full ? ':' : ' of'} ${size(disk.size)}` : ''), disk.full),
    ...fact('Clock', edge.here && edge.conditions.some(c => c.code === 'clock_behind') ? 'behind its stored readings' : (edge.online || edge.clock_ns) && clock(edge.clock_ns)),
    ...fact('Line', edge.online ? `answers in ${Math.max(1, Math.round(edge.rtt_ns / 1e6))} ms` : edge.refused ? 'not let in' : edge.seen ? `no answer since ${when(edge.seen)}` : 'no answer', edge.act && !edge.online),
    ...fact('Link held by', edge.here && edge.node), ...fact('Region', edge.region),
    ...fact('Carrier', edge.online && (edge.carrier_reason || edge.carrier?.toUpperCase())),
    ...limits(edge.budget || {}), ...fact('Address', edge.addr), ...fact('Account', edge.account), ...fact('Domain', edge.domain_refused ? 'refused' : edge.domain, edge.domain_refused), ...fact('Version', edge.version),
    ...fact('Upgrade', ...upgradeOf(edge)));
}

const part = (title, ...content) => section(title, $('here').hidden ? 'h3' : 'h2', ...content);

// sources lists the machines behind this edge. The server puts the failing ones first.
function sources({ sources: rows = [], more } = {}) {
  const row = s => html('li', html(s.quiet || s.lacks ? 'div.act' : 'div', pair(s.source, s.state)),
    html('div.soft', pair(`To ${s.export}`, s.last_usable ? `Last usable: ${when(Date.parse(s.last_usable))}` : 'Nothing usable yet')));
  return rows.length ? part('Sources', html('ul', ...rows.map(row)), more ? html('p.soft', ...prose(`And ${number(more)} more, which ` + '`edge sources` lists.')) : '') : '';
}

// Edges of one site share the part of their names before " / ".
function neighbours(edge) {
  const [site, place] = edge.name.split(' / ');
  return place && !edge.here ? [...listed().values()].filter(other => other !== edge && other.name.startsWith(site + ' / ')) : [];
}

// below sums up the edges of a site.
function below(edge) {
  const { worst = [], waiting_msgs: waiting, lost, states: counts } = edge.below;
  const backlog = !counts?.silent ? number(waiting) : waiting ? '≥ ' + number(waiting) : 'unknown';
  return part('Its edges', html('ul', ...worst.map(e => html(e.code ? 'li.act' : 'li', pair(e.name, states[e.state] || e.state))),
    html('li', pair('Waiting at its edges', backlog + age(edge))),
    lost?.msgs || lost?.unknown ? html('li', pair('Lost at its edges', !lost.msgs ? 'an unknown number' : (lost.unknown ? 'at least ' : '') + number(lost.msgs))) : ''),
  html('p.soft', ...prose('`hub edges` at the site lists them all.')));
}

function sections(edge) {
  const errors = edge.errors.map(error => html('li', html('span.soft', when(error.time)), ' ', ...prose(error.text)));
  const near = neighbours(edge).map(other =>
    html('li', pair(set(html('a', other.name.slice(other.name.indexOf(' / ') + 3)), { href: link({ edge: named(other) }) }), states[other.state])));
  if (!edge.here && edge.refused && !edge.exports.length) return [part('Machine', machine(edge))];  // the hub knows nothing else about it
  const said = edge.here && edge.state === 'step' ? '' : edge.advice;
  return [
    keyed('history', figure(`${edge.waiting ? plural(edge.waiting, 'message') : 'No message'} waiting${age(edge)}`, edge.history)),
    edge.conditions.length ? part('Problems and notes', conditionList(edge.conditions, edge, said)) : '',
    edge.below?.edges ? below(edge) : '',
    part('Exports', edge.exports.length ? html('ul', ...edge.exports.map(e => exported(e, edge))) : html('p.soft', 'None')),
    edge.imports ? part('Imports', html('ul', ...edge.imports.map(i => imported(i, edge)))) : '',
    edge.live ? part('Live subjects', html('ul', ...edge.live.map(l => live(l, edge)))) : '',
    part('Machine', machine(edge)),
    part('Last errors', errors.length ? html('ul', ...errors) : html('p.soft', 'None')),
    edge.here || edge.region ? '' : part('Kept warnings', warnings(edge, drawPanel)),
    near.length ? part('Same site', html('ul', ...near)) : '',
  ];
}

// missing returns the name in the address, if the server has no such edge or sink.
function missing() {
  const at = address(), known = !at.get('region') || !fleet.inventory || inventory.region === at.get('region');
  return known && !chosen() && !chosenSink() ? at.get('sink') || at.get('edge') : '';
}

function edgeDetails(edge) {
  const since = edge.since ? ` for ${span(now - edge.since)}, since ${when(edge.since)}` : '';
  return [html('div', set(html('h2', fullName(edge)), { id: 'chosen' }), html('p.soft', siteText(edge)),
    html(edge.act ? 'p.act' : 'p.soft', sign(edge.state), states[edge.state] + since), html('p.remedy', ...prose(edge.advice || 'Nothing to do.', edge)),
    age(edge) && edge.exports.length ? html('p.aged', `It reported these figures${age(edge)}. More messages may be waiting there now.`) : ''), ...sections(edge)];
}

const missingDetails = name => [html('div', set(html('h2', name), { id: 'chosen' }), html('p.remedy', 'The hub knows nothing by this name. It may have been renamed or forgotten.'))];

export function drawPanel() {
  if (!fleet) return;
  const edge = chosen(), sink = chosenSink(), open = Boolean(edge || sink || missing()) && $('here').hidden;
  const covered = open && !matchMedia('(min-width: 84em)').matches;
  for (const node of document.querySelectorAll('header, main')) node.inert = covered;
  document.body.classList.toggle('open', open);
  $('panel').hidden = !open;
  if (open) renew($('details'), ...sink ? sinkDetails(sink) : edge ? edgeDetails(edge) : missingDetails(missing()));
}

const above = () => fleet.uplink ? 'head office' : 'the hub';

// linkHeadline names the worst condition of the server's own link.
export function linkHeadline({ conditions: [worst], exports, waiting, online, refused, seen }) {
  if (!online) return `${refused ? 'Not linked' : 'No line'} to ${above()}${seen ? ` for ${span(now - seen)}` : ''}`;
  const { code } = worst;
  const stuck = exports.reduce((sum, e) => sum + (e.error ? e.waiting_msgs : 0), 0);
  if (code === 'export_failing' && stuck) return `${plural(stuck, 'message')} cannot leave`;
  return code === 'export_behind' ? `${plural(waiting, 'message')} on the way` : titleOf(worst);
}

// linkVerdict addresses the person in front of the machine.
export function linkVerdict(edge) {
  const room = lasts(edge), place = fleet.here || edge.name;
  if (edge.online && edge.state === 'step') {
    return { place, mark: sign('step'), headline: fleet.uplink ? 'The link is in step' : 'All is well', summary: `Messages from here reach ${above()} within a minute.` };
  }
  const rest = edge.online ? [] : [edge.waiting && `${plural(edge.waiting, 'message')} waiting here.`,
    room && !edge.disk.full && `There is room for ${room > 365 * day ? 'more than a year' : span(room) + ' more'}.`];
  return { place, mark: sign(edge.online ? edge.state : 'silent', edge.act), headline: linkHeadline(edge), summary: edge.advice, rest };
}

export function drawHere(edge) {
  const [history, conditions, , exports, ...others] = sections(edge);
  renew($('here'), html('div.about', history, conditions, exports, sources(fleet.sources)), html('div.about', ...others));
}
