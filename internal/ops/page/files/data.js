// The data from the server. After the first response, only changes are requested.

export const edges = new Map();  // all edges, by key
export let fleet = null;         // the last response; its edges are merged into the map above
export let now = 0;              // the server's time in that response
export let causes = {};          // the display text for each cause of loss
export let minor = [];           // the codes of the warnings that come after the others
export let inventory = {};       // the hub's groups, regions and streams, if the user may read them
let next = '', quotes = null;

// Locked is thrown when the server requires a login.
export class Locked extends Error {}

// Unready is thrown while the server starts or stops.
export class Unready extends Error {}

// fails reports whether a condition fails the check.
export const fails = condition => condition.severity !== 'note';

// Go's zero time means that no time is set.
export const time = text => text && !text.startsWith('0001-') ? Date.parse(text) : 0;

// quotesIn returns the texts within a value that could pose as a command of the server's advice.
function quotesIn(value) {
  if (typeof value === 'string') return value.includes('`') ? [value] : [];
  return value && typeof value === 'object' ? Object.values(value).flatMap(quotesIn) : [];
}

// namesIn returns the parts of conditions that a client may have chosen: its quoted name, or its ID and topic.
const namesIn = conditions => conditions?.map(c => c.object?.type === 'client' ? c.text : c.text.match(/"(?:[^"\\]|\\.)*"/g));

// foreignQuotes returns such texts from all names and errors that other machines have supplied.
export function foreignQuotes() {
  return quotes ||= [...new Set([...edges.values(), ...inventory.edges?.values() || [], fleet?.uplink].flatMap(edge => edge?.quotes || [])),
    ...quotesIn([fleet?.rollout?.edges, fleet?.hub.sinks?.map(sink => sink.error), namesIn(fleet?.conditions)])];
}

function readEdge(edge, here) {
  const exports = (edge.exports || []).map(e => ({ ...e, oldest: time(e.oldest) }));
  const key = (edge.edge_id || edge.name) + (edge.account ? ' ' + edge.account : '');  // as in changes.go
  return {
    ...edge, exports, key, seen: time(edge.seen), since: time(edge.since), history: edge.history || [], conditions: edge.conditions || [],
    errors: (edge.errors || []).map(error => ({ ...error, time: time(error.time) })),
    waiting: exports.reduce((sum, e) => sum + e.waiting_msgs, 0),
    last: Math.max(0, ...exports.map(e => time(e.last_message))),
    here: Boolean(here),  // the server describes itself
    quotes: quotesIn({ ...edge, advice: null, conditions: namesIn(edge.conditions), books: null, history: null, reported: here ? null : edge.reported }),
  };
}

// read makes one request and returns the edges that have changed.
export async function read() {
  const answer = await fetch('fleet.json?since=' + next, { signal: AbortSignal.timeout(15e3) });
  if (answer.status === 401) throw new Locked();
  if (answer.status === 503) throw new Unready((await answer.json()).error);
  if (!answer.ok) throw new Error(answer.statusText);
  const told = await answer.json();
  if (!told.part) edges.clear();
  for (const key of told.gone || []) edges.delete(key);
  const changed = told.edges.map(edge => readEdge(edge, told.here));
  for (const edge of changed) edges.set(edge.key, edge);
  told.invitations = (told.invitations || []).map(i => ({ ...i, expires: time(i.expires) }));
  told.conditions ||= [];
  told.hub.started = time(told.hub.started);
  causes = told.causes || causes;
  minor = told.minor || minor;
  told.uplink &&= readEdge(told.uplink.edges[0], true);
  if (!told.inventory) inventory = {};
  quotes = null;
  next = told.next;
  now = time(told.time);
  fleet = told;
  return changed;
}

// readInventory renews the inventory, with the edges of another region if one is named. A later call outdates it.
let latest = 0;
export async function readInventory(region) {
  const request = ++latest;
  let told;
  try {
    const answer = await fetch('inventory.json?region=' + encodeURIComponent(region), { signal: AbortSignal.timeout(15e3) });
    if (!answer.ok) throw new Error(answer.statusText);
    told = await answer.json();
  } catch {
    told = { groups: inventory.groups, regions: inventory.regions, silent: 'this hub does not answer' };
  }
  if (request !== latest || !fleet?.inventory) return;
  const far = (told.edges || []).map(edge => readEdge(edge)).map(edge => ({ ...edge, region, key: `${edge.key} ${region}` }));
  inventory = { ...told, region, edges: new Map(far.map(edge => [edge.key, edge])) };
  quotes = null;
}

// forget drops all data when the user is no longer logged in.
export function forget() {
  edges.clear();
  fleet = quotes = null;
  inventory = {};
  next = '';
}
