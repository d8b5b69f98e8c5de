// Versions, the rollout of a release, and the warnings that the hub keeps of an edge.
import { link, named } from './address.js';
import { edges, fleet } from './data.js';
import { $, html, prose, set } from './draw.js';
import { renew } from './renew.js';
import { minute, number, plural, when } from './words.js';

const most = 5;  // versions, and failed edges, that the overview names
const counts = { trying: 'on trial', waiting: 'waiting', failed: 'failed', refused: 'refused', unable: 'not possible' };
const steps = { ...counts, ready: 'waiting for its turn', not_possible: 'not possible', idle: 'possible' };
const anchor = (text, changes) => set(html('a', text), { href: link(changes) });
const step = ({ state, reason }) => (steps[state] || state) + (reason ? ': ' + reason : '');
const failed = ({ state }) => state === 'failed' || state === 'refused';
const members = () => [...edges.values()].filter(edge => edge.state !== 'revoked' && !edge.stranger);

// upgradeOf returns an edge's step as text, and whether it has failed. The hub's view wins: it also knows
// of trials that never ended.
export function upgradeOf(edge) {
  const ordered = !edge.here && !edge.region && fleet.rollout?.edges?.find(({ name }) => name === edge.name);
  const part = ordered ? { ...ordered, version: fleet.rollout.version } : edge.upgrade;
  return part ? [(part.version ? part.version + ' ' : '') + step(part), failed(part)] : [];
}

function versions() {
  const tally = new Map();
  for (const { version } of members()) if (version) tally.set(version, (tally.get(version) || 0) + 1);
  const links = [...tally].sort((a, b) => b[1] - a[1]).slice(0, most).flatMap(([q, n]) => [', ', anchor(q, { q, state: '' }), ` on ${plural(n, 'edge')}`]);
  return tally.size ? html('p.soft', 'Version ', ...links.slice(1), tally.size > most ? ', and others.' : '.') : '';
}

function rollout(r) {
  const all = r.edges || [], bad = all.filter(failed);
  const others = Object.keys(counts).filter(key => r[key]).map(key => `, ${number(r[key])} ${counts[key]}`).join('');
  const line = part => {
    const edge = members().find(({ name }) => name === part.name);
    return html('p', edge ? anchor(part.name, { edge: named(edge), region: '' }) : part.name, ' ', step(part));
  };
  return [html('p', html(r.trouble ? 'strong.act' : 'strong', `Upgrade to ${r.version} for ${r.pattern}: ${r.state}`), `; ${number(r.done)} done${others}`),
    set(html('progress'), { value: r.done, max: all.length || 1, 'aria-label': 'Upgraded edges' }),
    ...bad.slice(0, most).map(line), bad.length > most ? html('p', ...prose('`hub edges upgrade` lists the others.')) : ''];
}

export function drawVersions() {
  renew($('versions'), ...fleet.rollout ? rollout(fleet.rollout) : [], versions());
}

// A log is a shop's text. It does not pass through prose, so it cannot pose as a command of the manual.
const visible = text => text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, '\ufffd');
const logLine = ({ time, level, text, repeats, missing }) => html('li',
  html('div.soft', `${when(Date.parse(time))} ${visible(level)}${repeats ? `, and ${number(repeats)} more like it` : ''}`), html('samp', visible(text)),
  missing ? html('div.soft', `${plural(missing, 'line')} missing before this one`) : '');

async function load({ id, node }, loaded) {
  try {
    const answer = await fetch('warnings.json?edge=' + encodeURIComponent(id), { signal: AbortSignal.timeout(15e3) }), log = await answer.json();
    if (!answer.ok) throw new Error(log.error);
    node.replaceChildren(...(log.notes || []).map(note => html('p.soft', ...prose(note))),
      log.lines?.length ? html('ul', ...log.lines.reverse().map(logLine)) : html('p.soft', log.notes?.length ? 'The hub has no lines.' : 'None'));
  } catch (error) {
    node.replaceChildren(html('p.soft', ...prose('Not available: ' + error.message)));
  }
  loaded();
}

let shown = null;  // the warnings of the open edge
export function forgetWarnings() { shown = null; }

// warnings returns the edge's kept warnings, newest first. It calls loaded when it has newer ones.
export function warnings(edge, loaded) {
  const id = edge.edge_id || edge.name;  // two edges may have one name
  if (!fleet.logs) {
    forgetWarnings();
    return html('p.soft', ...fleet.staff ? [anchor('Log in as an admin or viewer', { login: 'staff' }), ' to read them.'] : prose('`hub edges logs NAME --kept` shows them.', edge));
  }
  if (shown?.id !== id) shown = { id, node: html('div', html('p.soft', 'Loading')), asked: -Infinity };
  if (performance.now() - shown.asked > minute / 2) {
    shown.asked = performance.now();
    load(shown, loaded);
  }
  return shown.node.cloneNode(true);
}
