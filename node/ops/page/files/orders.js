// The orders of a hub or of an edge: a line for each stream. The list of problems names the first undelivered one.
import { fleet } from './data.js';
import { $, html, prose } from './draw.js';
import { renew } from './renew.js';
import { label, number } from './words.js';

function line({ account, stream, known, open, undelivered }, several) {
  const title = html('strong', several ? `Orders of ${label({ account, name: stream })}` : 'Orders');
  if (!known) return html('li', title, ': ', html('span.act', 'unknown'));
  return html('li', title, `: ${number(open)} open, `, html(undelivered ? 'span.act' : 'span', `${number(undelivered)} undelivered`), '.',
    open ? html('span.soft', ...prose(' `hub orders` lists them.')) : '');
}

function lineAtEdge({ stream, waiting, overdue }, several) {
  return html('li', html('strong', several ? `Orders of ${stream}` : 'Orders'), `: ${number(waiting)} waiting, `,
    html(overdue ? 'span.act' : 'span', `${number(overdue)} overdue`), '.',
    waiting ? html('span.soft', ...prose(' `edge status` says for whom.')) : '');
}

export function drawOrders(view) {
  const [streams, draw] = fleet.dispatch ? [fleet.dispatch, lineAtEdge] : [['edges', 'hub'].includes(view) && fleet.orders || [], line];
  renew($('orders'), ...streams.map(orders => draw(orders, streams.length > 1)));
  $('orders').hidden = !streams.length;
}
