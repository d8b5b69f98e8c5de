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

// isOwn reports whether a stream has the receipts of orders or a rule's readings, which are nobody's sales.
export const isOwn = stream => /(_RECEIPTS|\/raw)$/.test(stream);

// lateOrders counts an edge's orders that are overdue or refused. The server counts them apart from its edges.
function lateOrders(edge, { here, dispatch = [], orders = [] }) {
  const counts = here ? dispatch.map(({ overdue }) => overdue) : orders.filter(o => (o.account || '$G') === (edge.account || '$G')).map(o => o.undelivered_by_edge?.[edge.name]);
  return counts.filter(Number.isFinite).reduce((sum, n) => sum + n, 0);
}

const warningRank = 2;  // as in judge.go

// withOrders returns an edge whose verdict covers its late orders. Each part of the page then says the same of it.
function withOrders(plain, late) {
  if (!late) return plain;
  const title = `${late === 1 ? 'An order has' : late.toLocaleString('en') + ' orders have'} not reached ${late === 1 ? 'its machine' : 'their machines'}`;
  const text = `${title}. \`hub orders\` at the hub says why. Cancel each there before you send it again.`;
  const condition = { code: 'order_undelivered', severity: 'warning', title, text }, edge = { ...plain, plain, late };
  if (plain.act) return { ...edge, conditions: [...plain.conditions, condition] };
  return { ...edge, conditions: [condition, ...plain.conditions], state: plain.state === 'step' ? 'check' : plain.state, act: true, advice: text, rank: Math.min(plain.rank, warningRank) };
}

function readEdge(edge, here) {
  const exports = (edge.exports || []).map(e => ({ ...e, oldest: time(e.oldest) }));
  const key = (edge.edge_id || edge.name) + (edge.account ? ' ' + edge.account : '');  // as in changes.go
  return {
    ...edge, exports, key, seen: time(edge.seen) - (edge.unheard_ns || 0) / 1e6, since: time(edge.since), history: edge.history || [], conditions: edge.conditions || [],
    errors: (edge.errors || []).map(error => ({ ...error, time: time(error.time) })),
    waiting: exports.reduce((sum, e) => sum + e.waiting_msgs, 0),
    delivered: exports.reduce((sum, e) => sum + (isOwn(e.to) ? 0 : e.ledger?.stored_msgs || 0), 0),
    last: Math.max(0, ...exports.map(e => time(e.last_message))),
    here: Boolean(here),  // the server describes itself
    quotes: quotesIn({ ...edge, advice: null, conditions: namesIn(edge.conditions), books: null, history: null, reported: here ? null : edge.reported }),
  };
}

// read makes one request. An edge that has not changed stays the same object.
export async function read() {
  const answer = await fetch('fleet.json?since=' + next, { signal: AbortSignal.timeout(15e3) });
  if (answer.status === 401) throw new Locked();
  if (answer.status === 503) throw new Unready((await answer.json()).error);
  if (!answer.ok) throw new Error(answer.statusText);
  const told = await answer.json();
  if (!told.part) edges.clear();
  for (const key of told.gone || []) edges.delete(key);
  for (const edge of told.edges.map(edge => readEdge(edge, told.here))) edges.set(edge.key, edge);
  for (const edge of edges.values()) {
    const late = lateOrders(edge, told);
    if (late !== (edge.late || 0)) edges.set(edge.key, withOrders(edge.plain || edge, late));
  }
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
