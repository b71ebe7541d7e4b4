/** The dashboard in a real Chromium, on a real cluster. The tests leave screenshots in build/screenshots. */
import { join } from 'node:path';
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { addRepository, makeDirectoryPlace } from '../../support/backup-servers.js';
import { openebsOk } from '../../support/cli.js';
import { type RunningDashboard, startBrowser, startDashboard } from '../../support/dashboard.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, clusterOf } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { addManyVolumes } from '../../support/many-volumes.js';
import { createVolume, runOn } from '../../support/product.js';
import { startSampleCluster } from '../../support/sample-cluster.js';
import { shows, WAIT_MS } from './reading.js';

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 360, height: 740 };

const hosts: LabHost[] = [];
let web1: LabHost;
let web2: LabHost;
let web3: LabHost;
let lostNode: string;
let browser: Browser | undefined;
let page: Page;
let dashboard: RunningDashboard;
/** Errors of scripts, violations of the page's policy, and requests to other servers. */
const incidents: string[] = [];

beforeAll(async () => {
  [web1, web2, web3] = await startSampleCluster(hosts);
  lostNode = (await clusterOf(web2)).node;
  dashboard = await startDashboard(web1);
  browser = await startBrowser(web1);
  const context = await browser.newContext({ viewport: DESKTOP });
  context.setDefaultTimeout(WAIT_MS);
  page = await context.newPage();
  page.on('pageerror', ({ message }) => incidents.push(message));
  page.on('console', (line) => /Content.Security|Trusted/.test(line.text()) && incidents.push(line.text()));
  page.on(
    'request',
    (request) => request.url().startsWith(dashboard.origin) || incidents.push(request.url()),
  );
  await page.goto(dashboard.link);
}, 1_200_000);

afterEach(() => {
  expect(incidents.splice(0)).toEqual([]);
});

afterAll(async () => {
  await browser?.close();
  await closeAll(hosts);
});

const open = (path: string) => page.goto(`${dashboard.origin}/#/${path}`);
const region = (name: string) => page.getByRole('region', { name, exact: true });
const card = (host: string) => page.getByRole('article', { name: `Host ${host}` });
const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });
const row = (name: string) =>
  region('Applications')
    .getByRole('row')
    .filter({ has: page.getByRole('link', { name, exact: true }) });
const point = (text: RegExp | string) =>
  region('Timeline').locator('details', { has: page.locator('summary', { hasText: text }) });

/** Takes a screenshot for a desktop and one for a phone in dark mode, on which nothing may overflow. */
async function shoot(name: string): Promise<void> {
  await page.screenshot({ path: `build/screenshots/${name}.png`, fullPage: true });
  await page.setViewportSize(PHONE);
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.screenshot({ path: `build/screenshots/phone-${name}.png`, fullPage: true });
  const width = await page.evaluate('document.documentElement.scrollWidth');
  await page.setViewportSize(DESKTOP);
  await page.emulateMedia({ colorScheme: 'light' });
  expect.soft(width, name).toBe(PHONE.width);
}

/** Runs the commands of an entry of the timeline. */
async function goBack(entry: Locator, directory = '/'): Promise<void> {
  const script = (await entry.locator('.command code').textContent())!.replaceAll('sudo ', '');
  // The test has no terminal, so it cannot answer the question of a rollback or a restore.
  const unasked = script.replace(/--files replace|snapshot rollback/, '$& --yes');
  await web1.shellOk(`export DOCKER_CONFIG=/run/docker-config; cd ${directory}; ${unasked}`, {
    timeoutMs: LONG_WAIT_MS,
  });
}

async function confirm(action: string, caption = action): Promise<void> {
  await button(caption).click();
  await button(action, page.getByRole('dialog')).click();
  await shows(page.getByRole('dialog').getByRole('status'), /^(In progress|Done)/);
  await button('Close').click();
}

