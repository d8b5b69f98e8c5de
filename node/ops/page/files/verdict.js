// The verdict of each view. As in `hub status --check`, the hub's own problems come before those of its edges, unless
// they are minor, or an edge has a loss. A verdict that gives a condition's own text names that as told.
import { edges, fails, fleet, minor, now } from './data.js';
import { sign, verdict } from './draw.js';
import { linkHeadline } from './edge.js';
import { illNodes, ofLink, problems, serverName } from './server.js';
import { sinkVerdict } from './sinks.js';
import { fullName, label, number, plural, span, states, titleOf } from './words.js';

const hubIsIll = () => illNodes().length + problems().length > 0;
const urgent = () => problems().find(c => c.code !== 'shared_cause' && !minor.includes(c.code));  // a shared cause is a problem of edges
const andMore = (name, all) => name + (all.length > 1 ? ` and ${number(all.length - 1)} more` : '');
const worstFirst = (a, b) => a.rank - b.rank || (a.since || Infinity) - (b.since || Infinity);

// headlineOf says what has happened to whom, where the title of a condition covers several things.
function headlineOf(c) {
  if (c.code === 'bridge_failing') {
    const bridge = fleet.hub.bridges?.find(({ name }) => name === c.object?.name);
    if (bridge) return `Bridge ${bridge.name} ${bridge.connected ? 'does not pass everything on' : 'has no connection'}`;
  }
  const orders = c.code === 'order_undelivered' && fleet.orders?.find(({ account, stream }) => label({ account, name: stream }) === label(c.object || {}));
  if (!orders?.undelivered) return titleOf(c);
  const names = Object.keys(orders.undelivered_by_edge || {});
  return `${plural(orders.undelivered, 'order')}${names.length ? ' for ' + andMore(names[0], names) : ''} ${orders.undelivered === 1 ? 'is' : 'are'} not delivered`;
}

function hubVerdict(...rest) {
  const ill = illNodes(), worst = urgent() || problems()[0];
  if (ill.length && worst?.severity !== 'severe') {
    return verdict(sign('silent', true), ill.length > 1 ? `${ill.length} of ${fleet.hub.nodes.length} nodes need you` : `${serverName(ill[0].name)} needs you`, '', ...rest);
  }
  if (worst.object?.type === 'sink') return verdict(sign('check', true), ...sinkVerdict(worst), ...rest);
  const [mark, headline] = ofLink(worst) ? [fleet.uplink.state, linkHeadline(fleet.uplink)] : ['check', headlineOf(worst)];
  return { ...verdict(sign(mark, true), headline, worst.text, ...rest), told: worst };
}

export function serverVerdict() {
  const { name, started, nodes } = fleet.hub, runs = started ? `The ${fleet.alone ? 'server' : 'hub'} has been running for ${span(now - started)}.` : '';
  if (hubIsIll()) return hubVerdict(runs);
  if (nodes?.length > 1) return verdict(sign('step'), `All ${nodes.length} nodes are in step`, runs);
  if (fleet.hub.standalone === 'edge') return verdict('', 'Not joined yet', 'Run `hub invite` at the hub, and paste its line on this machine.', runs);
  return verdict(sign('step'), `${serverName(name)} is well`, runs, fleet.alone && !fleet.uplink && 'It has no link: neither to a hub, nor for edges.');
}

// worstVerdict names the problem of the worst edge, and counts the edges that share it.
function worstVerdict(edge, all, need, ...rest) {
  const worst = edge.conditions.find(fails), same = all.filter(e => e.conditions.some(c => c.code === worst.code && fails(c)));
  return { ...verdict(sign('check', true), titleOf(worst), need, ...rest), place: 'At ' + andMore(fullName(edge), same) };
}

export function fleetVerdict() {
  const all = [...edges.values()], count = state => all.filter(edge => edge.state === state).length;
  const [silent, behind, check, awaited, step, closed, revoked] = Object.keys(states).map(count), members = all.length - revoked;
  const acting = all.filter(edge => edge.act).sort(worstFirst), [worst] = acting, act = acting.length;
  const alone = all.filter(edge => edge.state === 'behind' && !edge.act).length, invited = fleet.invitations.length;
  const inStep = `${number(step)} of ${plural(members, 'edge')} ${step === 1 || members === 1 ? 'is' : 'are'} in step.`;
  const need = act ? `${number(act)} ${act === 1 ? 'needs' : 'need'} you, worst first.` : 'Nothing to do.';
  const lagging = [silent && `${number(silent)} silent`, behind && `${number(behind)} behind`].filter(Boolean);
  const troubled = [...lagging, check && `${number(check)} to check`, awaited && `${number(awaited)} reconnecting`].filter(Boolean).join(', ');
  const tally = troubled ? `Edges: ${troubled}, ${number(step)} in step.` : members && inStep;
  const hubFirst = worst?.rank < 0 ? urgent()?.severity === 'severe' : urgent();  // a rank below 0 is a loss

  if (illNodes().length || hubFirst || hubIsIll() && !act) return hubVerdict(tally);
  if (worst && (worst.rank <= 0 || !['silent', 'behind'].includes(worst.state))) return worstVerdict(worst, all, need, tally);  // its state would not name the problem
  if (!members && invited) return verdict('', 'No edge yet', `${plural(invited, 'invitation')} ${invited === 1 ? 'is' : 'are'} unused.`, 'An edge appears here as soon as it has linked.');
  if (!members) {
    const first = verdict('', 'No edge yet', 'Invite the first one:', 'This prints one line to run on the machine in the shop. The edge appears here as soon as it has joined.');
    return { ...first, invites: true };
  }
  if (awaited) {
    return verdict(sign('awaited'), all.some(edge => edge.node) ? 'Edges are reconnecting' : 'The hub has just started',
      `${number(members - awaited - silent)} of ${number(members)} edges are back, ${number(awaited)} more should follow within two minutes.`, 'Until then they keep their messages.', act && need);
  }
  if (silent || behind) {
    const late = all.filter(edge => ['silent', 'behind'].includes(edge.state)).sort(worstFirst), name = fullName(late[0]);
    const said = verdict(sign(silent ? 'silent' : 'behind', act), late.length > 1 ? lagging.join(', ') : `${name} is ${late[0].state}`, need,
      alone && `${number(alone)} ${alone === 1 ? 'catches up on its' : 'catch up on their'} own.`, check && `${number(check)} more to check.`, inStep);
    return { ...said, place: late.length > 1 ? 'At ' + andMore(name, late) : '' };
  }
  if (check) return verdict(sign('check'), `${number(check)} to check`, need, inStep);
  if (closed) return verdict(sign('step'), `${number(step)} in step, ${number(closed)} closed`, need);
  return verdict(sign('step'), members === 1 ? 'The edge is in step' : `All ${number(members)} edges are in step`, 'No message waits longer than a minute.');
}
