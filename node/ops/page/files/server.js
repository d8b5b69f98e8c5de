// The server itself: a hub with its nodes and streams, or a server without a link.
import { link } from './address.js';
import { edges, fails, fleet, inventory, now } from './data.js';
import { $, html, keyed, prose, set } from './draw.js';
import { renew } from './renew.js';
import { label, number, plural, size, span, when } from './words.js';

// A server without a name goes by its ID.
export const serverName = name => /^N[A-Z2-7]{55}$/.test(name) ? `The ${fleet.alone ? 'server' : 'hub'}` : name;

function table(title, heads, lines) {
  const line = (tag, [name, ...values]) => html('tr', set(html('th', name), { scope: tag === 'th' ? 'col' : 'row' }), ...values.map((value, i) => html(tag + (heads[i + 1] === 'Read by' ? '.readers' : '.number'), value)));
  return html('section', html('h2.part', title), lines.length ? html('table', html('thead', line('th', heads)), html('tbody', ...lines.map(values => line('td', values))))
    : html('p.soft', 'None'));
}

export const illNodes = () => (fleet.hub.nodes || []).filter(node => !node.well);
export const problems = () => fleet.conditions.filter(fails);

const conditionLine = (c, edge) => keyed(c.code, html('li', html(fails(c) ? 'strong.act' : 'strong', c.code), c.acknowledged ? ' (acknowledged): ' : ': ', ...prose(c.text, edge)));

// conditionList gives only the title of a condition whose advice the view has already said.
export const conditionList = (list, edge, said) => html('ul', ...list.map(c => conditionLine(c.text === said ? { ...c, text: c.title } : c, edge)));

// ofLink reports whether a condition of a site repeats one of its link to head office.
export const ofLink = c => fleet.uplink?.conditions.some(own => own.code === c.code && c.text.endsWith(own.text));

const dialing = () => [...edges.values()].filter(edge => edge.state === 'revoked' && edge.refused).length;

// drawIll lists the nodes in trouble and the server's own problems, below the verdict of any view. It omits the one
// that the verdict has told, and those that the view itself shows.
export function drawIll(told) {
  const nodes = illNodes().filter(node => node.name !== fleet.hub.name || !problems().some(c => c.severity === 'severe'));
  const shown = c => c === told || (c.object?.type === 'sink' ? !$('sinks').hidden : !$('here').hidden && ofLink(c));
  const others = problems().filter(c => !shown(c));
  renew($('ill'), ...nodes.map(node => html('li', html('strong.act', node.name), ': ', ...prose(node.trouble || 'it is silent'), '.')),
    others.length ? html('li.also', 'Also:') : '', ...others.map(c => conditionLine(c)),
    dialing() ? html('li', `${plural(dialing(), 'revoked device')} still ${dialing() === 1 ? 'dials' : 'dial'}.`) : '');
  $('ill').hidden = !$('ill').children.length;
}

// drawBridges gives each bridge a line. The verdict or the list of problems has the reason of a failing one.
export function drawBridges() {
  const all = fleet.hub.bridges || [];
  renew($('bridges'), ...all.map(b => html('li', html('strong', `Bridge ${b.name}`), ` to ${b.url}: `,
    html(b.problem ? 'span.act' : 'span', b.connected ? 'connected' : 'not connected'), `, ${number(b.waiting)} waiting.`)));
  $('bridges').hidden = !all.length;
}

export function drawInvitations() {
  const line = ({ name, expires }) => html('li', html('strong', name), ' ', html('span.soft', ...prose(expires > now
    ? `Run its \`edge join\` command in the shop, by ${when(expires)}.` : `The invitation ended ${span(now - expires)} ago. Invite it again, or withdraw it with \`hub edges revoke\`.`)));
  const most = 50, all = fleet.invitations;
  renew($('invited'), html('section', html('h2.part', `Invited, and not joined yet: ${number(all.length)}`),
    html('ul', ...all.slice(0, most).map(line), all.length > most ? html('li', ...prose('`hub edges` lists the others.')) : '')));
}

const mostReaders = 8;
function readersOf({ name, readers: known = [], unknown }) {
  const readers = name.startsWith('KV_petiole-') ? ['the hub itself', ...known] : known;
  const more = readers.length - mostReaders;
  return readers.slice(0, mostReaders).join(', ') + (more > 0 ? `, and ${number(more)} more` : '') || html('span.soft', unknown ? 'unknown' : 'no lasting reader');
}

// streamTables lists the streams by kind. The report has fresher figures, but only of the streams that edges fill.
function streamTables() {
  const all = new Map();
  for (const s of inventory.streams || []) all.set(label(s), s);
  for (const s of fleet.hub.streams || []) all.set(label(s), { ...all.get(label(s)), ...s, unknown: false, rate: number(s.msgs_per_second) + '/s' });
  const sorted = [...all.keys()].sort().map(key => all.get(key)), prefix = /^(KV_|OBJ_)?/;
  const count = s => s.damaged ? html('span.act', `${number(s.msgs)}, and ${number(s.damaged.msgs)} lost to damage`) : number(s.msgs);
  const line = s => [label({ ...s, name: s.name.replace(prefix, '') }), ...s.unknown ? ['unknown', ''] : [count(s), size(s.bytes)], s.rate || '', ...inventory.streams ? [readersOf(s)] : []];
  return Object.entries({ '': 'Streams', KV_: 'Buckets', OBJ_: 'Object stores' }).map(([kind, title]) => {
    const some = sorted.filter(s => s.name.match(prefix)[0] === kind);
    return some.length || !kind ? table(title, ['Name', 'Messages', 'Size', some.some(s => s.rate) ? 'Rate' : html('span.unseen', 'Rate'), ...inventory.streams ? ['Read by'] : []], some.map(line)) : '';
  });
}

export function drawServer() {
  const nodes = fleet.hub.nodes || [], notes = fleet.conditions.filter(c => !fails(c));
  renew($('hub'),
    table('Nodes', ['Name', 'Version', 'Free disk', 'State'], nodes.map(n => [nodes.length > 1 ? n.name : serverName(n.name), n.version || 'unknown', size(n.free), n.well ? 'In step' : html('span.act', 'Needs you')])),
    ...streamTables(),
    fleet.inventory || fleet.alone ? '' : html('p.soft', 'This page is public, so it lists only the streams that edges fill. ',
      fleet.staff ? set(html('a', 'Log in to see all'), { href: link({ login: 'staff' }) }) : ''),
    notes.length ? html('section', html('h2.part', 'Notes'), conditionList(notes)) : '');
}
