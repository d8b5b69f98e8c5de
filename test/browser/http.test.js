// Pages in a real browser use an edge's plain HTTP, with logins that the browser adds by itself.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { after, before, test } from 'node:test';
import { buildEdge, launch } from './start.js';

const manual = readFileSync(new URL('../../docs/reference/http.md', import.meta.url), 'utf8').match(/```js\n(.*?)```/s)[1];

// The origins differ only in their ports. So they are one site, and the browser withholds no login from either.
const [named, other] = [0, 1].map(() => createServer((_, response) => response.end('<!doctype html><title>Till</title><link rel="icon" href="data:,">')));
const originOf = site => `http://127.0.0.1:${site.address().port}`;
let edge, browser, natsPort, httpPort = -1;
const edgeURL = path => `http://127.0.0.1:${httpPort}${path}`;

// startEdge keeps the HTTP port of the first start.
async function startEdge(origins = `allowed_origins: "${originOf(named)}"`) {
  const ready = await edge.start(`
    jetstream: true
    authorization { user: till, password: secret, timeout: "10m" }
    websocket {
      listen: "127.0.0.1:${httpPort}", no_tls: true, http: true, handshake_timeout: "10m"
      user_cookie: user, pass_cookie: password
      ${origins}
    }`);
  natsPort = new URL(ready.clients).port;
  httpPort = new URL(ready.websocket).port;
}

// request asks the edge by NATS, and returns the JSON of the reply.
async function request(subject, text = '') {
  const socket = connect(natsPort, '127.0.0.1');
  socket.write(`CONNECT {"verbose":false,"user":"till","pass":"secret"}\r\nSUB _INBOX.1 1\r\nPUB ${subject} _INBOX.1 ${text.length}\r\n${text}\r\n`);
  for await (const line of createInterface(socket)) {
    if (!line.startsWith('{')) continue;
    socket.destroy();
    const reply = JSON.parse(line);
    assert.equal(reply.error, undefined);
    return reply;
  }
  throw new Error(`no reply to ${subject}`);
}

const stored = async () => (await request('$JS.API.STREAM.INFO.SALES')).state.messages;

before(async () => {
  await Promise.all([named, other].map(site => once(site.listen(0, '127.0.0.1'), 'listening')));
  edge = buildEdge();
  await startEdge();
  await request('$JS.API.STREAM.CREATE.SALES', '{"name":"SALES","subjects":["pos.>"],"duplicate_window":3600000000000}');
  await request('$JS.API.STREAM.CREATE.KV_PRICES', '{"name":"KV_PRICES","subjects":["$KV.PRICES.>"],"allow_direct":true}');
  await request('$KV.PRICES.tea', '2.00');
  browser = await launch();
});

after(async () => {
  await browser?.close();
  named.close();
  other.close();
  await edge?.remove();
});

// Each of these leaves a login in the browser.
const logins = {
  'a saved password': page => page.goto(edgeURL('/kv/PRICES/tea').replace('//', '//till:secret@')),
  'a cookie': page => page.context().addCookies([
    { name: 'user', value: 'till', url: edgeURL('/') },
    { name: 'password', value: 'secret', url: edgeURL('/') },
  ]),
};

// open returns a page of the site, in a new profile that has the login.
async function open(site, login) {
  const page = await (await browser.newContext()).newPage();
  await logins[login](page);
  await page.goto(originOf(site));
  return page;
}

// sell runs the manual's fetch in the page, and returns the acknowledgement.
function sell(page, id) {
  const code = manual.replace('https://shop.example.com:8080', edgeURL(''));
  assert.notEqual(code, manual);
  return page.evaluate(`(async (id, sale) => { ${code} return response.json(); })("${id}", { item: "tea", id: "${id}" })`);
}

const readPrice = page => page.evaluate(async url => (await fetch(url, { credentials: 'include' })).text(), edgeURL('/kv/PRICES/tea'));

// These run in a page. They avoid the browser's preflight, so the edge gets the request together with the login.
const unasked = {
  'a form': url => {
    const form = Object.assign(document.createElement('form'), { method: 'POST', action: url, enctype: 'text/plain' });
    document.body.append(form);
    form.submit();
  },
  'a no-cors request': url => {
    fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', headers: { 'Nats-Msg-Id': 'other' }, body: '{}' }).catch(() => {});
  },
  'a no-cors request that hides its origin': url => {
    fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', referrerPolicy: 'no-referrer', body: '{}' }).catch(() => {});
  },
};

// statusOf sends such a request from a new page of the other origin. It returns the edge's answer, which the page cannot see.
async function statusOf(profile, send) {
  const page = await profile.newPage();
  await page.goto(originOf(other));
  const devtools = await profile.newCDPSession(page);
  await devtools.send('Network.enable');
  const answered = new Promise(resolve => devtools.on('Network.responseReceivedExtraInfo', response => resolve(response.statusCode)));
  await page.evaluate(send, edgeURL('/pub/pos.sale'));
  return answered;
}

async function assertRefused(login) {
  const before = await stored();
  const page = await open(other, login);
  await assert.rejects(sell(page, 'other'), /Failed to fetch/);
  await assert.rejects(readPrice(page), /Failed to fetch/);
  for (const [name, send] of Object.entries(unasked)) {
    assert.equal(await statusOf(page.context(), send), 403, name);
  }
  assert.equal(await stored(), before);
  return page;
}

for (const login of Object.keys(logins)) {
  test(`a named page with ${login} reads a price, and sells through a kill`, async () => {
    const page = await open(named, login), before = await stored();
    assert.equal(await readPrice(page), '2.00');

    // The edge dies when it has acknowledged one sale, while the others are on their way.
    const ids = Array.from({ length: 50 }, (_, n) => `${login} ${n}`);
    const attempts = ids.map(id => sell(page, id));
    await Promise.any(attempts);
    await edge.kill();
    const first = await Promise.allSettled(attempts);
    await assert.rejects(sell(page, ids.at(-1)), /Failed to fetch/);
    await startEdge();

    for (const [n, id] of ids.entries()) {
      const ack = await sell(page, id);
      if (first[n].value) assert.deepEqual(ack, { ...first[n].value, duplicate: true });
      const { message } = await request('$JS.API.STREAM.MSG.GET.SALES', JSON.stringify({ seq: ack.seq }));
      assert.deepEqual(JSON.parse(atob(message.data)), { item: 'tea', id });
    }
    assert.equal(await stored(), before + ids.length);
  });

  test(`a page of another origin stores nothing with ${login}`, async () => {
    const page = await assertRefused(login);
    await page.goto(originOf(named));
    assert.equal((await sell(page, `the browser has ${login}`)).stream, 'SALES');
  });
}

test('without allowed_origins, no page of another origin stores anything', async () => {
  await edge.kill();
  await startEdge('');
  for (const login of Object.keys(logins)) await assertRefused(login);
});
