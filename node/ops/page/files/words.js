// Formatting of numbers, sizes and times for display.
import { now } from './data.js';

export const minute = 60e3, hour = 60 * minute, day = 24 * hour;
export const states = { silent: 'Silent', behind: 'Behind', check: 'To check', awaited: 'Not back', step: 'In step', closed: 'Closed', revoked: 'Revoked' };

export const number = new Intl.NumberFormat('en', { maximumFractionDigits: 0 }).format;
export const plural = (n, word) => `${number(n)} ${word}${n === 1 ? '' : 's'}`;

const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 }).format;
export function size(bytes) {
  if (bytes < 0) return 'unknown';
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${short(bytes / 1000 ** power)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`;
}

const format = options => new Intl.DateTimeFormat('en-GB', options).format;
const toMinute = format({ timeStyle: 'short' }), toDay = format({ day: 'numeric', month: 'long' });
export const toSecond = format({ timeStyle: 'medium' });
export const inWeek = format({ weekday: 'short', hour: '2-digit', minute: '2-digit' });
export function when(time) {
  if (Math.abs(now - time) > 6 * day) return toDay(time);
  return toDay(time) === toDay(now) ? toMinute(time) : inWeek(time);
}

export function span(ms) {
  if (ms < minute) return Math.max(1, Math.round(ms / 1000)) + ' s';
  if (ms < hour) return Math.floor(ms / minute) + ' min';
  if (ms < 3 * hour && ms % hour >= minute) return `${Math.floor(ms / hour)} h ${Math.floor(ms % hour / minute)} min`;
  return ms < 2 * day ? Math.round(ms / hour) + ' h' : Math.round(ms / day) + ' days';
}

export const ago = time => now - time < minute ? 'just now' : span(now - time) + ' ago';

// Errors of the link end with their code, which is for logs.
const codes = / \((?:none|protocol|too-large|version|auth|denied|superseded|shutdown|stale|order|diverged|storage|busy|internal|target|timeout|moved)\)(?=[.;,]|$)/g;
export const untagged = text => text.replace(codes, '');

export const label = ({ account, name }) => account ? `${account}: ${name}` : name;
export const titleOf = condition => condition.title.replaceAll('`', '');

// siteText counts the edges of a site, as in "Site with 12 edges: 1 silent, 11 in step".
export function siteText({ site, below, online }) {
  if (!below?.edges) return site ? 'Site' : '';
  const counts = Object.keys(states).filter(state => below.states?.[state]).map(state => `${number(below.states[state])} ${states[state].toLowerCase()}`);
  return `Site with ${plural(below.edges, 'edge')}${online ? '' : ' when last heard'}: ${counts.join(', ')}`;
}

export const fullName = edge => edge.label ? `${edge.name} (${edge.label})` : edge.name;

// wordsOf returns the words of a text for a search, without capitals and accents.
export const wordsOf = text => text.toLowerCase().replaceAll('ß', 'ss').normalize('NFD').replace(/\p{M}/gu, '').split(/\s+/).filter(Boolean);
export function hasAll(text, words) {
  const plain = wordsOf(text).join(' ');
  return words.every(word => plain.includes(word));
}
