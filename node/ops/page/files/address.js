// The URL fragment holds the view's state, so that every view can be bookmarked: #state=behind&q=werk&sort=name&edge=...
import { edges, inventory } from './data.js';

export const address = () => new URLSearchParams(location.hash.slice(1));

export function link(changes) {
  const to = address();
  if ('edge' in changes) to.delete('sink');  // they share the panel
  for (const [key, value] of Object.entries(changes)) value ? to.set(key, value) : to.delete(key);
  return '#' + (to.toString() || 'view=edges');
}

// otherRegion returns the chosen region, or '' for the hub's own.
export function otherRegion() {
  const region = inventory.regions && address().get('region');
  return inventory.regions?.indexOf(region) > 0 ? region : '';
}

// listed returns the edges of the chosen region, by key.
export const listed = () => !otherRegion() ? edges : inventory.region === otherRegion() ? inventory.edges : new Map();

// The URL identifies an edge by its name, or by its key if the name is not unique.
let keys = new Map();
export function nameEdges() {
  keys = new Map();
  for (const { name, key } of listed().values()) keys.set(name, keys.has(name) ? null : key);
}
export const named = edge => keys.get(edge.name) === edge.key ? edge.name : edge.key;
export function chosen() {
  const name = address().get('edge');
  return name ? listed().get(keys.get(name)) || listed().get(name) : undefined;
}
