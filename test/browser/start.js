// Starts what the tests need: the page with invented fleets, an edge, and a browser.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { accessSync, constants, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { tmpdir } from 'node:os';
import { createInterface } from 'node:readline';
import { chromium } from 'playwright-core';

// find returns the browser: $CHROMIUM, or one that is on the path.
function find() {
  for (const name of ['chromium', 'chromium-browser', 'google-chrome']) {
    for (const dir of process.env.PATH.split(delimiter)) {
      try {
        accessSync(join(dir, name), constants.X_OK);
        return join(dir, name);
      } catch { /* elsewhere */ }
    }
  }
  throw new Error('there is no Chromium: install the package chromium, or name one with $CHROMIUM');
}

export const launch = () => chromium.launch({ executablePath: process.env.CHROMIUM || find(), chromiumSandbox: process.getuid?.() !== 0 });

// start returns the address of the fleets, the browser, and how to end both.
export async function start() {
  const dir = mkdtempSync(join(tmpdir(), 'petiole-page-')), program = join(dir, 'serve');
  execFileSync('go', ['build', '-o', program, './serve'], { cwd: import.meta.dirname, stdio: 'inherit' });
  const server = spawn(program, { stdio: ['ignore', 'pipe', 'inherit'] });
  const [url] = await new Promise((resolve, reject) => {
    createInterface(server.stdout).once('line', line => resolve([line]));
    server.once('exit', code => reject(new Error(`the server has ended with ${code}`)));
  });
  const browser = await launch();
  return {
    url, browser,
    async stop() {
      await browser.close();
      server.kill();
      rmSync(dir, { recursive: true });
    },
  };
}

// buildEdge returns an edge that keeps its store from one start to the next.
export function buildEdge() {
  const dir = mkdtempSync(join(tmpdir(), 'petiole-edge-')), program = join(dir, 'edge'), conf = join(dir, 'edge.conf');
  execFileSync('go', ['build', '-o', program, '../../cmd/edge'], { cwd: import.meta.dirname, stdio: 'inherit' });
  let edge;
  return {
    // start returns the fields of the log line that has the edge's addresses.
    start(settings) {
      writeFileSync(conf, `listen: "127.0.0.1:-1", store_dir: "${join(dir, 'store')}", log_format: json\n${settings}`);
      edge = spawn(program, ['-c', conf], { stdio: ['ignore', 'ignore', 'pipe'] });
      return new Promise((resolve, reject) => {
        let log = '';
        createInterface(edge.stderr).on('line', line => line.includes('edge is ready') ? resolve(JSON.parse(line)) : log += line);
        edge.once('close', code => reject(new Error(`the edge has ended with ${code}: ${log}`)));
      });
    },
    async kill() {
      if (edge?.kill('SIGKILL')) await once(edge, 'exit');
    },
    async remove() {
      await this.kill();
      rmSync(dir, { recursive: true });
    },
  };
}