async function tabTo(text: string): Promise<void> {
  for (let presses = 0; presses < 60; presses += 1) {
    await page.keyboard.press('Tab');
    if ((await page.locator(':focus').allInnerTexts()).includes(text)) return;
  }
  expect.fail(`the Tab key does not reach "${text}"`);
}

test('the first screen shows how each application is protected, and what the loss of each host would cost', async () => {
  await shows(
    page.locator('.verdict'),
    'All is well 2 of 2 applications running · 3 of 3 hosts alive · 1 volume without a backup Nothing protects 1 of 2 applications: blog',
  );
  expect(page.url()).not.toContain(dashboard.secret);
  await shows(card('web2'), /Pool default .*iB of .* no backup uploads Changes of the last .* posts$/);
  await shows(
    row('shop'),
    /shop running web1 updates, \w+ly.* last .* ago daily.* last .* ago .* ago restored in .* web\d 1 copy on web3/,
  );
  await shows(
    row('blog'),
    /blog running web2 none no schedule 1 of 2 volumes, .* ago never none 1 copy on web2/,
  );
  await web3.ok('volume', 'create', 'legacy');
  await shows(card('web3'), '1 local volume, which openebs does not back up legacy');
  await shoot('overview');
});

test('it shows which applications run', async () => {
  await web2.ok('stop', 'blog-web');
  await shows(row('blog'), 'blog partly running');
  await web2.ok('stop', 'blog-db');
  await shows(row('blog'), 'blog stopped');
  await web2.ok('start', 'blog-web', 'blog-db');
  await shows(row('blog'), 'blog running');
});

test('a crash loop is no stop, although nothing protects the application', async () => {
  const looping = ['--restart', 'always', '-l', 'com.docker.compose.project=loop', 'lab', 'false'];
  await web3.ok('run', '-d', '--name', 'loop-app', ...looping);
  await shows(region('Problems'), /^loop is down.* loop-app keeps restarting/);
  await shows(row('loop'), 'loop down');
  await web3.ok('rm', '-f', 'loop-app');
  await shows(page.locator('h1'), 'All is well');
});

test('the timeline of an application has each snapshot once, and its commands go back', async () => {
  await row('shop').getByRole('link').click();
  await shows(point('Before update'), 'shop:1.4 → shop:1.5');
  await shows(point(/Backup.*manual/), 'in offsite');
  const names = (await openebsOk(web1, 'snapshot ls --project shop --quiet')).trim().split('\n');
  expect(await point(/^(?!.*Backup)/).count()).toBe(names.length);
  await point('Before update').locator('summary').click();
  await shoot('application');
  await goBack(point('Before update'));
  expect(await web1.ok('inspect', '--format', '{{.Config.Image}}', 'shop-web')).toBe('shop:1.4');
  await shows(region('Timeline'), 'Before rollback');
  await web1.ok('exec', 'shop-db', 'touch', '/orders/newer');
  await goBack(point(/Backup.*manual/), join(web1.dir, 'shop/shop'));
  expect(await web1.ok('exec', 'shop-db', 'ls', '/orders')).toBe('');
});

test('the buttons and the timeline also work for a project on another host', async () => {
  await open('projects/blog/web2');
  await confirm('Snapshot');
  await shows(region('Last operation'), 'project snapshot of blog succeeded');
  await shows(
    region('Timeline'),
    /^Timeline \d+ \w+ ago Snapshot manual \S+ \d+ \w+ ago Backup manual, volume posts/,
  );
  await button('Protect').waitFor();
  await open('projects/shop/web1');
  await confirm('Back up');
  await shows(region('Last operation'), 'backup of shop succeeded');
  await shows(region('Timeline'), /^Timeline \d+ \w+ ago Backup manual/);
});

