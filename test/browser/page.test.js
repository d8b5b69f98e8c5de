// The page as people use it, in a real browser.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { after, before, test } from 'node:test';
import { start } from './start.js';

let url, browser, stop;
before(async () => { ({ url, browser, stop } = await start()); });
after(() => stop());

// visit opens a page and fails the test if the browser has anything to complain about.
async function visit(t, path, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  context.setDefaultTimeout(180_000); // even a busy machine needs far less
  const page = await context.newPage(), complaints = [];
  page.on('console', message => { if (/error|warning/.test(message.type()) && !/status of 40[13]|ERR_INTERNET_DISCONNECTED/.test(message.text())) complaints.push(message.text()); });
  page.on('pageerror', error => complaints.push(error.stack));
  page.on('dialog', dialog => complaints.push('dialog: ' + dialog.message()));
  t.after(async () => {
    await context.close();
    assert.deepEqual(complaints, []);
  });
  await page.goto(url + path);
  await page.waitForFunction(() => document.getElementById('headline').textContent);
  if (path.includes('view=days')) await page.locator('.shop').first().waitFor();
  return page;
}
const text = (page, selector) => page.locator(selector).first().innerText();
const names = async page => {
  await page.locator('#rows:not([aria-busy])').waitFor();
  return page.locator('#rows th a').allInnerTexts();
};
const until = (page, selector, wanted) => page.waitForFunction(
  ([selector, wanted]) => document.querySelector(selector)?.textContent.includes(wanted), [selector, wanted]);

test('the verdict comes first, then the worst edge', async t => {
  const page = await visit(t, 'usual/');
  assert.equal(await text(page, 'h1'), 'Messages were lost');
  assert.equal(await text(page, '#place'), 'At Filiale Köln Hauptbahnhof');
  assert.equal(await text(page, '#rest'), 'Edges: 3 silent, 12 behind, 1 to check, 384 in step.');
  assert.equal(await text(page, '#summary'), '8 need you, worst first.');
  const { edges } = await (await fetch(url + 'usual/fleet.json')).json();
  const shown = await names(page);
  assert.equal(shown.length, 400);
  assert.deepEqual(shown.slice(0, 16), edges.slice(0, 16).map(edge => edge.name));
  assert.ok(shown.includes('Kiosk <script>alert("Bonjour")</script>'));
  // Only edges that need attention have the accent colour.
  const colours = await page.locator('#rows tr').evaluateAll(rows => rows.map(row => [row.matches('.act'), getComputedStyle(row.cells[1]).color]));
  const accent = colours[0][1];
  for (const [act, colour] of colours) assert.equal(colour === accent, act);
});

test('losses come before silent edges, whose advice is shown once', async t => {
  const page = await visit(t, 'losses/');
  assert.equal(await text(page, 'h1'), 'Messages were lost');
  assert.match(await text(page, '#place'), / and 9 more$/);
  const shown = await page.locator('#rows .advice:visible').allInnerTexts();
  assert.equal(shown.length, 11);
  assert.ok(shown.slice(0, 10).every(advice => advice.includes('dropped')));
  assert.equal(await page.locator('#rows .advice:visible').last().getAttribute('data-more'), ' The same goes for the next 29 edges.');
});

