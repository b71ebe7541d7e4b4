/**
 * `make pictures`: takes the screenshot and records the terminal session of README.md, on real hosts.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import { Application, startApplicationHost } from './support/applications.js';
import { startBrowser, startDashboard } from './support/dashboard.js';
import { LONG_WAIT_MS } from './support/exec.js';
import { closeAll } from './support/forming.js';
import type { LabHost } from './support/lab.js';
import { startSampleCluster } from './support/sample-cluster.js';
import { drawSession, type Exchange } from './support/terminal-picture.js';

const FOLDER = 'docs/pictures';
const WIDTH = 1040;

const COLUMNS = 110;

/** Each command, and the lines of its output that the picture shows. */
const SESSION: readonly (readonly [command: string, shown?: RegExp])[] = [
  ['cat data/orders'],
  ['docker openebs project protect', /^(PLACE .*PLAN|.* becomes volume|Protect shop)/],
  ['sed -i s/shop:1/shop:2/ compose.yaml && docker compose up -d    # this update has a bug', /^$/],
  ['cat data/orders'],
  [
    'docker openebs snapshot rollback -p shop',
    /^(back to|services|files|sets aside|Roll shop|rolled project)/,
  ],
  ['cat data/orders'],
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

/** Runs a command at a terminal, where it answers a question with yes. */
async function type(shop: Application, command: string, shown = /./): Promise<string> {
  const answer = 'until grep -qs "y/N\\|Script done" /run/typed; do sleep 0.2; done; echo y';
  const later = 'until grep -qs "Enter: later\\|Script done" /run/typed; do sleep 0.2; done; echo; echo';
  await shop.write({ '/run/command': command });
  const printed = await shop.run(
    `rm -f /run/typed; { ${answer}; ${later}; } | TERM=dumb script -qfc 'sh /run/command' /run/typed`,
  );
  const lines = printed.split(/\r*\n|\r/).filter((line) => line !== '');
  const kept = lines.map((line) => (shown.test(line) ? line.slice(0, COLUMNS) : '...'));
  return kept.filter((line, index) => line !== '...' || kept[index - 1] !== '...').join('\n');
}

async function recordSession(host: LabHost): Promise<void> {
  const id = await host.ok('create', 'lab');
  await host.ok('commit', id, 'shop:1');
  await host.ok('commit', '--change', 'CMD ["sh", "-c", "rm /data/orders; exec sleep 9999"]', id, 'shop:2');
  const shop = new Application(host, 'shop');
  await shop.write({
    'compose.yaml': 'services:\n  web:\n    image: shop:1\n    init: true\n    volumes: [./data:/data]\n',
    'data/orders': '17 tea, 18 cake\n',
  });
  await shop.run('docker compose up -d');
  const session: Exchange[] = [];
  for (const [command, shown] of SESSION) session.push({ command, output: await type(shop, command, shown) });
  writeFileSync(`${FOLDER}/session.svg`, drawSession('/srv/shop#', session));
}

const hosts: LabHost[] = [];
try {
  mkdirSync(FOLDER, { recursive: true });
  const alone = await startApplicationHost('shop');
  await recordSession(alone).finally(() => alone.close());
  console.log('starting three hosts, which takes some minutes');
  const [web1] = await startSampleCluster(hosts);
  await shootDashboard(web1);
  console.log(`the pictures are in ${FOLDER}`);
} finally {
  await closeAll(hosts);
}
process.exit();
