/** The page in a real Chromium, without hosts. The tests leave screenshots in build/screenshots. */
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest';
import { about, wrong } from '../../../src/lib/finding.js';
import { advice, command } from '../../../src/lib/remedy.js';
import { fullText } from '../../../src/volumes/space/volume-use.js';
import { GIB, type ScriptedPlugin, scriptPlugin, serveScripted } from '../../fakes/scripted-plugin.js';
import { startLocalBrowser } from '../../support/dashboard.js';
import { aliveNode } from '../../support/messages.js';
import { shows, WAIT_MS } from './reading.js';

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 720 };
const DISABLED = 'the plugin openebs is disabled: run "docker plugin enable openebs"';
const NAS = { name: 'nas', kind: 'directory', url: '/mnt/nas', isDefault: true };
const BACKUP = {
  id: '0123456789abcdef',
  type: 'volume',
  name: 'shop_data',
  repository: 'nas',
  kind: 'manual',
  time: new Date().toISOString(),
  sizeBytes: GIB,
  addedBytes: 0,
};

let browser: Browser;
let page: Page;
let plugin: ScriptedPlugin;
let link: string;

beforeAll(async () => {
  browser = await startLocalBrowser();
});

afterAll(() => browser.close());

beforeEach(async () => {
  plugin = scriptPlugin();
  link = await serveScripted(plugin);
  page = await browser.newPage({ viewport: DESKTOP });
  page.setDefaultTimeout(WAIT_MS);
  const errors: string[] = [];
  page.on('pageerror', ({ message }) => errors.push(message));
  return async () => {
    await page.close();
    expect(errors).toEqual([]);
  };
});

const region = (name: string) => page.getByRole('region', { name, exact: true });
const dialog = () => page.getByRole('dialog');
const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });

async function open(path = ''): Promise<void> {
  await page.goto(link);
  await page.locator('.verdict').waitFor();
  await page.goto(new URL(`#/${path}`, link).href);
}

