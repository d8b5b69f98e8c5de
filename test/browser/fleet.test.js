// The page of real programs: a cluster with a sink and a login, a site below it, and a shop.
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { launch } from './start.js';

const dir = mkdtempSync(join(tmpdir(), 'petiole-fleet-')), running = new Map();

async function stop(name, signal) {
  if (running.get(name).kill(signal)) await once(running.get(name), 'exit');
}

after(async () => {
  for (const name of running.keys()) await stop(name, 'SIGKILL');
  rmSync(dir, { recursive: true });
});

// start runs a program, and returns the first line of its log for each of the messages.
function start(program, name, settings, ...messages) {
  writeFileSync(join(dir, name + '.conf'), `server_name: ${name}, listen: "127.0.0.1:-1", log_format: json, jetstream { store_dir: ${name} }\n${settings}`);
  const child = spawn(join(dir, program), ['-c', name + '.conf'], { cwd: dir, stdio: ['ignore', 'ignore', 'pipe'] }), log = [];
  running.set(name, child);
  return new Promise((resolve, reject) => {
    createInterface(child.stderr).on('line', line => {
      log.push(line);
      const found = ['is ready', ...messages].map(message => log.find(line => line.includes(message) && line.includes('listen')));
      if (found.every(Boolean)) resolve(found.map(line => JSON.parse(line)));
    });
    child.once('close', code => reject(new Error(`${name} has ended with ${code}: ${log.join('\n')}`)));
  });
}

// command repeats a command while the cluster is still forming.
async function command(program, name, ...args) {
  for (let left = 300; ; left--) {
    try {
      return (await promisify(execFile)(join(dir, program), [...args, '-c', name + '.conf'], { cwd: dir })).stdout;
    } catch (error) {
      if (!left) throw error;
      await pause(500);
    }
  }
}

async function admit(hub, program, name, exported) {
  writeFileSync(join(dir, 'token'), await command('hub', hub, 'invite', name, '--export', exported));
  await command(program, name, 'join', '--token-file', 'token');
}

async function openShop(hub, name) {
  const [ready] = await start('edge', name, 'websocket { listen: "127.0.0.1:-1", no_tls: true, http: true }');
  await admit(hub, 'edge', name, 'pos.>=SALES');
  const sell = id => fetch(`http://${ready.websocket_listen}/pub/pos.sale`, { method: 'POST', headers: { 'Nats-Msg-Id': id }, body: '{}' });
  for (let left = 300; !(await sell('1')).ok; left--) {  // the export begins after the join
    assert.ok(left, `${name} takes no sale`);
    await pause(500);
  }
  assert.ok((await sell('2')).ok);
}

test('the page follows a real fleet', async t => {
  execFileSync('go', ['build', '-o', dir, '../../cmd/edge', '../../cmd/hub'], { cwd: import.meta.dirname, stdio: 'inherit' });
  mkdirSync(join(dir, 'sales'));
  const node = routes => `
    http: "127.0.0.1:-1", http_login: always
    edges { listen: "127.0.0.1:-1", viewers: [{ user: ada, password: "correct horse" }] }
    sinks: [{ stream: SALES, name: archive, directory: "${join(dir, 'sales')}", every: "1s" }]
    cluster { listen: "127.0.0.1:-1", authorization { user: node, password: page }, nodes: [a, b, c], routes: [${routes}] }`;
  const [a, cluster] = await start('hub', 'a', node(''), 'part of a cluster');
  for (const name of ['b', 'c']) await start('hub', name, node(`"${cluster.listen}"`));
  await start('hub', 'north', 'edges { listen: "127.0.0.1:-1" }');
  await openShop('a', 'leeds');
  await openShop('north', 'york');
  await admit('a', 'hub', 'north', 'SALES');

  const browser = await launch(), page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  t.after(() => browser.close());
  page.setDefaultTimeout(180_000);
  const shows = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
  await page.goto(`http://${a.http_listen}/`);
  await page.getByLabel('User').fill('ada');
  await page.getByLabel('Password').fill('correct horse');
  await page.keyboard.press('Enter');
  await shows('#sink-rows tr .written', /^4$/);
  await shows('#rows tr:has-text("leeds") .delivered', /^2$/);
  await shows('#rows tr', 'Site with 1 edge');
  await shows('h1', 'All 2 edges are in step');

  await page.getByRole('link', { name: 'leeds' }).click();
  const killed = Date.now();
  await stop('leeds', 'SIGKILL');
  await shows('h1', 'leeds is silent');
  assert.match(await page.innerText('#details'), /Silent for/);
  const { edges: [leeds] } = await page.evaluate(async () => (await fetch('fleet.json')).json());
  assert.ok(Date.parse(leeds.since) < (killed + Date.parse(leeds.seen)) / 2, `it is silent only since ${leeds.since}`);

  await stop('a', 'SIGKILL');
  await shows('h1', 'No answer from the hub');
});
