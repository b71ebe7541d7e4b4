/** A person with one host: at a terminal, and with the buttons of the dashboard in a real Chromium. */
import { readFileSync } from 'node:fs';
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { startBrowser, startDashboard } from '../../support/dashboard.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createSequence } from '../../support/sequence.js';
import { shows } from './reading.js';

let host: LabHost;
let shop: Application;
let browser: Browser | undefined;
let page: Page;
let origin: string;

const EXIT_ONCE = 'until rm /data/exit; do sleep 1; done; exit 1';
const WITHOUT_BACKUPS = 'Protect without backups';
const MOUNTS = ['./data:/data', './config:/etc/shop'];

const deploy = async (application: Application, web: object = {}, more: object = {}) => {
  const services = { web: idleService({ volumes: MOUNTS, ...web }) };
  await application.write({ 'compose.yaml': { services, ...more } });
  await application.run('docker compose up -d');
};
const button = (name: string, within: Page | Locator = page) =>
  within.getByRole('button', { name, exact: true });
const dialog = () => page.getByRole('dialog');
const point = (text: string) =>
  page.locator('details', { has: page.locator('summary', { hasText: text }) }).first();

/** Takes a screenshot for a desktop, and one for a phone, on which nothing may overflow. */
async function shoot(name: string): Promise<void> {
  await page.screenshot({ path: `build/screenshots/${name}.png` });
  await page.setViewportSize({ width: 390, height: 844 });
  await page.screenshot({ path: `build/screenshots/phone-${name}.png` });
  expect.soft(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(390);
  await page.setViewportSize({ width: 1280, height: 800 });
}

/** Returns the name and the content of the file that a button downloads. */
async function download(name: string): Promise<string[]> {
  const [saved] = await Promise.all([page.waitForEvent('download'), button(name).click()]);
  return [saved.suggestedFilename(), readFileSync(await saved.path(), 'utf8')];
}

describe.skipIf(whyNoConda !== null)('a person with one host', () => {
  const it = createSequence();

  beforeAll(async () => {
    host = await startApplicationHost('tool');
    shop = new Application(host, 'shop');
    await shop.write({ 'data/orders': 'tea\n', 'config/theme': 'light\n' });
    await shop.run(`mkdir data/old; echo soup >"data/old/$(printf 'caf\\351')"`);
    await deploy(shop);
    const dashboard = await startDashboard(host);
    origin = dashboard.origin;
    browser = await startBrowser(host);
    page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.setDefaultTimeout(LONG_WAIT_MS);
    await page.goto(dashboard.link);
  });

  afterAll(async () => {
    await browser?.close();
    await host.close();
  });

  it('protects an application after its plan, and not without an answer', async () => {
    await page.getByText('Nothing protects 1 of 1 application: shop').waitFor();
    expect(await page.locator('body').innerText()).not.toMatch(/standby|voter|placement|copies/i);
    await page.getByRole('link', { name: 'shop' }).first().click();
    await shows(page.locator('.reason'), /Snapshot: disabled, because .* Protect it first/);
    await button('Protect').click();
    await shows(dialog().getByRole('status'), 'nothing was changed: there is no repository');
    await button('Close').click();
    await button(WITHOUT_BACKUPS).click();
    await dialog().getByText('Protect shop?').waitFor();
    expect(await dialog().innerText()).toMatch(/\/srv\/shop\/data .*becomes volume shop_data/);
    await shoot('protect');
    await button('Cancel').click();
    expect(await host.ok('volume', 'ls', '-q')).toBe('');
  });

  it('is refused a plan that the application has outgrown, and sees the result of the next one', async () => {
    await button(WITHOUT_BACKUPS).click();
    await dialog().getByText('Protect shop?').waitFor();
    await deploy(shop, { volumes: [...MOUNTS, 'cache:/cache'] }, { volumes: { cache: {} } });
    await button(WITHOUT_BACKUPS, dialog()).click();
    await shows(dialog().getByRole('status'), 'has changed since its plan was shown');
    await shoot('stale-plan');
    await button('Close').click();
    expect(await host.ok('volume', 'ls', '-q', '--filter', 'driver=openebs:latest')).toBe('');
    await deploy(shop);
    await host.ok('volume', 'rm', 'shop_cache');
    await button(WITHOUT_BACKUPS).click();
    await button(WITHOUT_BACKUPS, dialog()).click();
    await dialog().getByRole('status').getByText('before each update').waitFor();
    await shoot('protected');
    const { height, y } = (await button('Close').boundingBox())!;
    expect(y + height).toBeLessThanOrEqual(800);
    await button('Close').click();
  });

  it('is offered a repository and a notification at a terminal, where progress takes one line', async () => {
    const blog = new Application(host, 'blog');
    await blog.write({ 'data/post': 'text\n' });
    await deploy(blog);
    const answer = (prompt: string, text: string) =>
      `until grep -qs '${prompt}' /run/typed; do sleep 0.2; done; echo ${text}`;
    const printed = await blog.run(`mkdir /srv/backups
      { ${answer('y/N', 'y')}; ${answer('Directory for backups', '/srv/typo')}; ${answer('does not exist', '/srv/backups')}; ${answer('URL of the topic', '')}; } |
        TERM=xterm script -qefc 'stty cols 120; docker openebs project protect' /run/typed`);
    expect(printed).toMatch(/Password: \S+[^]*added repository backups/);
    expect(printed).toContain('\r\u001B[K => ');
    expect(printed).toMatch(/^backups +daily:7/m);
    expect(await blog.run('docker openebs backup repo ls -q')).toBe('backups');
  });

  it('gets one file of a backup by any of its paths, as one row of the list', async () => {
    await shop.run(
      'docker openebs backup create --project shop; echo cake >data/orders; echo dark >config/theme',
    );
    const list = await shop.run('docker openebs backup ls -p shop --filter kind=manual');
    expect(list.split('\n')).toEqual([
      expect.stringMatching(/^ID/),
      expect.stringContaining('(whole project)'),
    ]);
    const at = `--at ${list.split('\n')[1]!.slice(0, 8)}`;
    const commands = blockOf('restore#get-a-file-back', 'backup browse').replaceAll(
      '--project shop',
      `$& ${at}`,
    );
    const printed = await shop.run(`export SUDO_UID=1234 SUDO_GID=1234\n${commands}`);
    expect(printed).toMatch(/^\/srv\/shop\/data\/orders +file +4 bytes$/m);
    expect(await shop.run('cat orders; stat -c %u orders')).toBe('tea\n1234');
    const restore = `docker openebs backup restore -p shop ${at}`;
    expect(await shop.try(`${restore} --path /data/orders --to .`)).toMatchObject({ code: 1 });
    const throughLink = `mkdir /srv/secret; ln -s /srv/secret link; ${restore} --path /data/orders --to link/new`;
    expect((await shop.try(throughLink)).stdout).toContain('/srv/shop/link is a link');
    expect(await shop.run('rm link; ls /srv/secret')).toBe('');
    await shop.run(
      `${restore} --path web:/etc/shop/theme --to /srv/old; ${restore} --path /data/orders --restart`,
    );
    expect(await shop.run('cat /srv/old/theme data/orders; ls /var/tmp | grep openebs-restore || true')).toBe(
      'light\ntea',
    );
  });

  it('opens a copy of a snapshot, and one of a backup', async () => {
    await shop.run(
      'echo milk >data/orders; docker openebs snapshot create -p shop monday --yes; echo tea >data/orders',
    );
    for (const [entry, source, copy, orders] of [
      ['monday', 'snapshot monday', 'shop-copy', 'milk'],
      ['manual, ', 'backup ', 'shop-copy-2', 'tea'],
    ] as const) {
      await page.reload();
      await point(entry).locator('summary').click();
      await button('Open a copy', point(entry)).click();
      await shows(dialog(), new RegExp(`copy of shop \\(${source}.* Start ${copy}\\?`));
      expect(await shop.run('ls /srv')).not.toContain(copy);
      await button('Open a copy', dialog()).click();
      await shows(dialog().getByRole('status'), `to remove it: docker openebs project rm ${copy}`);
      await shoot(copy);
      await button('Close').click();
      expect(await new Application(host, copy).inside('web', 'cat /data/orders; rm /data/orders')).toBe(
        orders,
      );
    }
    await shop.run(
      'docker openebs project rm -f shop-copy shop-copy-2; docker openebs snapshot rm -p shop monday',
    );
    expect(await shop.run('cat data/orders')).toBe('tea');
  });

  it('browses a backup, and downloads a file', async () => {
    await page.reload();
    await point('manual, ').locator('summary').click();
    await button('Browse files').click();
    expect(await download('/srv/shop/compose.yaml')).toEqual([
      'compose.yaml',
      await shop.run('cat compose.yaml'),
    ]);
    await button('/srv/shop/data/').click();
    expect(await download('orders')).toEqual(['orders', 'tea\n']);
    await shoot('files');
  });

  it('gets a file whose name is not UTF-8 with the command that the page shows', async () => {
    await button('old/').click();
    await button('caf\uFFFD').click();
    const command = await dialog().getByRole('alert').locator('code').innerText();
    await shoot('invalid-name');
    await shop.run(command.replace('/var/tmp/', '/srv/'));
    expect(await shop.run('cat /srv/restored/*/old/caf*')).toBe('soup');
    await button('Close').click();
  });

  it('sees the backups again after the plugin or the repository was gone', async () => {
    const history = page.getByRole('region', { name: 'History' });
    for (const [fault, error, end] of [
      ['docker plugin disable -f openebs', 'disabled', 'docker plugin enable openebs'],
      ['mv /srv/backups /srv/away', 'repository backups', 'mv /srv/away /srv/backups'],
    ] as const) {
      await page.goto(`${origin}/#/activity`);
      await shop.run(fault);
      await page.getByRole('link', { name: 'Backups' }).click();
      await shows(history.getByRole('alert'), error);
      await shop.run(end);
      await shows(history, /^History Time.* shop project succeeded manual/);
    }
    await page.goto(`${origin}/#/`);
    await page.getByRole('heading', { name: 'All is well' }).waitFor();
    await shoot('good-day');
  });

  it('sees that an update has broken the application, and rolls it back after the question', async () => {
    await deploy(shop, { command: ['sh', '-c', 'rm -f /data/orders; exit 1'] });
    await page.getByText('shop is down').waitFor();
    await shoot('bad-day');
    await button('Roll back').click();
    await dialog()
      .getByText(/Roll shop back, and set aside its data/)
      .waitFor();
    await shoot('rollback');
    await button('Roll back', dialog()).click();
    await dialog().getByRole('status').getByText('rolled project shop back').waitFor();
    expect(await shop.inside('web', 'cat /data/orders')).toBe('tea');
    await shows(page.locator('h1'), 'All is well');
    await button('Close').click();
  });

  it('does not roll back if somebody has repaired the application while the plan was open', async () => {
    await deploy(shop, { command: ['sh', '-c', 'exit 1'] });
    await button('Roll back').click();
    await button('Roll back', dialog()).waitFor();
    await deploy(shop, { environment: { REPAIRED: 'yes' } });
    await shows(page.locator('h1'), 'All is well');
    await button('Roll back', dialog()).click();
    await shows(dialog().getByRole('status'), 'nothing was changed, because the problem has ended');
    expect(await shop.inside('web', 'echo $REPAIRED')).toBe('yes');
    await button('Close').click();
  });

  it('rolls an update back from the timeline', async () => {
    await page.getByRole('link', { name: 'shop' }).first().click();
    await page.locator('summary', { hasText: 'Before update' }).last().click();
    await button('Roll back').click();
    await button('Roll back', dialog()).click();
    await shows(dialog().getByRole('status'), 'rolled project shop back');
    expect(await shop.inside('web', 'echo $REPAIRED')).toBe('');
    await button('Close').click();
  });

  it('starts a container that has exited, with the button of its problem', async () => {
    const web = idleService({ volumes: ['./data:/data'], restart: 'no', command: ['sh', '-c', EXIT_ONCE] });
    const wiki = new Application(host, 'wiki');
    await wiki.write({ 'compose.yaml': { services: { web } }, 'data/page': 'text\n' });
    await wiki.run(
      'docker compose up -d; docker openebs project protect --yes -o backup=none; touch data/exit',
    );
    await page.goto(`${origin}/#/`);
    await button('Start container').click();
    await shows(dialog(), 'sudo docker start wiki-web-1 This starts the container. Run it?');
    await button('Start container', dialog()).click();
    await shows(dialog().getByRole('status'), /^Done/);
    await shows(page.locator('h1'), 'All is well');
  });

  it('deletes a backup with its parts, which is no loss', async () => {
    const idsOf = (words: string) =>
      shop.run(`docker openebs backup ls -q -p shop --filter kind=manual ${words}`);
    await waitFor(
      'no backup runs',
      async () => !(await shop.run('docker openebs operation ls')).includes('running'),
    );
    const id = await idsOf('');
    expect(await shop.try(`docker openebs backup rm ${id}`)).toMatchObject({ code: 2 });
    await shop.run(`docker openebs backup rm ${id} --yes`);
    expect(await idsOf('--all')).toBe('');
    expect(await shop.run('docker openebs status')).toMatch(/^All is well/);
  });
});
