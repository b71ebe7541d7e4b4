/**
 * The plugin loads so slowly, as on an overloaded host, that the engine would disable it if its socket waited
 * for that.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, disablePlugin, inside, startProductHost } from '../../support/product.js';

let host: LabHost;

/** The engine gives up after 12.5 s. */
const DELAY = `Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 14000); console.log("loaded slowly");`;
const PACKAGE = '/var/lib/docker/plugins/*/rootfs/app/node_modules/zod/index.js';

beforeAll(async () => {
  host = await startProductHost({ name: 'slow', bootScript: withCli() });
  await createVolume(host, 'db', { size: '64M' });
  await host.ok('run', '-d', '--name', 'app', '--restart', 'always', '-v', 'db:/data', 'lab');
  await inside(host, 'app', 'echo kept >/data/file; sync /data/file /data');
});

afterAll(async () => {
  await host.close();
});

test('docker volume ls and docker openebs work right after an enable', async () => {
  await disablePlugin(host);
  await host.ok('plugin', 'enable', 'openebs');
  const [volumes, nodes] = await Promise.all([host.ok('volume', 'ls', '-q'), openebs(host, 'host ls')]);
  expect({ volumes, ...nodes }).toMatchObject({ volumes: 'db', code: 0 });
  // If the call fails, Docker shows the volumes that it remembers.
  expect(host.log()).not.toContain('still starting');
});

test('an invalid setting makes each enable fail, until it is corrected', async () => {
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', 'DEFAULT_SIZE=huge');
  for (const round of ['first', 'second'])
    expect((await host.docker('plugin', 'enable', 'openebs')).code, round).not.toBe(0);
  await host.ok('plugin', 'set', 'openebs', 'DEFAULT_SIZE=100M');
  await host.ok('plugin', 'enable', 'openebs');
  await createVolume(host, 'other', {});
});

test('after a power failure, the plugin stays enabled and the container restarts with its data', async () => {
  await host.shellOk(`sed -i '1i ${DELAY}' ${PACKAGE}; sync -f ${PACKAGE}`);
  await host.powerOff();
  await host.powerOn();
  expect(await host.ok('plugin', 'inspect', '--format', '{{.Enabled}}', 'openebs')).toBe('true');
  expect(await inside(host, 'app', 'cat /data/file')).toBe('kept');
  expect(host.log()).toContain('loaded slowly');
});
