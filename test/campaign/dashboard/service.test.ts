/** `dashboard --service` behind a real Caddy, in a real Chromium. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { withCli } from '../../support/cli.js';
import { startBrowser } from '../../support/dashboard.js';
import { waitFor } from '../../support/exec.js';
import { blockOf } from '../../support/pages.js';
import { startProductHost } from '../../support/product.js';
import { shows, WAIT_MS } from './reading.js';

test('the service of docs/monitoring.md works behind Caddy, also below a path, and keeps its secret', async () => {
  const web1 = await startProductHost({ name: 'web1', bootScript: withCli() });
  onTestFinished(() => web1.close());
  await web1.ok('run', '-d', '--name', 'shop-web', '-l', 'com.docker.compose.project=shop', 'lab');
  const secretFile = '/run/openebs-dashboard';
  const inLab = (text: string) =>
    text.replace('/etc/openebs-dashboard', secretFile).replace('https:', 'http:');
  // A lab host runs no systemd, so the test checks the unit, and starts its command.
  const install = `${inLab(blockOf('monitoring#dashboard', '--service')).replace('sudo ', '').trim()} --secret-file ${secretFile}`;
  const systemctl = '#!/bin/sh\n[ $1 != restart ] || cp /etc/systemd/system/$2 /run/restarted';
  await web1.shellOk('mkdir /run/bin; cat >/run/bin/systemctl; chmod +x /run/bin/systemctl', {
    input: systemctl,
  });
  const installWith = (options: string) =>
    web1.shell('PATH=/run/bin:$PATH unshare -m sh -e', {
      input: `mount -t tmpfs none /etc/systemd/system; ${install} ${options}
        systemd-analyze verify /etc/systemd/system/*`,
    });
  const installing = installWith('');
  const [, command = ''] = await waitFor(
    'the command restarts the service',
    async () => /^ExecStart=(.*)/m.exec((await web1.shell('cat /run/restarted')).stdout) ?? false,
  );
  const startService = async (line: string) => {
    const started = web1.spawn('sh', ['-c', `exec ${line}`]);
    await waitFor('the service listens', () => started.output().includes('enter the secret'));
    return started;
  };
  const service = await startService(command);
  expect(await installing).toMatchObject({ code: 0 });
  // A second start, as after a reboot.
  const second = await startService(
    command.replace(':876', ':877').replace('openebs.example.com', 'example.com/openebs'),
  );
  expect((await installWith('--listen 877')).stderr).toMatch(/cannot listen .* nothing was changed/);
  // A lab host gets no certificate.
  const belowPath = 'http://example.com {\nhandle_path /openebs/* {\nreverse_proxy 127.0.0.1:877\n}\n}\n';
  const config = join(web1.dir, 'Caddyfile');
  writeFileSync(config, `http://${blockOf('monitoring#dashboard', 'reverse_proxy')}${belowPath}`);
  const caddy = web1.spawn('env', ['-i', 'HOME=/var/lib/caddy', '/usr/bin/caddy', 'run', '--config', config]);
  await waitFor('Caddy listens', () => caddy.output().includes('serving initial configuration'));
  const secret = await web1.shellOk(
    inLab(blockOf('monitoring#dashboard', 'sudo cat')).replaceAll(/sudo (systemctl.*)?/g, ''),
  );
  expect(await web1.shellOk(`stat -c %a ${secretFile}`)).toBe('600');

  await using browser = await startBrowser(web1);
  const page = await browser.newPage();
  page.setDefaultTimeout(WAIT_MS);
  const errors: string[] = [];
  page.on('pageerror', ({ message }) => errors.push(message));
  for (const url of ['http://openebs.example.com/', 'http://example.com/openebs/']) {
    await page.goto(`${url}#/projects/shop/web1`);
    await page.getByLabel('Secret').fill(secret);
    await page.screenshot({ path: 'build/screenshots/sign-in.png' });
    await page.keyboard.press('Enter');
    await shows(page.locator('h1'), 'shop running');
  }
  await page.goto('about:blank');
  await page.goto('http://example.com/openebs/#secret=wrong');
  await page.getByRole('link', { name: 'shop' }).first().click();
  await shows(page.locator('h1'), 'shop running');
  // Without HTTPS, the browser has no clipboard.
  await page.getByRole('region', { name: 'Commands' }).getByRole('button', { name: 'Copy' }).first().click();
  await page.getByRole('button', { name: 'Press Ctrl-C' }).waitFor();
  expect(await page.evaluate('String(getSelection())')).toContain('sudo docker openebs');
  expect(service.output() + second.output() + caddy.output()).not.toContain(secret);
  expect(errors).toEqual([]);
  await Promise.all([service, second, caddy].map((one) => one.stop()));
});
