// What the server tells. After the first answer it is only asked for what has changed.

export const edges = new Map();  // all edges, by key
export let fleet = null;         // the last answer; what is about edges stands in the map
export let now = 0;              // the server's time then
export let causes = {};          // the words for each cause of loss
let next = '';

// Locked says that somebody has to log in.
export class Locked extends Error {}

// Unready is why a server has nothing to tell: it starts or stops.
export class Unready extends Error {}

// Go's zero time stands for none.
const time = text => text && !text.startsWith('0001-') ? Date.parse(text) : 0;

function readEdge(edge) {
  const exports = (edge.exports || []).map(e => ({ ...e, oldest: time(e.oldest) }));
  const key = (edge.edge_id || edge.name) + (edge.account ? ' ' + edge.account : '');  // as in journal.go
  return {
    ...edge, exports, key, seen: time(edge.seen), since: time(edge.since), history: edge.history || [],
    errors: (edge.errors || []).map(error => ({ ...error, time: time(error.time) })),
    waiting: exports.reduce((sum, e) => sum + e.waiting_msgs, 0),
  };
}

// read asks once and returns the edges that have changed.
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
  told.hub.started = time(told.hub.started);
  causes = told.causes || causes;
  next = told.next;
  now = time(told.time);
  fleet = told;
  return changed;
}

// forget drops what somebody has seen who may see it no longer.
export function forget() {
  edges.clear();
  fleet = null;
  next = '';
}
