/**
 * `make pictures`: takes the screenshot and records the terminal session of README.md, on three real hosts.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { startBrowser, startDashboard } from './support/dashboard.js';
import { LONG_WAIT_MS } from './support/exec.js';
import { closeAll } from './support/forming.js';
import type { LabHost } from './support/lab.js';
import { startSampleCluster } from './support/sample-cluster.js';
import { drawSession, type Exchange } from './support/terminal-picture.js';

const FOLDER = 'docs/pictures';
const WIDTH = 1040;

const COMMANDS = [
  'docker exec shop-db ls /orders',
  'docker openebs snapshot create orders noon --yes',
  'docker exec shop-db rm /orders/2026.csv    # a mistake',
  'docker openebs snapshot rollback orders --at noon --restart --yes 2>/dev/null',
  'docker exec shop-db ls /orders',
  'docker openebs volume ls',
];

async function shootDashboard(host: LabHost): Promise<void> {
  const { link } = await startDashboard(host);
  await using browser = await startBrowser(host);
  const page = await browser.newPage({ viewport: { width: WIDTH, height: 800 }, deviceScaleFactor: 1.5 });
  page.setDefaultTimeout(LONG_WAIT_MS);
  await page.goto(link);
  await page.getByRole('heading', { name: 'All is well' }).waitFor();
  await page.getByRole('link', { name: 'shop' }).first().click();
  await page.getByText('in preparation').waitFor({ state: 'detached' });
  await page.getByText('Before update').click();
  await page.locator('summary', { hasText: 'Backup' }).first().waitFor();
  const { y, height } = (await page.getByRole('region', { name: 'Timeline' }).boundingBox())!;
  const clip = { x: 0, y: 0, width: WIDTH, height: y + height + 20 };
  await page.screenshot({ path: `${FOLDER}/dashboard.png`, fullPage: true, clip });
}

async function recordSession(host: LabHost): Promise<void> {
  await host.ok('exec', 'shop-db', 'touch', '/orders/2026.csv');
  const session: Exchange[] = [];
  for (const command of COMMANDS)
    session.push({
      command,
      output: await host.shellOk(`exec 2>&1; ${command}`, { timeoutMs: LONG_WAIT_MS }),
    });
  writeFileSync(`${FOLDER}/session.svg`, drawSession(`${host.name}#`, session));
}

const hosts: LabHost[] = [];
try {
  console.log('starting three hosts, which takes some minutes');
  const [web1] = await startSampleCluster(hosts);
  mkdirSync(FOLDER, { recursive: true });
  await shootDashboard(web1);
  await recordSession(web1);
  console.log(`the pictures are in ${FOLDER}`);
} finally {
  await closeAll(hosts);
}
process.exit();
