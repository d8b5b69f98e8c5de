// A page in a real browser subscribes at an edge, with NATS and with MQTT over WebSocket.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { buildEdge, launch } from './start.js';

const site = createServer((_, response) => response.setHeader('Set-Cookie', 'login=secret; HttpOnly').end('<!doctype html><title>Panel</title>'));
let edge, browser, url;

before(async () => {
  await once(site.listen(0, '127.0.0.1'), 'listening');
  edge = buildEdge();
  const ready = await edge.start(`
    authorization { token: secret, timeout: "10m" }
    mqtt { listen: "127.0.0.1:-1", js_api_timeout: "10m" }
    websocket {
      listen: "127.0.0.1:-1", no_tls: true, compression: true, handshake_timeout: "10m"
      token_cookie: login, allowed_origins: "http://127.0.0.1:${site.address().port}"
    }`);
  url = ready.websocket;
  browser = await launch();
});

after(async () => {
  await browser?.close();
  site.close();
  await edge?.remove();
});

// exchange runs in the page. It subscribes with both protocols, and then publishes with each.
async function exchange([url, payload]) {
  const open = async protocols => {
    const socket = new WebSocket(url, protocols);
    socket.binaryType = 'arraybuffer';
    let input = '', closed, wake = () => {};
    socket.onmessage = event => { input += String.fromCharCode(...new Uint8Array(event.data)); wake(); };
    socket.onopen = () => wake();
    socket.onclose = event => { closed = new Error(`closed with ${event.code} after ${JSON.stringify(input)}`); wake(); };
    const until = async done => {
      while (!done()) {
        if (closed) throw closed;
        await new Promise(resolve => { wake = resolve; });
      }
    };
    await until(() => socket.readyState === WebSocket.OPEN);
    return {
      socket,
      send: text => socket.send(Uint8Array.from(text, c => c.charCodeAt(0))),
      expect: text => until(() => input.includes(text)),
    };
  };
  // packet builds an MQTT packet of less than 16 KiB.
  const packet = (first, body) => String.fromCharCode(first, ...body.length < 128 ? [body.length] : [128 | body.length % 128, body.length >> 7]) + body;
  const string = text => String.fromCharCode(0, text.length) + text;

  const nats = await open(), mqtt = await open('mqtt');
  nats.socket.send('CONNECT {"verbose":false}\r\nSUB plant.> 1\r\nPING\r\n'); // NATS accepts text frames too
  await nats.expect('PONG\r\n');
  mqtt.send(packet(0x10, string('MQTT') + '\x04\x02\0\0' + string('panel')) + packet(0x82, '\0\x01' + string('plant/#') + '\0'));
  await mqtt.expect('\x20\x02\0\0\x90\x03\0\x01\0');

  nats.send(`PUB plant.oven ${payload.length}\r\n${payload}\r\n`);
  mqtt.send(packet(0x30, string('plant/press') + payload));
  for (const name of ['oven', 'press']) {
    await nats.expect(`MSG plant.${name} 1 ${payload.length}\r\n${payload}\r\n`);
    await mqtt.expect(packet(0x30, string(`plant/${name}`) + payload));
  }
  return [nats.socket.extensions.split(';')[0], mqtt.socket.protocol];
}

async function run(host) {
  const page = await browser.newPage();
  await page.goto(`http://${host}:${site.address().port}/`);
  return page.evaluate(exchange, [url, '{"bar":6.2}'.repeat(100)]);
}

test('a page logs in by its cookie, and hears both protocols', async () => {
  assert.deepEqual(await run('127.0.0.1'), ['permessage-deflate', 'mqtt']);
});

test('a page of another site is refused', async () => {
  await assert.rejects(run('localhost'), /closed with 1006 after ""/);
});
