// The headline. As in `hub status --check`, the hub's own problems come before those of its edges, unless they are minor,
// or an edge has a loss.
import { edges, fails, fleet, minor, now } from './data.js';
import { $, announce, put, sign } from './draw.js';
import { linkHeadline } from './edge.js';
import { illNodes, ofLink, problems, serverName } from './server.js';
import { sinkVerdict } from './sinks.js';
import { fullName, number, plural, span, states, titleOf } from './words.js';

const invitation = $('invite').textContent;  // the server has filled in the program's name
const hubIsIll = () => illNodes().length + problems().length > 0;
const urgent = () => problems().find(c => c.code !== 'shared_cause' && !minor.includes(c.code));  // a shared cause is a problem of edges

function announceHub(...rest) {
  const ill = illNodes(), worst = urgent() || problems()[0];
  if (ill.length && worst?.severity !== 'severe') announce(sign('silent', true), ill.length > 1 ? `${ill.length} of ${fleet.hub.nodes.length} nodes need you` : `${serverName(ill[0].name)} needs you`, '', ...rest);
  else if (worst.object?.type === 'sink') announce(sign('check', true), ...sinkVerdict(worst), ...rest);
  else if (ofLink(worst)) announce(sign(fleet.uplink.state, true), linkHeadline(fleet.uplink), '', ...rest);
  else announce(sign('check', true), titleOf(worst), '', ...rest);
}

export function announceServer() {
  const { name, started, nodes } = fleet.hub, runs = started ? `The ${fleet.alone ? 'server' : 'hub'} has been running for ${span(now - started)}.` : '';
  if (hubIsIll()) announceHub(runs);
  else if (nodes?.length > 1) announce(sign('step'), `All ${nodes.length} nodes are in step`, runs);
  else if (fleet.hub.standalone === 'edge') announce('', 'Not joined yet', 'Run `hub invite` at the hub, and paste its line on this machine.', runs);
  else announce(sign('step'), `${serverName(name)} is well`, runs, fleet.alone && !fleet.uplink && 'It has no link: neither to a hub, nor for edges.');
}

// announceWorst names the problem of the worst edge, and counts the edges that share it.
function announceWorst(edge, all, need, ...rest) {
  const worst = edge.conditions.find(fails), others = all.filter(e => e.conditions.some(c => c.code === worst.code && fails(c))).length - 1;
  put($('place'), `At ${fullName(edge)}${others ? ` and ${number(others)} more` : ''}`);
  $('place').hidden = false;
  announce(sign('check', true), titleOf(worst), need, ...rest);
}

export function announceFleet() {
  const all = [...edges.values()], count = state => all.filter(edge => edge.state === state).length;
  const [silent, behind, check, awaited, step, closed, revoked] = Object.keys(states).map(count), members = all.length - revoked;
  const act = all.filter(edge => edge.act).length, alone = all.filter(edge => edge.state === 'behind' && !edge.act).length;
  const inStep = `${number(step)} of ${plural(members, 'edge')} ${step === 1 || members === 1 ? 'is' : 'are'} in step.`;
  const need = act ? `${number(act)} ${act === 1 ? 'needs' : 'need'} you, worst first.` : 'Nothing to do.';
  const invited = fleet.invitations.length;
  const [worst] = all.filter(edge => edge.act).sort((a, b) => a.rank - b.rank || (a.since || Infinity) - (b.since || Infinity));
  const lagging = [silent && `${number(silent)} silent`, behind && `${number(behind)} behind`].filter(Boolean);
  const troubled = [...lagging, check && `${number(check)} to check`, awaited && `${number(awaited)} reconnecting`].filter(Boolean).join(', ');
  const tally = troubled ? `Edges: ${troubled}, ${number(step)} in step.` : members && inStep;
  const hubFirst = worst?.rank < 0 ? urgent()?.severity === 'severe' : urgent();  // a rank below 0 is a loss

  if (illNodes().length || hubFirst || hubIsIll() && !act) {
    announceHub(tally);
  } else if (worst && (worst.rank <= 0 || !['silent', 'behind'].includes(worst.state))) {  // its state would not name the problem
    announceWorst(worst, all, need, tally);
  } else if (!members && invited) {
    announce('', 'No edge yet', `${plural(invited, 'invitation')} ${invited === 1 ? 'is' : 'are'} unused.`, 'An edge appears here as soon as it has linked.');
  } else if (!members) {
    announce('', 'No edge yet', 'Invite the first one:', 'This prints one line to run on the machine in the shop. The edge appears here as soon as it has joined.');
  } else if (awaited) {
    announce(sign('awaited'), all.some(edge => edge.node) ? 'Edges are reconnecting' : 'The hub has just started',
      `${number(members - awaited - silent)} of ${number(members)} edges are back, ${number(awaited)} more should follow within two minutes.`, 'Until then they keep their messages.', act && need);
  } else if (silent || behind) {
    announce(sign(silent ? 'silent' : 'behind', act), lagging.join(', '), need,
      alone && `${number(alone)} ${alone === 1 ? 'catches up on its' : 'catch up on their'} own.`, check && `${number(check)} more to check.`, inStep);
  } else if (check) {
    announce(sign('check'), `${number(check)} to check`, need, inStep);
  } else if (closed) {
    announce(sign('step'), `${number(step)} in step, ${number(closed)} closed`, need);
  } else {
    announce(sign('step'), members === 1 ? 'The edge is in step' : `All ${number(members)} edges are in step`, 'No message waits longer than a minute.');
  }
  put($('invite'), fleet.example_has_group ? invitation : `${invitation} --export 'pos.>=SALES'`);
  $('invite').hidden = members + invited + act > 0 || hubIsIll();
}