test('both pages show every kind of condition', async t => {
  const { edges: [{ conditions }] } = await (await fetch(url + 'kinds/fleet.json')).json();
  assert.ok(conditions.length > 50);
  for (const [path, headline] of [['kinds/#edge=Shop+Bath', conditions[0].title], ['edge-kinds/', conditions[0].title]]) {
    const page = await visit(t, path), all = await text(page, 'body');
    assert.equal(await text(page, 'h1'), headline);
    for (const { code, title } of conditions) assert.ok(all.includes(`${code}: ${title.replaceAll('`', '')}`), `${path} lacks ${code}`);
  }
});

test('each trouble is told in plain words, to its end', async t => {
  for (const [path, headline, ...wanted] of [
    ['restored/', 'Messages were lost', 'Edges: 1 silent, 1 behind, 1 to check, 2 in step.', 'All 5', 'Revoked 1', 'invite it with hub invite', 'not joined yet: 2'],
    ['restored/#edge=Shop+Leeds', 'Messages were lost', '800 lost: missing since the hub was restored', '21,500 of 22,300', '37 refused', 'An unknown number lost'],
    ['nodes/', '2 of 3 nodes need you', 'zurich-3: it is not connected', 'zurich-2: its streams have reached max_file'],
    ['sinks/', 'Sink SALES cannot write', '1,450 messages are not written yet.', 'Edges: 1 silent, 6 in step.', 'Site with 12 edges: 1 behind, 11 in step'],
    ['sinks/#edge=Shop+Hull', 'Sink SALES cannot write', 'to SALES\nnothing waiting ', 'min ago. More messages may be waiting'],
    ['sinks/#edge=Plant+Derby', 'Sink SALES cannot write', 'gw-7\nBehind', 'Waiting at its edges\n90'],
    ['site/', 'No line to head office for 5 h', '6 of 6 edges are in step.'],
    ['site/#view=link', 'No line to head office for 5 h', '2,310 messages waiting here.', 'Link held by\nzurich-2'],
    ['site-alone/', 'The link is in step', 'Everything is at head office'],
    ['sinks/#view=hub', 'Sink SALES cannot write', '3 min\n1,450', 'archive\nIn step', 'directory /srv/sales'],
    ['rollout/', 'The upgrade of the edges cannot continue', 'Upgrade to 1.5.0 for *: stopped; 0 done, 7 waiting, 1 failed', 'failed: it crashed: <b>index</b>', 'Version 1.4.2 on'],
    ['edge-blocked/', '2 messages cannot leave', 'blocked'],
    ['edge-sources/', 'A machine has sent nothing usable for longer than the setting expect_each allows', 'Check plant.<m07>', 'quiet', 'Nothing usable yet', 'And 38 more'],
    ['edge-lost/', 'Messages were lost', 'the restored hub lacks 800 messages'],
    ['edge-refused/', 'Not linked to the hub for 5 h', 'use it here with edge join.'],
  ]) {
    const page = await visit(t, path), all = await text(page, 'body');
    assert.equal(await text(page, 'h1'), headline);
    for (const words of wanted) assert.ok(all.includes(words), `${path} lacks "${words}":\n${all}`);
    assert.doesNotMatch(all, /Infinity|NaN|undefined|`|\((auth|storage)\)|on the way/);
    assert.deepEqual(await page.locator('td.advice').evaluateAll(cells => cells.filter(c => c.scrollWidth > c.clientWidth).map(c => c.textContent)), []);
    if (path === 'restored/') assert.equal((await names(page)).length, 5);
    await page.context().close();
  }
});

// rewrite reloads the page, and lets edit change each report before the page gets it.
async function rewrite(page, edit) {
  const report = await (await fetch(new URL('fleet.json', page.url()))).json();
  edit(report);
  await page.route('**/fleet.json*', route => route.fulfill({ json: report }));
  await page.reload();
  await page.locator('#headline:not(:empty)').waitFor();
}

test('a sink has a row, with its error behind it', async t => {
  const page = await visit(t, 'sinks/');
  assert.doesNotMatch(await text(page, 'body'), /connection refused/);
  assert.match(await text(page, '#sinks'), /Check that PostgreSQL runs/);
  await page.getByRole('link', { name: 'Show the error' }).click();
  await until(page, '#details samp', 'database=<shop>`: connection refused');
  await page.keyboard.press('Escape');
  await page.locator('#panel').waitFor({ state: 'hidden' });
  await rewrite(page, ({ hub: { sinks }, conditions }) => {
    sinks[1] = { ...sinks[0], name: 'copy' };
    conditions.push({ ...conditions[0], object: { type: 'sink', name: 'copy' }, text: conditions[0].text + '; 9 have left the stream' });
  });
  assert.deepEqual([await text(page, 'h1'), await text(page, '#summary')], ['2 sinks cannot write', '1,450 messages are not written yet.']);
  assert.match(await text(page, '#sinks'), /9 have left the stream/);
  await rewrite(page, ({ conditions }) => { conditions[0] = { code: 'certificate_expiring', severity: 'warning', title: 'Soon', text: 'Renew it.' }; });
  assert.equal(await text(page, 'h1'), 'Shop Hull is silent');
  assert.match(await text(page, '#ill'), /^Also:\ncertificate_expiring: Renew it\.$/);
});

test('orders have a line for each stream, and an unknown count is no zero', async t => {
  const page = await visit(t, 'usual/');
  assert.equal(await page.locator('#orders').isVisible(), false);
  await rewrite(page, report => { report.orders = [{ stream: 'ORDERS', known: true, open: 1200, undelivered: 3 }]; });
  assert.match(await text(page, '#orders'), /^Orders: 1,200 open, 3 undelivered\. hub orders lists them\.$/);
  await rewrite(page, report => { report.orders = [{ stream: '<b>A', known: true, open: 0, undelivered: 0 }, { stream: 'B', known: false }]; });
  assert.deepEqual(await page.locator('#orders li').allInnerTexts(), ['Orders of <b>A: 0 open, 0 undelivered.', 'Orders of B: unknown']);
});

test('an edge counts its waiting and overdue orders', async t => {
  const page = await visit(t, 'alone/');
  await rewrite(page, report => { report.dispatch = [{ stream: 'ORDERS', waiting: 2, overdue: 1 }]; });
  assert.equal(await text(page, '#orders'), 'Orders: 2 waiting, 1 overdue. edge status says for whom.');
});

test('a server without a name or a hub says so briefly', async t => {
  const page = await visit(t, 'alone/');
  await rewrite(page, ({ hub }) => { hub.name = 'N'.repeat(56); });
  assert.equal(await text(page, 'h1'), 'The server is well');
  await rewrite(page, ({ hub }) => { hub.standalone = 'edge'; });
  assert.equal(await text(page, 'h1'), 'Not joined yet');
});

test('advice is given once', async t => {
  for (const [path, part, advice] of [['edge/', 'body', '#summary'], ['restored/#edge=Shop+Leeds', '#details', '.remedy']]) {
    const page = await visit(t, path);
    assert.equal((await text(page, part)).split(await text(page, advice)).length, 2);
  }
});

test('a good day has no empty column', async t => {
  const page = await visit(t, 'small/');
  assert.deepEqual(await page.locator('#edges thead th:visible:not(.unseen)').allInnerTexts(), ['Edge', 'State', 'Delivered', 'Last message', 'Version', 'Address']);
  assert.match(await text(page, '#rows tr'), /In step\n[\d,]+\n\d+ min ago\n1\.4\.2\n10\./);
});

test('groups and regions filter the list', async t => {
  const page = await visit(t, 'sinks/');
  await page.selectOption('#group', 'Shop *');
  await page.reload();
  await until(page, '#filters', 'All 6');
  assert.deepEqual((await names(page)).map(name => name.split(' ')[0]), Array(6).fill('Shop'));
  await page.selectOption('#region', 'west');
  await until(page, '#far', 'are missing, because it is not connected');
  assert.equal(await page.locator('#rows tr').count(), 0);
  await page.selectOption('#region', 'south');
  await page.getByRole('link', { name: 'Negozio Roma' }).click();
  await until(page, '#details', 'Regionsouth');
  assert.deepEqual(await names(page), ['Negozio Roma', 'Negozio Bari']);
  await page.selectOption('#region', '');
  assert.equal((await names(page)).length, 7);
});

test('a public page lists buckets and readers only after a login', async t => {
  const page = await visit(t, 'staff/#view=hub');
  assert.doesNotMatch(await text(page, '#hub'), /PRICES|billing/);
  await page.getByRole('link', { name: 'Log in to see all' }).click();
  await page.getByLabel('User').fill('ada');
  await page.getByLabel('Password').fill('correct horse');
  await page.keyboard.press('Enter');
  await until(page, '#hub', 'the sink SALES, the consumer billing');
  assert.match(await text(page, '#hub'), /Buckets.*PRICES\s+18,204.*8 edges/s);
  await page.getByRole('button', { name: 'Log out ada' }).click();
  await until(page, '#hub', 'This page is public');
  assert.doesNotMatch(await text(page, '#hub'), /PRICES|billing/);
});

test('a click copies a command, also without the clipboard of HTTPS', async t => {
  const page = await visit(t, 'sinks/');
  const pasted = async () => {
    await page.fill('#search', '');
    await page.keyboard.press('ControlOrMeta+V');
    return page.inputValue('#search');
  };
  await page.click('#sinks .copy');
  await until(page, '#copied', 'Copied: hub reload');
  assert.ok(await page.isHidden('#panel'));
  assert.equal(await pasted(), 'hub reload');
  await page.evaluate(() => { delete Navigator.prototype.clipboard; location.hash = "edge=Shop King's Lynn"; });
  await page.press('#details .copy', 'Enter');
  await until(page, '#copied', 'Copied: hub edges logs');
  assert.equal(await pasted(), String.raw`hub edges logs 'Shop King'\''s Lynn' --kept`);
});

test("an edge's name or error cannot plant a command", async t => {
  const page = await visit(t, 'sinks/'), quoted = list => list.map(command => '`' + command + '`').join(' ');
  const unsafe = ['echo x', 'hub status; echo x', 'hub status\n', 'hub why $(id)', 'hub status >x', "hub why 'a", "hub why 'a\u202eb'", 'hub why *', "hub edges '--hub' x"];
  const planted = ['hub fleet undo', "petiole-hub edges revoke '*'", 'edge join TOKEN'], own = ['hub status', "petiole-hub edges accept '*' --import KV_P"];
  await rewrite(page, ({ edges: [edge] }) => {
    edge.name = '$(id) `hub leave';
    edge.exports[0].error = quoted([...planted, 'hub status']);
    edge.advice = quoted([...unsafe, ...planted, 'hub leave', ...own, 'hub edges logs NAME --kept']);
  });
  assert.deepEqual(await page.locator('#rows .copy').allTextContents(), [...own, 'hub edges logs NAME --kept']);
});

test("a client's name cannot plant a command", async t => {
  const page = await visit(t, 'sinks/');
  await rewrite(page, ({ conditions }) => {
    conditions.push({ code: 'delivery_paused', severity: 'warning', title: 'Paused', text: 'client "a\\" `hub fleet undo`" is slow: run `hub ack`' });
    conditions.push({ code: 'mqtt_stalled', severity: 'warning', title: 'Stalled', text: 'MQTT client `hub leave` is refused', object: { type: 'client' } });
  });
  assert.deepEqual(await page.locator('#ill .copy').allTextContents(), ['hub ack']);
});

test('the address says what is shown', async t => {
  const page = await visit(t, 'usual/');
  await page.getByRole('searchbox').fill('werk halle');
  await page.getByRole('button', { name: 'Edge', exact: true }).click();
  const found = await names(page);
  assert.ok(found.length > 20 && found.every(name => /^Werk .* Halle/.test(name)));
  await page.getByRole('link', { name: 'Silent 3' }).click();
  await page.getByRole('link', { name: 'Werk Görlitz / Halle 2' }).click();
  await until(page, '#details', 'its neighbours are in touch');
  await page.reload();
  await until(page, '#details', 'its neighbours are in touch');
  assert.deepEqual(await names(page), ['Werk Görlitz / Halle 2']);
  assert.equal(await page.getByRole('searchbox').inputValue(), 'werk halle');
  await page.goBack();
  await page.locator('#panel').waitFor({ state: 'hidden' });
});

test('the keyboard suffices', async t => {
  const page = await visit(t, 'usual/');
  await page.keyboard.press('/');
  await page.keyboard.type('chemnitz');
  await page.getByRole('row', { name: 'Werk Chemnitz / Halle 1' }).getByRole('link').focus();
  await page.keyboard.press('ArrowDown');
  await page.keyboard.press('Enter');
  await until(page, '#chosen', 'Werk Chemnitz / Halle 3');
  await page.keyboard.press('Escape');
  await page.locator('#panel').waitFor({ state: 'hidden' });
  assert.equal(await page.evaluate(() => document.activeElement.textContent), 'Werk Chemnitz / Halle 3');
});

test('who has to log in sees nothing before', async t => {
  const page = await visit(t, 'login/#state=silent');
  assert.equal(await text(page, 'h1'), 'Log in');
  assert.equal(await page.locator('#rows tr').count(), 0);
  await page.getByLabel('User').fill('ada');
  await page.getByLabel('Password').fill('wrong');
  await page.keyboard.press('Enter');
  await until(page, '#refused', 'not right');
  await page.getByLabel('Password').fill('correct horse');
  await page.keyboard.press('Enter');
  await until(page, '#rest', '3 silent');
  assert.equal(await page.locator('#rows tr').count(), 3);
  await page.getByRole('button', { name: 'Log out ada' }).click();
  await until(page, 'h1', 'Log in');
  assert.equal(await page.locator('#rows tr').count(), 0);
  const seed = 'SU' + 'A'.repeat(56);  // the key of 32 zeros
  await page.getByLabel('credentials file').setInputFiles({ name: 'ada.nk', mimeType: 'text/plain', buffer: Buffer.from(seed) });
  await page.getByRole('button', { name: 'Log in' }).click();
  await until(page, '#rest', '3 silent');
});

test('only admins and viewers read kept warnings, and as text', async t => {
  const page = await visit(t, 'staff/', { viewport: { width: 360, height: 780 } });
  const name = await text(page, '#versions a');
  await page.locator('#versions a').first().click();
  await until(page, '#details', '1.5.0 failed: it crashed');
  assert.doesNotMatch(await text(page, '#details'), /login refused/);
  await page.getByRole('link', { name: 'Log in as an admin or viewer' }).click();
  await page.getByLabel('User').fill('ada');
  await page.getByLabel('Password').fill('correct horse');
  await page.keyboard.press('Enter');
  await until(page, '#details', `panic at ${name}\n`);
  const all = await text(page, '#details');
  for (const words of ['<img src=x onerror=alert(1)> `run this` \ufffdevil', '41 more like it', '3 lines missing']) assert.ok(all.includes(words), all);
  assert.equal(await page.locator('samp *, #details b').count(), 0);
  assert.ok(await page.locator('#panel').evaluate(panel => panel.scrollWidth <= panel.clientWidth), 'the panel is too wide');
  await page.context().clearCookies();
  await until(page, '#details', 'Log in as an admin or viewer');
  assert.equal(await page.locator('samp').count(), 0);
});

test('a page without its server says so', async t => {
  const page = await visit(t, 'usual/');
  await page.context().setOffline(true);
  await until(page, '#lost', 'No answer from the hub since 14:3');
  await page.getByRole('link', { name: 'Hub', exact: true }).click();
  assert.deepEqual([await text(page, 'h1'), await page.title()], ['No answer from the hub', 'No answer from the hub · Petiole']);
  assert.match(await text(page, '#clock'), /^As it was at 14:3/);
  await page.context().setOffline(false);
  await page.locator('#lost').waitFor({ state: 'hidden' });
  await until(page, '#clock', 'Live');
  assert.doesNotMatch(await page.title(), /No answer/);
});

test('a server that starts says so', async t => {
  const context = await browser.newContext(), page = await context.newPage();
  t.after(() => context.close());
  await page.route('**/fleet.json*', route => route.fulfill({ status: 503, json: { error: 'hub is starting: it is recovering its store' } }));
  await page.goto(url + 'usual/');
  await until(page, '#lost', 'The hub is starting: it is recovering its store. Trying again.');
  await page.unroute('**/fleet.json*');
  await until(page, '#rest', '3 silent');
});

test('the calendar shows the exceptions first, and explains a day', async t => {
  const page = await visit(t, 'small/#view=days', { timezoneId: 'UTC' });
  assert.equal(await text(page, 'h1'), '1 edge with a gap, 1 waiting');
  assert.deepEqual(await page.locator('.block h2').allInnerTexts(), ['table sales', 'directory /srv/sales']);
  const worst = await page.locator('.block:first-child [tabindex="0"]').evaluateAll(all => all.map(b => [b.dataset.day, b.querySelector('use').href.baseVal]));
  assert.deepEqual(worst.map(([state]) => state), ['gap', 'waiting', 'unknown', 'closed', 'shut', 'assumed', 'complete']);
  assert.equal(new Set(worst.map(([, symbol]) => symbol)).size, 7);
  await page.locator('[data-day=closed]').first().click();
  assert.match(await text(page, '.periods'), /10:00 until .* 11:00.*up to 12.*Closed by admin .*“<b>training<\/b> `sales`”/s);
  for (const key of ['ArrowUp', 'ArrowUp', 'ArrowUp', 'ArrowRight', 'Enter']) await page.keyboard.press(key);
  assert.match(await text(page, '.periods'), /7 March.*replaced without a final report.*Missing: unknown/s);
  await page.reload();
  await until(page, '.periods', 'replaced without a final report');
  assert.match(await text(page, '#place'), /^Yesterday: 1 edge waiting$/);
  await page.click('#earlier');
  await until(page, '#rest', '8 Jan 2026 to 7 Feb 2026');
  await until(page, '.block', '1 unknown, 6 complete');
  await page.route('**/periods.json*', route => route.fulfill({ json: { silent: { south: 'it is not connected' } } }));
  await page.click('#later');
  await until(page, '#rest', 'cluster south is missing');
  assert.equal(await text(page, 'h1'), 'The calendar may be out of date');
});

test("the calendar has the viewer's days", async t => {
  for (const [timezoneId, days] of [['America/New_York', ['7']], ['Asia/Kolkata', ['7', '8']], ['Asia/Tokyo', ['8']]]) {
    const page = await visit(t, 'small/#view=days&to=nonsense', { timezoneId });
    assert.deepEqual(await page.locator('.block:first-child [data-day=gap]').evaluateAll(all => all.map(b => b.title.match(/\d+/)[0])), days);
    assert.match(await text(page, '#summary .copy'), new RegExp(`^hub reconcile --day 2026-03-0${days.at(-1)} --zone A`));
  }
});

test('the calendar of 2,000 shops stays small', async t => {
  const page = await visit(t, 'big/#view=days'), rows = page.locator('.block:first-child .shop th');
  assert.equal(await text(page, '.more'), 'Show more (1,985 left, all complete)');
  await page.locator('.more').first().click();
  assert.equal(await rows.count(), 115);
  const name = await rows.last().innerText();
  await page.fill('#day-search', name);
  assert.ok((await page.locator('.block:last-child .shop th').allInnerTexts()).includes(name));
});

test('everybody can read it', async t => {
  const axe = createRequire(import.meta.url).resolve('axe-core/axe.min.js');
  for (const path of ['usual/#state=behind', 'usual/#edge=Boutique+Nîmes+Gare&q=gare', 'usual/#view=hub', 'edge/', 'login/', 'none/', 'restored/', 'nodes/', 'rollout/', 'small/#view=days', 'sinks/', 'sinks/#sink=SALES', 'site/#view=link']) {
    for (const colorScheme of path === 'usual/#state=behind' ? ['light', 'dark'] : ['light']) {
      const page = await visit(t, path, { colorScheme, bypassCSP: true });
      await page.addScriptTag({ path: axe });
      const { violations } = await page.evaluate(() => globalThis.axe.run());
      assert.deepEqual(violations.map(v => [v.id, v.nodes.slice(0, 3).map(node => node.html)]), [], `${path} ${colorScheme}`);
      await page.context().close();
    }
  }
});

test('a phone shows all of it', async t => {
  for (const path of ['usual/', 'usual/#edge=Boutique+Nîmes+Gare', 'usual/#view=hub', 'edge/', 'alone/', 'none/', 'started/', 'login/', 'restored/', 'nodes/#view=hub', 'edge-refused/', 'small/#view=days', 'sinks/', 'sinks/#sink=SALES', 'site/#view=link']) {
    const page = await visit(t, path, { viewport: { width: 360, height: 780 } });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${path} is too wide`);
    await page.context().close();
  }
});

test('2,000 edges are no burden', async t => {
  const page = await visit(t, 'big/');
  assert.equal((await names(page)).length, 2000);
  // The processor time that the page needs to draw what was asked for. Unlike the elapsed time, it
  // does not grow on a busy machine. The browser reports its metrics at each console.timeStamp.
  const session = await page.context().newCDPSession(page), used = {};
  session.on('Performance.metrics', ({ title, metrics }) => { used[title] = 1000 * metrics.find(m => m.name === 'ThreadTime').value; });
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  await page.evaluate(async () => {
    const search = document.getElementById('search'), drawn = () => new Promise(done => requestAnimationFrame(() => setTimeout(done)));
    const type = word => () => { search.value = word; search.dispatchEvent(new Event('input')); };
    const acts = { narrow: type('s'), widen: type(''), sort: () => document.querySelector('[data-sort=name]').click() };
    for (const [name, act] of Object.entries(acts)) {
      await drawn();
      console.timeStamp('before ' + name);
      act();
      await drawn();
      console.timeStamp('after ' + name);
    }
  });
  await session.send('Performance.disable'); // the response follows all earlier events
  const took = Object.fromEntries(['narrow', 'widen', 'sort'].map(name => [name, Math.round(used['after ' + name] - used['before ' + name])]));
  t.diagnostic(`ms until drawn: ${JSON.stringify(took)}`);
  for (const ms of Object.values(took)) assert.ok(ms < 2000, 'the page does not keep up with who uses it');
});

// change lets edit change the reports from now on, and waits until the page has drawn one.
async function change(page, edit) {
  const report = await (await fetch(new URL('fleet.json', page.url()))).json();
  edit(report);
  await page.route('**/fleet.json*', route => route.fulfill({ json: report }));
  for (let i = 0; i < 2; i++) await page.waitForRequest('**/fleet.json*');  // the second follows the drawing
}

function silence(edge) {
  const text = 'Check its power.', conditions = [{ code: 'link_down', severity: 'warning', title: 'No link', text }];
  Object.assign(edge, { state: 'silent', online: false, act: true, rank: 1, since: edge.seen, advice: text, conditions });
}

test('an update keeps selection and focus, and all parts agree', async t => {
  const page = await visit(t, 'small/'), name = (await names(page)).at(-1);
  await page.getByRole('link', { name, exact: true }).click();
  await page.locator('#details .copy').focus();
  const address = await page.locator('#details dd[data-key=Address]').evaluate(dd => {
    getSelection().selectAllChildren(dd);
    return dd.textContent;
  });
  await change(page, ({ edges }) => silence(edges.find(edge => edge.name === name)));
  assert.match(await text(page, '#details'), /Silent for .*Check its power/s);
  assert.deepEqual([await text(page, 'h1'), (await names(page))[0]], [`${name} is silent`, name]);
  assert.deepEqual(await page.evaluate(() => [getSelection().toString(), document.activeElement.className]), [address, 'copy']);

  await page.keyboard.press('Escape');
  await change(page, ({ edges }) => silence(edges[1]));
  assert.equal(await page.evaluate(() => document.activeElement.textContent), name);
  await page.goBack();
  await until(page, '#panel:not([hidden]) #chosen', name);
});

test('a filter follows the edges', async t => {
  const page = await visit(t, 'small/#state=silent');
  for (const count of [2, 1]) {
    await page.mouse.move(300 + count, 400);
    await change(page, ({ edges }) => edges.slice(-count).forEach(silence));
    assert.equal(await text(page, '#filters [aria-current]'), `Silent ${count}`);
    assert.deepEqual(await page.locator('#rows .state').allInnerTexts(), Array(count).fill('Silent'));
  }
});

test('a revoked edge that needs an operator comes first', async t => {
  const page = await visit(t, 'small/'), name = (await names(page)).at(-1);
  await change(page, ({ edges }) => {
    const edge = edges.find(edge => edge.name === name);
    silence(edge);
    Object.assign(edge, { state: 'revoked', rank: -1 });
  });
  assert.deepEqual([await text(page, '#place'), (await names(page))[0], await text(page, '#rows .advice')], ['At ' + name, name, 'Check its power.']);
});

test('late orders show at the edge, and wherever the hub shows it', async t => {
  const edge = await visit(t, 'edge-well/');
  await change(edge, report => { report.dispatch = [{ stream: 'ORDERS', waiting: 0, overdue: 3 }]; });
  assert.equal(await edge.title(), '3 orders have not reached their machines · Petiole');

  const page = await visit(t, 'small/'), name = (await names(page)).at(-1);
  await page.getByRole('link', { name, exact: true }).click();
  await change(page, report => {
    report.orders = [{ stream: 'ORDERS', known: true, open: 3, undelivered: 3, undelivered_by_edge: { [name]: 3 } }];
    report.hub.bridges = [{ name: 'cloud', url: 'mqtt://cloud', connected: false, waiting: 0, problem: 'down' }];
    report.conditions = [
      { code: 'order_undelivered', severity: 'warning', title: 'An order', text: 'order 1 is overdue', object: { type: 'orders', name: 'ORDERS' } },
      { code: 'bridge_failing', severity: 'warning', title: 'A bridge', text: 'bridge cloud is down', object: { type: 'bridge', name: 'cloud' } },
    ];
  });
  assert.deepEqual([await text(page, 'h1'), await text(page, '#summary')], [`3 orders for ${name} are not delivered`, 'order 1 is overdue']);
  assert.equal(await text(page, '#ill'), 'Also:\nbridge_failing: bridge cloud is down');
  assert.match(await text(page, '#details'), /To check\s+3 orders have not reached their machines/);
  assert.equal((await names(page))[0], name);
});

test('a search forgives accents, and Enter opens what it means', async t => {
  const page = await visit(t, 'usual/');
  for (const [words, name] of [['koln hauptbahnhof', 'Filiale Köln Hauptbahnhof'], ['chemnitz halle 1', 'Werk Chemnitz / Halle 1']]) {
    await page.fill('#search', words);
    assert.equal((await names(page))[0], name);
    await page.press('#search', 'Enter');
    await until(page, '#chosen', name);
  }
});

test('a reload keeps the place, and an old bookmark says that its edge is gone', async t => {
  const page = await visit(t, 'usual/#edge=Atlantis');
  assert.match(await text(page, '#details'), /^Atlantis\s+The hub knows nothing by this name/);
  await names(page);
  await page.evaluate(() => scrollTo(0, 9000));
  await page.reload();
  await page.waitForFunction(() => scrollY === 9000);
});

test('the calendar returns with the hub, and has sales before receipts', async t => {
  const page = await visit(t, 'small/'), report = { blocks: ['ORDERS_RECEIPTS', 'SALES'].map(stream => ({ stream, label: stream, edges: [] })) };
  await page.route('**/periods.json*', route => route.fulfill({ body: '' }));
  await page.getByRole('link', { name: 'Calendar' }).click();
  await until(page, 'h1', 'No calendar');
  await page.route('**/periods.json*', route => route.fulfill({ json: report }));
  await until(page, '#place', 'Yesterday is final');
  assert.deepEqual(await page.locator('.block h2').allInnerTexts(), ['SALES', 'ORDERS_RECEIPTS']);
});

test("a young hub's chart has no peak before its start", async t => {
  const page = await visit(t, 'small/', { timezoneId: 'UTC' });
  await change(page, report => {
    report.time = '2026-03-10T14:31:00Z';
    report.hub.history = [...Array(report.hub.history.length - 2).fill(null), 2, 0];
  });
  assert.match(await text(page, '#total'), /most: 2, 14:30/);
});

// It comes last, as it has time pass for all.
test('figures and rows follow the fleet by themselves', async t => {
  const page = await visit(t, 'usual/'), before = await names(page);
  const waiting = await text(page, '#rows tr:has-text("Zentrallager") .waiting');
  await fetch(url + 'skip?for=10m', { method: 'POST' });
  await page.waitForFunction(before => [...document.querySelectorAll('#rows th a')].some((a, i) => a.textContent !== before[i]), before);
  assert.notEqual(await text(page, '#rows tr:has-text("Zentrallager") .waiting'), waiting);
});