test('the page Backups has the repositories, the schedules and the history', async () => {
  await page.getByRole('link', { name: 'Backups' }).click();
  await shows(region('Repositories'), 'offsite default sftp');
  await shows(region('Schedules'), /shop project on web1 daily:.* in \d+ \w+ succeeded .* ago in offsite/);
  await shows(region('Schedules'), 'uploads volume no schedule none');
  await shows(region('History'), /ago shop project succeeded manual .* ago posts volume succeeded manual/);
  await shoot('backups');
});

test('a backup in a directory does not count as safe from the loss of its host', async () => {
  await open('');
  await shows(card('web1'), /Changes of the last \d+ \w+ notes/);
  await addRepository(web1, 'usb', await makeDirectoryPlace(web1));
  await openebsOk(web1, 'backup create notes --repo usb --yes');
  await shows(card('web1'), 'the backups may be on this host too notes');
  await openebsOk(web1, 'backup repo rm usb --force --yes');
  await shows(card('web1'), 'which have no backup notes');
});

test('a full volume is a problem of its application, with the button that fixes it', async () => {
  await open('');
  await web2.ok('exec', 'blog-db', 'sh', '-c', 'cat /dev/zero > /posts/large; sync /posts/large');
  await shows(region('Problems'), /^blog is at risk volume posts: full/);
  await shoot('full');
  await button('Resize').click();
  await page.getByRole('textbox', { name: 'SIZE' }).fill('256M');
  await page.keyboard.press('Enter');
  await button('Resize', page.getByRole('dialog')).click();
  await shows(page.getByRole('dialog').getByRole('status'), /^Done/);
  await button('Close').click();
  await open('volumes/posts');
  await shows(region('Last operation'), 'resize of posts succeeded');
  // A lab host cannot grow a mounted ext4.
  await web2.ok('stop', 'blog-db');
  await web2.ok('start', 'blog-db');
  await open('');
  await shows(page.locator('h1'), 'All is well');
});

test('it shows the writes of a container on another host', async () => {
  await open('volumes/posts');
  await shows(region('Reads and writes'), 'Write 0 bytes/s');
  const write =
    'for i in $(seq 100); do dd if=/dev/zero of=/posts/log bs=1M count=2 conv=fsync; sleep 0.1; done';
  await Promise.all([
    web2.ok('exec', 'blog-db', 'sh', '-c', write),
    shows(region('Reads and writes'), /Write [\d.]+ MiB\/s, [1-9]\d* IOPS/),
  ]);
  await shoot('volume');
});

test('its buttons take a snapshot and a backup, and the commands of the timeline go back to them', async () => {
  await runOn(web1, 'notes', 'echo snapshot > /data/word');
  await open('volumes/notes');
  await confirm('Snapshot');
  await shows(region('Last operation'), /snapshot of notes succeeded/);
  await runOn(web1, 'notes', 'echo backup > /data/word');
  await confirm('Back up');
  await shows(page.locator('summary'), /^\d+ \w+ ago Backup .* Snapshot .* Backup/);
  await shows(region('Last operation'), /backup of notes succeeded/);
  await goBack(point('Snapshot'));
  expect(await runOn(web1, 'notes', 'cat /data/word')).toBe('snapshot');
  await goBack(point('Backup').first());
  expect(await runOn(web1, 'notes', 'cat /data/word')).toBe('backup');
});

test('the keyboard is enough to resize a volume, and a wrong size is explained', async () => {
  await open('volumes');
  for (const text of ['notes', 'Resize']) {
    await tabTo(text);
    await page.keyboard.press('Enter');
  }
  await page.locator('input:focus').waitFor();
  await page.keyboard.type('64M\n');
  await shows(page.getByRole('dialog').getByRole('alert'), /shrink|smaller/);
  await page.keyboard.press('Control+A');
  await page.keyboard.type('200M\n');
  await shows(page.locator('.facts'), 'of 200 MiB');
  await shows(page.locator(':focus'), /^Close$/);
  await page.keyboard.press('Enter');
  await shows(page.locator(':focus'), /^Resize$/);
});

