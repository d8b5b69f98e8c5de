// Helpers that build DOM elements. Untrusted text only ever becomes a text node.
import { copyable, withName } from './copy.js';
import { now } from './data.js';
import { renew } from './renew.js';
import { day, inWeek, minute, number, untagged, when } from './words.js';

export const $ = id => document.getElementById(id);

export function set(node, attributes) {
  for (const [name, value] of Object.entries(attributes)) value === null ? node.removeAttribute(name) : node.setAttribute(name, value);
  return node;
}
export function html(tag, ...children) {  // html('td.waiting.number', '12')
  const [name, ...classes] = tag.split('.'), node = document.createElement(name);
  if (classes.length) node.className = classes.join(' ');
  node.append(...children);
  return node;
}
const svg = (tag, attributes) => set(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes);
export const pair = (left, right) => html('div.pair', html('span', left), html('span', right));
export function put(node, text) { if (node.textContent !== text) node.textContent = text; }

export const keyed = (key, node) => set(node, { 'data-key': key });  // see renew.js
export const section = (title, level, ...content) => keyed(title, html('section', html(level + '.part', title), ...content));
export const fact = (name, value, bad) => value ? [html('dt', name), html(bad ? 'dd.act' : 'dd', value)].map(node => keyed(name, node)) : [];

const code = text => copyable(text) ? set(keyed(text, html('code.copy', text)), { role: 'button', tabindex: 0, title: 'Copy this command' }) : html('code', text);

// prose converts a sentence from the server into nodes. Text between backticks is code. edge is optional.
export const prose = (text, edge) => untagged(text).split(/`([^`]*)`/).map((part, i) => i % 2 ? code(withName(part, edge?.name)) : part);
const said = new WeakMap();
export function say(node, text, edge) {
  if (said.get(node) !== text) renew(node, ...prose(text, edge));
  said.set(node, text);
}

export function sign(state, act) {
  const node = svg('svg', { class: act ? 'sign act' : 'sign', 'aria-hidden': 'true' });
  node.append(svg('use', { href: '#' + state }));
  return node;
}

// curve draws a day's history. Unknown periods are dotted.
export function curve(values, height, floor = 1000) {
  const last = values.length - 1, top = Math.max(floor, ...values);
  let area = '', line = '', gap = '';
  for (let from = 0, to; from <= last; from = to + 1) {
    const known = values[from] !== null;
    for (to = from; to < last && (values[to + 1] !== null) === known;) to++;
    if (known) {
      const points = values.slice(from, to + 1).map((value, i) => `${from + i} ${(height - 1 - value / top * (height - 2)).toFixed(1)}`).join('L');
      line += `M${points}${from === to ? 'h.5' : ''}`;
      area += `M${from} ${height}L${points}L${to} ${height}Z`;
    } else gap += `M${Math.max(0, from - 1)} ${height - 1}H${Math.min(last, to + 1)}`;
  }
  const drawing = svg('svg', { viewBox: `0 0 ${Math.max(1, last)} ${height}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  if (line) drawing.append(svg('path', { class: 'area', d: area }), svg('path', { class: 'line', d: line }));
  if (gap) drawing.append(svg('path', { class: 'line gap', d: gap }));
  return drawing;
}

// A history has the value at the end of each half hour. The last one is the present value.
const step = 30 * minute;
const timeOf = (values, i) => Math.min(now, now - now % step - (values.length - 2 - i) * step);

export function figure(title, values, floor) {
  if (!values?.some(value => value !== null)) return html('p.soft', title);
  const most = Math.max(...values);
  return html('figure.curve', pair(title, most ? `most: ${number(most)}, ${when(timeOf(values, values.indexOf(most)))}` : ''), curve(values, 64, floor),
    pair(inWeek(now - day), 'now'));
}

// While the server does not answer, no view may give a verdict of its own.
let overruling = null;
export function overrule(verdict) {
  overruling = verdict;
  if (verdict) announce(verdict);
}

// announce writes the verdict, in large letters and into the tab's title. place is a line above it.
export function announce(verdict) {
  const { mark = '', place = '', headline, summary = '', rest = [] } = overruling || verdict;
  put($('place'), place);
  $('place').hidden = !place;
  renew($('mark'), mark && mark.cloneNode(true));
  put($('headline'), headline);
  $('headline').parentNode.classList.toggle('long', headline.length > 36);
  say($('summary'), summary);
  say($('rest'), rest.filter(Boolean).join(' '));
  if (document.title !== headline + ' · Petiole') document.title = headline + ' · Petiole';
}

export const verdict = (mark, headline, summary, ...rest) => ({ mark, headline, summary, rest });
