import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { installFromRegistry, startRegistry } from '../../support/lab-seed.js';
import { laterImage, laterName, laterVersion, registryWithLater } from '../../support/plugin-variant.js';
import {
  createVolume,
  disablePlugin,
  exchange,
  imageOf,
  inside,
  recordsOf,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  const storage = await registryWithLater();
  host = await startLabHost({ name: 'plugin-life' });
  await startRegistry(host, storage);
  await install();
});

afterAll(async () => {
  await host.close();
});

async function install(): Promise<void> {
  await installFromRegistry(host);
  await host.ok('plugin', 'enable', 'openebs');
}

interface Health {
  readonly healthy: boolean;
  readonly image: { readonly current: string; readonly older: readonly { readonly container: string }[] };
}

async function health(): Promise<Health> {
  const [, text] = await exchange(join(host.run, 'openebs/admin.sock'), 'GET', '/v1/health');
  return JSON.parse(text) as Health;
}

/**
 * ID, start time and restart count of a container. They stay the same unless it is restarted or recreated.
 */
function lifeOf(container: string): Promise<string> {
  return host.ok('inspect', '--format', '{{.Id}} {{.State.StartedAt}} {{.RestartCount}}', container);
}

async function rolesOf(volume: string): Promise<[target: string, initiator: string]> {
  const { id } = await statusOf(host, volume);
  return [`openebs-target-${id}`, `openebs-initiator-${id}`];
}

/**
 * Waits until the plugin has detached the volume. The plugin finds unused volumes itself, because the engine
 * sends no unmount while the plugin is disabled.
 */
async function waitUntilDetached(volume: string): Promise<void> {
  await waitFor(
    `volume ${volume} is detached`,
    async () => {
      const status = await statusOf(host, volume);
      return (
        status.attachedTo === '' &&
        !(await host.ok('ps', '--format', '{{.Names}}')).includes(`initiator-${status.id}`)
      );
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 500 },
  );
}

test('the engine does not disable a plugin with volumes unless -f is given', async () => {
  await createVolume(host, 'kept');
  const refused = await host.docker('plugin', 'disable', 'openebs');
  expect(refused.code).not.toBe(0);
  expect(refused.stderr).toContain('is in use');
  await runOn(host, 'kept', 'echo kept > /data/note');
});

test('containers keep writing while the plugin is disabled with -f, gets a new setting and is enabled again', async () => {
  await createVolume(host, 'shared', { access: 'iscsi' });
  await createVolume(host, 'left');
  const writer = await startWriter(host, 'writer', 'shared');
  await startIdle(host, 'lonely', 'left');
  await writer.waitForPasses(1);
  const roles = await rolesOf('shared');
  const before = await Promise.all(roles.map(lifeOf));
  await disablePlugin(host);
  await writer.waitForPasses(1);
  expect(await inside(host, 'lonely', 'echo more > /data/note && cat /data/note')).toBe('more');
  // This setting is part of the spec of every data-plane container.
  await host.ok('plugin', 'set', 'openebs', 'DRAIN_TIMEOUT=25s');
  await host.ok('plugin', 'enable', 'openebs');
  await writer.waitForPasses(1);
  await startIdle(host, 'second', 'shared');
  expect(await inside(host, 'second', 'test -s /data/load && echo both > /data/both && cat /data/both')).toBe(
    'both',
  );
  await writer.waitForPasses(1);
  expect(await Promise.all(roles.map(lifeOf))).toEqual(before);
  expect(await statusOf(host, 'shared')).toMatchObject({ error: '' });
  await host.ok('rm', '-f', 'lonely', 'second');
  await writer.waitForPasses(1);
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'shared');
  await waitUntilDetached('left');
  expect(await runOn(host, 'left', 'cat /data/note')).toBe('more');
  await host.ok('volume', 'rm', 'left', 'shared');
});

test('volumes in use keep working during an upgrade of the plugin, and use the new version from their next mount on', async () => {
  await createVolume(host, 'busy', { access: 'iscsi' });
  await createVolume(host, 'gone');
  await startIdle(host, 'gone', 'gone');
  const writer = await startWriter(host, 'writer', 'busy');
  await writer.waitForPasses(1);
  const busy = await rolesOf('busy');
  const [kept] = await rolesOf('kept');
  const before = await Promise.all(busy.map(lifeOf));
  const older = await imageOf(host, kept);
  const enabled = await host.docker(
    'plugin',
    'upgrade',
    '--skip-remote-check',
    '--grant-all-permissions',
    'openebs',
    laterName,
  );
  expect(enabled.stderr).toContain('disabled before upgrading');
  await disablePlugin(host);
  await host.ok('rm', '-f', 'gone'); // the engine cannot send the unmount
  await host.ok('plugin', 'upgrade', '--skip-remote-check', '--grant-all-permissions', 'openebs', laterName);
  await writer.waitForPasses(1);
  await host.ok('plugin', 'enable', 'openebs');

  await waitFor(
    'the record of this node names the new version',
    async () => JSON.stringify(await recordsOf(host)).includes(`"pluginVersion":"${laterVersion}"`),
    { ignoreErrors: true },
  );
  // A container that starts after the upgrade uses the device that was attached before.
  await startIdle(host, 'second', 'busy');
  await waitFor(
    'a volume that is not in use runs the new image',
    async () => (await imageOf(host, kept)) === laterImage,
    { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true },
  );
  expect(await runOn(host, 'kept', 'cat /data/note')).toBe('kept');
  await waitFor(
    'the health report lists the containers in use that run the older image',
    async () => {
      const { image } = await health();
      return (
        image.current === laterImage &&
        image.older.map(({ container }) => container).join() === [...busy].sort().join()
      );
    },
    { everyMs: 500 },
  );
  expect(await Promise.all(busy.map((container) => imageOf(host, container)))).toEqual([older, older]);
  expect(await Promise.all(busy.map(lifeOf))).toEqual(before);
  expect(await host.ok('image', 'ls', '--format', '{{.Repository}}:{{.Tag}}')).toContain(older);

  await writer.waitForPasses(1);
  await host.ok('rm', '-f', 'second');
  await writer.finish();
  await host.ok('rm', 'writer');
  await waitUntilDetached('busy');
  await startIdle(host, 'next', 'busy');
  expect(await Promise.all(busy.map((container) => imageOf(host, container)))).toEqual([
    laterImage,
    laterImage,
  ]);
  await verifyWritten(host, 'busy');
  await host.ok('rm', '-f', 'next');
  await waitFor(
    'the older image is removed',
    async () => !(await host.ok('image', 'ls', '--format', '{{.Repository}}:{{.Tag}}')).includes(older),
    { everyMs: 500 },
  );
  await waitUntilDetached('gone');
  expect(await health()).toMatchObject({ healthy: true });
  await host.ok('volume', 'rm', 'busy', 'gone');
});

test('containers keep writing while the plugin is removed with -f and an earlier version is installed', async () => {
  await createVolume(host, 'again');
  const writer = await startWriter(host, 'writer', 'again');
  await writer.waitForPasses(1);
  await host.ok('plugin', 'rm', '-f', 'openebs');
  await writer.waitForPasses(1);
  expect(await host.ok('plugin', 'ls', '-q')).toBe('');
  await install();
  await startIdle(host, 'second', 'again');
  await writer.waitForPasses(1);
  expect(await inside(host, 'second', 'test -s /data/load && echo there')).toBe('there');
  await writer.finish();
  await host.ok('rm', '-f', 'writer', 'second');
  await verifyWritten(host, 'again');
  expect(await runOn(host, 'kept', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'again', 'kept');
});