test('it restores a volume from the trash', async () => {
  await createVolume(web3, 'draft', { size: '32M' });
  await runOn(web3, 'draft', 'echo kept > /data/word');
  await web3.ok('volume', 'rm', 'draft');
  await open('volumes');
  await shows(region('Trash'), /draft .* web3/);
  await shoot('volumes');
  await confirm('Restore');
  await shows(region('Trash'), 'The trash is empty');
  expect(await runOn(web3, 'draft', 'cat /data/word')).toBe('kept');
});

test('it shows the progress of an operation, the command that cancels it, and events', async () => {
  await openebsOk(web1, 'backup repo update offsite --limit-upload 200K');
  await open('volumes/uploads');
  await confirm('Back up');
  await open('');
  await shows(region('In progress'), /backup of uploads running web2 .*upload.*: .* of .* MiB/);
  await region('In progress').getByRole('progressbar').waitFor();
  await shoot('progress');
  const cancel = await region('In progress').locator('code').innerText();
  await openebsOk(web1, cancel.replace('sudo docker openebs ', ''));
  await open('activity');
  await shows(region('Operations'), 'backup of uploads canceled');
  await shows(region('Newest events'), '1 to 50 of 200');
  await shoot('activity');
  await page.getByLabel('Search events').fill('draft');
  await shows(region('Newest events'), 'web3 volume destroy draft');
  await page.getByLabel('Search events').fill('container openebs-');
  await shows(region('Newest events'), / 0 found/);
  await page.getByLabel('Show the containers of the plugin').check();
  await shows(region('Newest events'), /container \w+ openebs-/);
});

test('it shows services and routes, and HTML in labels as text', async () => {
  // Events show only the name of an unknown label, and a name has no "=".
  const html = '<img/src/onerror>';
  const labels = [`com.docker.compose.project=${html}`, `SERVICE_TAGS=${html}`, `${html}=note`];
  await web3.ok(
    'run',
    '-d',
    '--name',
    'evil',
    '-p',
    '8099:80',
    ...labels.flatMap((one) => ['-l', one]),
    'lab',
  );
  for (const path of ['', 'activity', 'services']) {
    await open(path);
    await shows(page.locator('td'), html);
    expect(await page.locator('img').count()).toBe(0);
  }
  await shows(page.getByRole('table', { name: 'services' }), `blog ${web2.address}:8081`);
  await shows(region('Routes for Traefik'), 'shop Host(`shop.example.com`) shop-web web1 serving');
  // Its port is not published. Traefik gets such a router only if it has a middleware.
  const closed = [
    'enable=true',
    'http.routers.api.rule=Header(`X-Key`, `s3cret`)',
    'http.routers.api.middlewares=login@file',
    'http.services.api.loadbalancer.server.port=80',
  ];
  await web3.ok('run', '-d', '--name', 'closed', ...closed.flatMap((one) => ['-l', `traefik.${one}`]), 'lab');
  await shows(region('Routes for Traefik'), 'api Header(`X-Key`, `***`) closed web3 not serving');
  await shoot('services');
  await web3.ok('rm', '-f', 'evil', 'closed');
});

test('another site in the same browser can neither read it, nor act, nor frame it', async () => {
  const server = `require('http').createServer((request, response) => response.end('cookie: ' + request.headers.cookie))`;
  const site = web1.spawn(process.execPath, [
    '-e',
    `${server}.listen(8000, '127.0.0.1', () => console.log('up'))`,
  ]);
  await waitFor('the site listens', () => site.output().includes('up'));
  const other = await page.context().newPage();
  await other.goto('http://127.0.0.1:8000/');
  expect(await other.locator('body').innerText()).toBe('cookie: undefined');
  const attempt = (path: string, options: object) =>
    other.evaluate(
      `fetch('${dashboard.origin}${path}', ${JSON.stringify(options)}).then((answer) => answer.text(), () => 'blocked')`,
    );
  const snapshot = '/api/snapshot?volume=draft';
  expect(await attempt('/api/overview', { credentials: 'include' })).toBe('blocked');
  expect(await attempt(snapshot, { method: 'POST', mode: 'no-cors', credentials: 'include' })).toBe(
    'blocked',
  );
  expect(
    await attempt(snapshot, { method: 'POST', headers: { authorization: `Bearer ${dashboard.secret}` } }),
  ).toBe('blocked');
  expect(await openebsOk(web1, 'operation ls')).not.toContain('draft');
  await other.setContent(`<iframe src="${dashboard.origin}/"></iframe>`);
  expect(other.frames()[1]?.url()).toMatch(/^chrome-error:/);
  await other.close();
  await site.stop();
});

