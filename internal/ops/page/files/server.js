// The server itself: a hub with its nodes and streams, or a server without a link.
import { edges, fails, fleet, now } from './data.js';
import { $, announce, html, prose, set, sign } from './draw.js';
import { number, plural, size, span, when } from './words.js';

function table(title, heads, lines) {
  const line = (tag, [name, ...values]) => html('tr', set(html('th', name), { scope: tag === 'th' ? 'col' : 'row' }), ...values.map(value => html(tag + '.number', value)));
  return html('section', html('h2.part', title), lines.length ? html('table', html('thead', line('th', heads)), html('tbody', ...lines.map(values => line('td', values))))
    : html('p.soft', 'None'));
}

const illNodes = () => (fleet.hub.nodes || []).filter(node => !node.well);
const problems = () => fleet.conditions.filter(fails);
const label = ({ account, name }) => account ? `${account}: ${name}` : name;

export const hubIsIll = () => illNodes().length + problems().length > 0;

export function announceHub(...rest) {
  const ill = illNodes(), [worst] = problems();
  if (ill.length) announce(sign('silent', true), ill.length > 1 ? `${ill.length} of ${fleet.hub.nodes.length} nodes need you` : `${ill[0].name} needs you`, '', ...rest);
  else announce(sign('check', true), `${worst.object?.type === 'sink' ? `Sink ${label(worst.object)}` : worst.code === 'rollout_stopped' ? 'The upgrade' : fleet.hub.name} needs you`, '', ...rest);
}

const conditionLine = c => html('li', html(fails(c) ? 'strong.act' : 'strong', c.code), c.acknowledged ? ' (acknowledged): ' : ': ', ...prose(c.text));
export const conditionList = list => html('ul', ...list.map(conditionLine));

const dialing = () => [...edges.values()].filter(edge => edge.state === 'revoked' && edge.refused).length;

// drawIll lists the nodes in trouble and the server's own problems, below the verdict of any view.
export function drawIll() {
  const nodes = illNodes().filter(node => node.name !== fleet.hub.name || !problems().some(c => c.severity === 'severe'));
  $('ill').replaceChildren(...nodes.map(node => html('li', html('strong.act', node.name), ': ', ...prose(node.trouble || 'it is silent'), '.')),
    ...problems().map(conditionLine),
    dialing() ? html('li', `${plural(dialing(), 'revoked device')} still ${dialing() === 1 ? 'dials' : 'dial'}.`) : '');
  $('ill').hidden = !$('ill').children.length;
}

export function drawInvitations() {
  const line = ({ name, expires }) => html('li', html('strong', name), ' ', html('span.soft', ...prose(expires > now
    ? `Run its \`edge join\` command in the shop, by ${when(expires)}.` : `The invitation ended ${span(now - expires)} ago. Invite it again, or withdraw it with \`hub edges revoke\`.`)));
  const most = 50, all = fleet.invitations, node = $('invited');
  if (!getSelection().isCollapsed && node.contains(getSelection().anchorNode)) return;
  node.replaceChildren(html('section', html('h2.part', `Invited, and not joined yet: ${number(all.length)}`),
    html('ul', ...all.slice(0, most).map(line), all.length > most ? html('li', ...prose('`hub edges` lists the others.')) : '')));
}

const sinkLine = sink => html('p', html(sink.problems ? 'strong.act' : 'strong', label(sink)), ` into ${sink.destination}: `, ...prose(sink.summary));

export function drawServer() {
  const { name, started } = fleet.hub, nodes = fleet.hub.nodes || [], streams = fleet.hub.streams || [];
  const runs = started ? `It has been running for ${span(now - started)}.` : '';
  if (hubIsIll()) announceHub(runs);
  else if (nodes.length > 1) announce(sign('step'), `All ${nodes.length} nodes are in step`, `The hub has been running for ${span(now - started)}.`);
  else announce(sign('step'), `${name} is well`, runs, fleet.alone ? 'It has no link: neither to a hub, nor for edges.' : '');
  const notes = fleet.conditions.filter(c => !fails(c));
  $('hub').replaceChildren(
    table('Nodes', ['Name', 'Version', 'Free disk', 'State'], nodes.map(n => [n.name, n.version || 'unknown', size(n.free), n.well ? 'In step' : html('span.act', 'Needs you')])),
    table('Streams', ['Name', 'Messages', 'Size', 'Rate'],
      streams.map(s => [label(s), s.damaged ? html('span.act', `${number(s.msgs)}, and ${number(s.damaged.msgs)} lost to damage`) : number(s.msgs), size(s.bytes), number(s.msgs_per_second) + '/s'])),
    fleet.hub.sinks ? html('section', html('h2.part', 'Sinks'), ...fleet.hub.sinks.map(sinkLine)) : '',
    notes.length ? html('section', html('h2.part', 'Notes'), conditionList(notes)) : '');
}
