// The filters above the table of edges: by region, by group of the fleet file, and by state.
import { address, link, listed, otherRegion } from './address.js';
import { inventory } from './data.js';
import { $, html, put, say, set } from './draw.js';
import { renew } from './renew.js';
import { number, states } from './words.js';

// A group has no name, so its first patterns stand for it.
const nameOf = ({ patterns }) => patterns.slice(0, 3).join(', ') + (patterns.length > 3 ? ', …' : '');
const groups = () => otherRegion() ? [] : (inventory.groups || []).filter(group => group.edges);
const chosenGroup = () => groups().find(group => nameOf(group) === address().get('group'));

// inState is the filter for a state, or for ''. A revoked edge counts among all only while it needs an operator.
export const inState = state => edge => state ? edge.state === state : edge.state !== 'revoked' || edge.act;

// inScope returns the edges of the chosen region and group.
export function inScope() {
  const group = chosenGroup(), names = new Set(group?.edges);
  return [...listed().values()].filter(edge => !group || names.has(edge.name));
}

function offer(select, options, value) {
  renew(select, ...options.map(([value, text]) => set(html('option', text), { value })));
  if (select.value !== value) select.value = value;
  select.hidden = options.length < 2;
}

function regionNote(region) {
  if (inventory.region !== region) return `Asking region ${region}.`;
  if (inventory.silent) return `The edges of region ${region} are missing, because ${inventory.silent}.`;
  return `These are the edges of region ${region}, so run their commands there. The headline covers only ${inventory.regions[0]}.`;
}

export function drawFilters() {
  const region = otherRegion(), names = groups().map(nameOf), useful = names.join() === '*' ? [] : names;
  offer($('region'), (inventory.regions || []).map((name, i) => [i ? name : '', 'Region ' + name]), region);
  offer($('group'), [['', 'All groups'], ...useful.map(name => [name, name === '*' ? '* (the others)' : name])], chosenGroup() ? address().get('group') : '');
  $('far').hidden = !region;
  say($('far'), region && regionNote(region));

  const all = inScope(), current = address().get('state') || '';
  for (const a of $('filters').children) {
    const { state } = a.dataset, n = all.filter(inState(state)).length;
    put(a, `${states[state] || 'All'} ${number(n)}`);
    set(a, { href: link({ state }), 'aria-current': state === current ? 'true' : null });
    a.hidden = !n && state !== current;
  }
}