/** Takes a screenshot for a desktop, and one for a phone, on which nothing may overflow. */
async function shoot(name: string): Promise<void> {
  const before = page.viewportSize()!;
  for (const [prefix, screen] of [['', DESKTOP] as const, ['phone-', PHONE] as const]) {
    await page.setViewportSize(screen);
    await page.screenshot({ path: `build/screenshots/${prefix}page-${name}.png` });
    expect.soft(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(screen.width);
  }
  await page.setViewportSize(before);
}

async function expectInSight(part: Locator): Promise<void> {
  const { height, y } = (await part.boundingBox())!;
  expect(y).toBeGreaterThanOrEqual(0);
  expect(y + height).toBeLessThanOrEqual(page.viewportSize()!.height);
}

function addBackup(): void {
  plugin.answers['GET /v1/repositories'] = { repositories: [NAS] };
  plugin.answers['GET /v1/repositories/backups'] = { backups: [BACKUP], problems: [] };
}

function fill(name: string): void {
  const error = fullText('space', { name, pool: 'default', sizeBytes: GIB }, 1);
  plugin.volumes[name] = { state: 'full', error };
}

it('lists the backups by itself when the plugin is back', async () => {
  addBackup();
  await open();
  plugin.outage = DISABLED;
  await page.getByRole('link', { name: 'Backups' }).click();
  await shows(region('History'), 'the plugin openebs is disabled');
  await page.getByText('What you see below is outdated.', { exact: true }).waitFor();
  await shoot('outage');
  plugin.outage = undefined;
  await shows(region('History'), /^History Time.* shop_data volume succeeded/);
  await expect.poll(() => page.getByRole('alert').count(), { timeout: WAIT_MS }).toBe(0);
});

it.each(['backups', 'volumes/shop_data'])(
  'completes %s by itself when a repository is back',
  async (path) => {
    addBackup();
    plugin.answers['GET /v1/repositories/backups'] = { backups: [], problems: ['repository nas is missing'] };
    await open(path);
    await shows(page.getByRole('main'), 'repository nas is missing');
    addBackup();
    await shows(page.getByRole('main'), '01234567');
    expect(await page.getByRole('main').innerText()).not.toContain('is missing');
  },
);

it('shows each application on the first screen of a phone, the worst first, and then the problems', async () => {
  fill('shop_data');
  fill('wiki_data');
  const lost = aliveNode('b', 'web2', { state: 'unavailable', unavailableSeconds: 600 });
  plugin.answers['GET /v1/nodes'] = { nodes: [aliveNode('a', 'web1', { self: true }), lost] };
  plugin.volumes['mail_data'] = { state: 'unavailable', node: 'b', host: 'web2' };
  await page.setViewportSize(PHONE);
  await open();
  const lines = region('State of the applications');
  await shows(lines, /^mail web1 down blog web1 running .* wiki web1 running$/);
  expect(await lines.getByRole('link').count()).toBe(6);
  await expectInSight(lines);
  await expectInSight(region('Problems').getByRole('heading').first());
  await shoot('problems');
  await page.setViewportSize(DESKTOP);
  expect(await lines.isVisible()).toBe(false);
});

it('runs the remedy of a card on a phone, and keeps its result in sight when the card has gone', async () => {
  fill('shop_data');
  const done = { id: 'op1', kind: 'resize', state: 'succeeded', error: '', remarks: [], progress: null };
  plugin.answers['POST /v1/resizes'] = () => {
    plugin.volumes['shop_data'] = {};
    plugin.answers['GET /v1/operations'] = { operations: [done] };
    return done;
  };
  await page.setViewportSize(PHONE);
  await open();
  await button('Resize', region('Problems')).scrollIntoViewIfNeeded();
  await shoot('remedy');
  await button('Resize').click();
  await page.locator('input:focus').waitFor();
  await page.keyboard.type('2G\n');
  await shows(dialog(), /sudo docker openebs volume resize shop_data 2G .* Run it\?/);
  await shoot('question');
  expect(plugin.posted).toEqual([]);
  await button('Resize', dialog()).click();
  await shows(page.locator('h1'), 'All is well');
  await shows(dialog().getByRole('status'), /^Done/);
  expect(plugin.posted).toEqual([['/v1/resizes', { volume: 'shop_data', size: '2G' }]]);
});

it('sets each remedy as a command with sudo, also one without a button', async () => {
  const protect = command`docker openebs project protect shop`;
  const decline = command`docker openebs project protect shop -o backup=none`;
  const todo = advice`see "docker logs shop-web", and run ${protect}. Or run "${decline}"`;
  plugin.answers['GET /v1/project-problems'] = {
    problems: [wrong('project-down', 'project shop', 'fails', todo)],
  };
  await open();
  await button('Protect').waitFor();
  expect(await region('Problems').getByRole('button').count()).toBe(1);
  expect(await region('Problems').locator('code').allTextContents()).toEqual([
    'sudo docker logs shop-web',
    'sudo docker openebs project protect shop',
    'sudo docker openebs project protect shop -o backup=none',
  ]);
});

it('calls the undo failed while the last update has no snapshot of the data', async () => {
  const report = { host: 'web1', isProtected: true, undoesUpdates: true, gaps: [], problems: [] };
  const finding = wrong('update-without-snapshot', 'project shop', 'has no snapshot', '');
  const problems = [about({ application: 'shop' }, finding)];
  const projects = [
    { ...report, name: 'shop', problems },
    { ...report, name: 'wiki' },
  ];
  plugin.answers['GET /v1/project-reports'] = { host: 'web1', projects };
  await open();
  await shows(region('Applications'), /shop running failed its last update has no .* wiki running updates/);
});

it('says which buttons need a repository, with an example that has sudo', async () => {
  await open('volumes/shop_data');
  await shows(
    page.locator('.reason'),
    /^Back up: disabled, because there is no repository.* sudo docker openebs backup repo add nas \/mnt/,
  );
  expect(await button('Snapshot').isEnabled()).toBe(true);
  await shoot('no-repository');
});

it('follows a backup in its dialog to its end, and shows it above the timeline', async () => {
  addBackup();
  const progress = { doneBytes: GIB / 4, totalBytes: GIB };
  const begun = { id: 'op1', kind: 'backup', subject: 'shop_data', node: 'a', host: 'web1', remarks: [] };
  const running = { ...begun, state: 'running', step: 'uploading', ending: null, error: '', progress };
  const report = (operation: object) => {
    plugin.answers['GET /v1/operations'] = { operations: [{ createdAt: BACKUP.time, ...operation }] };
  };
  plugin.answers['POST /v1/backup-runs'] = () => {
    report(running);
    return begun;
  };
  await open('volumes/shop_data');
  await button('Back up').click();
  await button('Back up', dialog()).click();
  await shows(dialog().getByRole('status'), /^In progress.* uploading/);
  await shows(page.locator(':focus'), /^Close$/);
  await shows(page.getByRole('main'), /In progress Operation .* Timeline/);
  await shoot('backing-up');
  report({ ...running, state: 'failed', progress: null, error: 'repository nas is full' });
  await shows(dialog().getByRole('status'), 'It has failed. repository nas is full');
});

it('searches a large directory of a backup, keeps the focus, and recovers from an error', async () => {
  addBackup();
  const files = Array.from({ length: 1200 }, (_, index) => `/orders/${String(index)}.pdf`);
  const list = ({ path }: Record<string, string>) => ({
    entries:
      path === undefined
        ? [{ path: '/orders', type: 'dir', sizeBytes: 0 }]
        : files.map((file) => ({ path: file, type: 'file', sizeBytes: 17 })),
  });
  await open('volumes/shop_data');
  await page.locator('summary', { hasText: 'Backup' }).click();
  await button('Browse files').click();
  await dialog().getByRole('alert').waitFor();
  plugin.answers['POST /v1/backup-files'] = list;
  await button('/orders/').waitFor();
  expect(await dialog().getByRole('alert').count()).toBe(0);
  for (const key of ['Tab', 'Tab', 'Enter']) await page.keyboard.press(key);
  await button('and 1000 more').waitFor();
  await expectInSight(button('Up'));
  await shoot('files');
  await page.keyboard.press('Tab');
  await page.keyboard.type('1177\n');
  await shows(page.locator('.files'), /^1177.pdf 17 bytes$/);
});

it('takes the whole link as the secret', async () => {
  await page.goto(new URL('/', link).href);
  await page.getByLabel('Secret').fill(` ${link} `);
  await page.keyboard.press('Enter');
  await shows(page.locator('h1'), 'All is well');
});

it('shows a Ceph pool with its space and its volumes, and the applications that its outage stops', async () => {
  const report = (health: object) => {
    const hosts = [{ node: 'a', host: 'web1', sizeBytes: 100 * GIB, freeBytes: 75 * GIB, ...health }];
    plugin.answers['GET /v1/pools/ceph'] = { pools: [{ name: 'ceph', source: 'docker', volumes: 1, hosts }] };
  };
  report({ state: 'ok', problem: '' });
  plugin.volumes['shop_data'] = { node: '', host: '', pool: 'ceph' };
  await open();
  const card = page.getByRole('article', { name: 'Ceph pool ceph' });
  await shows(card, /25 GiB of 100 GiB.* Only if Ceph itself were lost.* no backup shop_data$/);
  expect(await page.getByRole('article', { name: 'Host web1' }).innerText()).not.toContain('shop_data');
  report({ state: 'unreachable', problem: 'no monitor answers', sizeBytes: 0, freeBytes: 0 });
  await shows(region('Problems'), /^shop is down Ceph pool ceph: is unreachable on web1/);
  await shows(card, 'space unknown');
  await shoot('ceph');
});

it('shows the routes for Traefik, and recovers from an error', async () => {
  const route = { name: 'shop', rule: 'Host(`shop.example.com`)', container: 'shop-web', host: 'web1' };
  await open('services');
  await page.getByRole('alert').waitFor();
  const routes = [true, false].map((isServing) => ({ ...route, isServing }));
  plugin.answers['GET /v1/services'] = { services: [], routes };
  await shows(
    region('Routes for Traefik'),
    /shop Host\(`shop.example.com`\) shop-web web1 serving .* not serving/,
  );
  expect(await page.getByRole('alert').count()).toBe(0);
  await shoot('routes');
});

it('lets the keyboard correct a refused name, and follow a volume out of the trash', async () => {
  const { time } = BACKUP;
  const deleted = { id: 'v1', name: 'draft', allocatedBytes: GIB, deletedAt: time, expiresAt: time };
  plugin.answers['GET /v1/trash'] = { volumes: [deleted] };
  plugin.answers['POST /v1/trash/restore'] = ({ newName }: Record<string, string>) => {
    if (newName === 'draft') throw new Error('volume draft exists');
    plugin.answers['GET /v1/trash'] = { volumes: [] };
    return {};
  };
  await open('volumes');
  await button('Restore').press('Enter');
  await page.locator('input:focus').press('Enter');
  await shows(dialog().getByRole('alert'), 'volume draft exists');
  await page.keyboard.press('Control+A');
  await page.keyboard.type('older\n');
  await shows(region('Trash'), 'The trash is empty');
  await shows(dialog(), /^Restore draft Done. Close$/);
  await page.keyboard.press('Enter');
  await dialog().waitFor({ state: 'detached' });
  expect(plugin.posted.at(-1)).toEqual(['/v1/trash/restore', { name: 'v1', newName: 'older' }]);
});
