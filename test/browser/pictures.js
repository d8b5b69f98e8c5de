// Takes pictures of the page, to look at: npm run pictures -- DIR
// README's picture comes from: npm run pictures -- ../../docs/images readme
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { start } from './start.js';

const dir = process.argv[2] || 'pictures', only = process.argv[3] || '';
mkdirSync(dir, { recursive: true });
const { url, browser, stop } = await start();
const wide = { width: 1440, height: 900 }, phone = { width: 360, height: 780 };
const views = [['fleet', 'usual/'], ['open', 'usual/#edge=Boutique Nîmes Gare'], ['hub', 'usual/#view=hub'], ['well', 'well/'], ['none', 'none/'],
  ['started', 'started/'], ['edge', 'edge/'], ['edge-well', 'edge-well/'], ['alone', 'alone/'], ['login', 'login/'],
  ['restored', 'restored/'], ['lost', 'restored/#edge=Shop Leeds'], ['unknown', 'restored/#edge=Shop Derby'], ['nodes', 'nodes/'], ['nodes-hub', 'nodes/#view=hub'],
  ['small', 'small/'], ['big', 'big/'], ['sinks', 'sinks/'], ['sink', 'sinks/#sink=SALES'], ['below', 'sinks/#edge=Plant Derby'], ['site', 'site/#view=link'],
  ['edge-blocked', 'edge-blocked/'], ['edge-lost', 'edge-lost/'], ['edge-refused', 'edge-refused/']];
for (const [size, viewport] of Object.entries({ wide, phone })) {
  for (const colorScheme of ['light', 'dark']) {
    const context = await browser.newContext({ viewport, colorScheme, deviceScaleFactor: size === 'phone' ? 2 : 1 });
    for (const [name, path] of views) {
      const file = `${name}-${size}-${colorScheme}.png`;
      if (!file.includes(only)) continue;
      const page = await context.newPage();
      await page.goto(url + path, { waitUntil: 'networkidle' });
      await page.waitForFunction(() => document.getElementById('headline').textContent);
      await page.screenshot({ path: join(dir, file) });
      await page.close();
    }
    await context.close();
  }
}
if (only === 'readme') {
  const page = await browser.newPage({ viewport: { width: 1280, height: 875 } });
  await page.goto(url + 'usual/', { waitUntil: 'networkidle' });
  await page.screenshot({ path: join(dir, 'fleet.png') });
}
await stop();