test('a lost host is one problem, which begins with its application and links to it', async () => {
  await open('');
  await web2.powerOff();
  await shows(card('web2'), /^web2 unavailable.* no backup uploads/);
  await shows(region('Problems'), /^blog is down.* host web2: .* To do: /);
  await shows(row('blog'), 'blog down web2');
  expect(await page.title()).toBe('1 problem · openebs');
  await shoot('lost-host');
  await region('Problems').getByRole('link', { name: 'blog' }).click();
  await shows(region('Timeline'), /Backup .* The snapshots cannot be listed while host web2 is unavailable/);
  expect(await button('Snapshot').isDisabled()).toBe(true);
  await shoot('lost-application');
  await open('hosts/web2');
  await shows(region('Volumes'), 'posts unavailable');
  await shoot('host');
});

test('an unavailable volume has one error, no working button, and a restore command that works', async () => {
  await open('volumes/posts');
  await point('Backup').locator('summary').click();
  expect(await page.getByRole('alert').count()).toBe(1);
  for (const name of ['Snapshot', 'Back up', 'Resize']) expect(await button(name).isDisabled()).toBe(true);
  await shows(
    page.locator('.title'),
    'Snapshot, Back up, Resize: disabled, because volume posts is unavailable',
  );
  await shoot('lost-volume');
  await goBack(point('Backup'));
  expect(await runOn(web1, 'posts-restored', 'ls -A /data')).toBe('.content');
});

test('it continues after a restart of the plugin, and says why it cannot ask another host', async () => {
  await web3.ok('run', '-d', '--name', 'wiki', '-l', 'com.docker.compose.project=wiki', 'lab');
  await open('projects/wiki/web3');
  await shows(region('Timeline'), 'There are no snapshots yet');
  await openebsOk(web1, 'set CLUSTER_API=off');
  await shows(region('Timeline'), /only host web3 has the snapshots .* CLUSTER_API of host web1 is off/);
  await shows(page.locator('h1'), 'wiki running');
  await page.locator('.outdated').waitFor({ state: 'detached' });
});

test('with a thousand volumes it shows one page, and searches and sorts them all', async () => {
  await addManyVolumes(web1, 'draft', lostNode, 1000);
  await open('');
  await shows(page.locator('.verdict'), /100\d volumes without a backup/);
  expect(await page.locator('*').count()).toBeLessThan(1000);
  await shoot('thousand');
  await open('volumes');
  await page.getByText('1 to 50 of 1006').waitFor();
  expect(await page.locator('*').count()).toBeLessThan(2500);
  await page.getByLabel('Search volumes').fill('many-99');
  await button('Volume').dblclick();
  await shows(page.getByRole('main'), /11 found .* many-999 .* many-990 .* many-99 /);
});

test('without etcd it says what is unknown, and without the plugin that it is outdated', async () => {
  await open('');
  await web3.powerOff();
  await shows(region('Applications'), 'Unknown while etcd does not answer');
  await shows(region('Problems'), 'etcd');
  await web1.ok('plugin', 'disable', '--force', 'openebs');
  await shows(page.getByRole('alert'), /plugin.* What you see below is outdated/);
  await shows(page.locator('h1'), 'State unknown');
  await shoot('outdated');
});
