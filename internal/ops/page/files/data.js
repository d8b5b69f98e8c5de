// The data from the server. After the first response, only changes are requested.

export const edges = new Map();  // all edges, by key
export let fleet = null;         // the last response; its edges are merged into the map above
export let now = 0;              // the server's time in that response
export let causes = {};          // the display text for each cause of loss
let next = '';

// Locked is thrown when the server requires a login.
export class Locked extends Error {}

// Unready is thrown while the server starts or stops.
export class Unready extends Error {}

// fails reports whether a condition fails the check.
export const fails = condition => condition.severity !== 'note';

// Go's zero time means that no time is set.
const time = text => text && !text.startsWith('0001-') ? Date.parse(text) : 0;

function readEdge(edge) {
  const exports = (edge.exports || []).map(e => ({ ...e, oldest: time(e.oldest) }));
  const key = (edge.edge_id || edge.name) + (edge.account ? ' ' + edge.account : '');  // as in changes.go
  return {
    ...edge, exports, key, seen: time(edge.seen), since: time(edge.since), history: edge.history || [], conditions: edge.conditions || [],
    errors: (edge.errors || []).map(error => ({ ...error, time: time(error.time) })),
    waiting: exports.reduce((sum, e) => sum + e.waiting_msgs, 0),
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
  const changed = told.edges.map(readEdge);
  for (const edge of changed) edges.set(edge.key, edge);
  told.invitations = (told.invitations || []).map(i => ({ ...i, expires: time(i.expires) }));
  told.conditions ||= [];
  told.hub.started = time(told.hub.started);
  causes = told.causes || causes;
  next = told.next;
  now = time(told.time);
  fleet = told;
  return changed;
}

// forget drops all data when the user is no longer logged in.
export function forget() {
  edges.clear();
  fleet = null;
  next = '';
}
