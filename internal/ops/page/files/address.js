// The URL fragment holds the view's state, so that every view can be bookmarked: #state=behind&q=werk&sort=name&edge=...
import { edges } from './data.js';

export const address = () => new URLSearchParams(location.hash.slice(1));

export function link(changes) {
  const to = address();
  for (const [key, value] of Object.entries(changes)) value ? to.set(key, value) : to.delete(key);
  return '#' + (to.toString() || 'view=edges');
}

// The URL identifies an edge by its name, or by its key if the name is not unique.
let keys = new Map();
export function nameEdges() {
  keys = new Map();
  for (const { name, key } of edges.values()) keys.set(name, keys.has(name) ? null : key);
}
export const named = edge => keys.get(edge.name) === edge.key ? edge.name : edge.key;
export function chosen() {
  const name = address().get('edge');
  return name ? edges.get(keys.get(name)) || edges.get(name) : undefined;
}
