// The hub's sinks: a row like an edge's, and a panel with the destination's own error.
import { address, link } from './address.js';
import { fails, fleet, time } from './data.js';
import { $, fact, html, prose, put, section, set, sign } from './draw.js';
import { renew } from './renew.js';
import { conditionList } from './server.js';
import { emptyRow } from './table.js';
import { ago, label, number, plural, span, titleOf } from './words.js';

const sinks = () => fleet?.hub.sinks || [];
const conditionsOf = sink => fleet.conditions.filter(c => c.object?.type === 'sink' && label(c.object) === label(sink));
export const chosenSink = () => sinks().find(sink => label(sink) === address().get('sink'));

// judge returns a sink's symbol, state and advice, and whether an operator must act.
function judge(sink) {
  const worst = conditionsOf(sink).find(fails), place = sink.destination.startsWith('directory') ? 'directory' : 'database';
  if (worst?.code === 'sink_failing') {
    const loss = worst.text.split(sink.error).at(-1);  // what the hub says after the error
    const check = sink.error?.match(/; check ([^;]*)$/)?.[1] || `its ${place}, and read the error`;  // the hub appends a remedy to the errors that it knows
    return { mark: 'silent', state: 'Failing', act: true, advice: `Check ${check}${loss}. ` + 'Then `hub reload` tries again at once.' };
  }
  if (worst) {
    const [mark, state] = worst.code === 'sink_behind' ? ['behind', 'Behind'] : ['check', 'To check'];
    return { mark, state, act: true, advice: worst.text };
  }
  if (sink.error) return { mark: 'awaited', state: 'Retrying', advice: 'Its last attempt has failed. It tries again by itself.' };
  if (sink.stream_cluster) return { mark: 'closed', state: 'Idle', advice: `Its stream lives in cluster ${sink.stream_cluster}.` };
  if (conditionsOf(sink).some(c => c.code === 'sink_awaits_edge')) return { mark: 'awaited', state: 'Waiting', advice: 'It waits for the first edge.' };
  return { mark: 'step', state: 'In step', advice: '' };
}

// sinkVerdict returns the headline and the summary for a sink's condition. Sinks of one stream wait for the same messages.
export function sinkVerdict(worst) {
  const same = sinks().filter(sink => conditionsOf(sink).some(c => c.code === worst.code && fails(c))), byStream = new Map();
  const verb = { sink_failing: 'cannot write', sink_behind: same.length > 1 ? 'are behind' : 'is behind' }[worst.code];
  if (!verb) return [`Sink ${label(worst.object)} needs you`, titleOf(worst) + '.'];
  for (const { account, stream: name, waiting } of same) {
    const stream = label({ account, name });
    byStream.set(stream, Math.max(waiting, byStream.get(stream) || 0));
  }
  const waiting = [...byStream.values()].reduce((sum, n) => sum + n, 0);
  return [`${same.length > 1 ? plural(same.length, 'sink') : 'Sink ' + label(worst.object)} ${verb}`,
    waiting ? `${plural(waiting, 'message')} ${waiting === 1 ? 'is' : 'are'} not written yet.` : ''];
}

const troubled = sink => Boolean(sink.problems || sink.error);
const lag = sink => sink.waiting ? span(sink.lag_seconds * 1000) : '';
const written = sink => sink.committed ? number(sink.written) : '';
const lastWrite = sink => sink.last_row ? ago(time(sink.last_row)) : '';

function fillRow(row, sink) {
  const { mark, state, advice, act = false } = judge(sink), [name, stateCell, ...cells] = row.cells, href = link({ edge: '', sink: label(sink) });
  for (const [kind, on] of Object.entries({ act, trouble: troubled(sink), step: !troubled(sink), chosen: sink === chosenSink() })) row.classList.toggle(kind, on);
  put(set(name.firstChild, { href }), label(sink));
  renew(stateCell, sign(mark), state);
  [troubled(sink) ? lag(sink) : '', number(sink.waiting), written(sink), lastWrite(sink), sink.destination].forEach((text, i) => put(cells[i], text));
  renew(cells.at(-1), ...prose(advice), ...sink.error ? [' ', set(html('a', 'Show the error'), { href })] : []);
}

// Above the edges, many sinks would push the list out of sight. Only those in trouble appear there then.
const fewSinks = 3;

export function drawSinks(view) {
  const shown = sinks().filter(sink => view === 'hub' || view === 'edges' && (sinks().length <= fewSinks || troubled(sink))), body = $('sink-rows');
  shown.sort((a, b) => troubled(b) - troubled(a));
  while (body.rows.length > shown.length) body.lastChild.remove();
  shown.forEach((sink, i) => fillRow(body.rows[i] || body.appendChild(emptyRow('state', 'since', 'waiting.number', 'written.number', 'last', 'into', 'advice')), sink));
  $('sinks').hidden = !shown.length;
  for (const [column, fills] of Object.entries({ since: troubled, written, last: lastWrite })) $('sinks').classList.toggle('no-' + column, !shown.some(fills));
}

export function sinkDetails(sink) {
  const { mark, state, advice, act } = judge(sink), others = conditionsOf(sink).filter(c => c.code !== 'sink_failing');
  return [
    html('div', set(html('h2', 'Sink ' + label(sink)), { id: 'chosen' }), html(act ? 'p.act' : 'p.soft', sign(mark), state), html('p.remedy', ...prose(advice || 'Nothing to do.'))),
    sink.error ? section('Error', 'h3', html('samp', sink.error)) : '',
    others.length ? section('Problems and notes', 'h3', conditionList(others, null, advice)) : '',
    section('Progress', 'h3', html('dl', ...fact('Stream', sink.stream), ...fact('Destination', sink.destination),
      ...fact('Waiting', sink.waiting ? `${number(sink.waiting)}, for ${lag(sink)}` : 'nothing'), ...fact('Written', written(sink)), ...fact('Last write', lastWrite(sink)),
      ...fact('Kept raw', sink.raw && number(sink.raw)), ...fact('Repeats', sink.repeated && number(sink.repeated)), ...fact('Missed', sink.missed && number(sink.missed)))),
  ];
}
