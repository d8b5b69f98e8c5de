// The hub's orders: a line for each stream. The list of problems names the first undelivered one.
import { fleet } from './data.js';
import { $, html, prose, renew } from './draw.js';
import { label, number } from './words.js';

function line({ account, stream, known, open, undelivered }, several) {
  const title = html('strong', several ? `Orders of ${label({ account, name: stream })}` : 'Orders');
  if (!known) return html('li', title, ': ', html('span.act', 'unknown'));
  return html('li', title, `: ${number(open)} open, `, html(undelivered ? 'span.act' : 'span', `${number(undelivered)} undelivered`), '.',
    open ? html('span.soft', ...prose(' `hub orders` lists them.')) : '');
}

export function drawOrders(view) {
  const all = ['edges', 'hub'].includes(view) && fleet.orders || [];
  renew($('orders'), ...all.map(orders => line(orders, all.length > 1)));
  $('orders').hidden = !all.length;
}
