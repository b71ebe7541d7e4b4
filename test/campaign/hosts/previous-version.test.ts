/**
 * An upgrade from a previous version of the plugin, the way back, and the upgrade again, while containers
 * write to volumes of a cluster. It needs a build of that version:
 *
 *     git worktree add /tmp/previous REVISION && make -C /tmp/previous plugin
 *     PREVIOUS_PLUGIN=/tmp/previous/build/plugin make test ONLY=previous-version
 */
import { afterAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { admin, clusterOf } from '../../support/forming.js';
import { pluginFolder } from '../../support/lab-seed.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';
import { untilAsleep } from '../../support/sleep.js';

const previous = process.env['PREVIOUS_PLUGIN'];
if (previous === undefined)
  console.log('skipped: PREVIOUS_PLUGIN does not name a build of a previous version');
let host: LabHost | undefined;

afterAll(() => host?.close());

async function install(on: LabHost, folder: string): Promise<void> {
  await on.ok('plugin', 'create', 'openebs', folder);
  if (folder === pluginFolder) await on.ok('plugin', 'set', 'openebs', 'VSM_IDLE=1s');
  await on.ok('plugin', 'enable', 'openebs');
  const isHealthy = () =>
    admin<{ healthy: boolean }>(on, 'GET', '/v1/health').then(
      ({ healthy }) => healthy,
      () => false,
    );
  await waitFor('the plugin is healthy', isHealthy, { timeoutMs: LONG_WAIT_MS, ignoreErrors: true });
}

test.skipIf(previous === undefined)(
  'records and settings work after an upgrade from a previous version, and after a downgrade to it',
  async () => {
    const [before, now] = [previous ?? '', pluginFolder];
    const on = (host = await startLabHost({ name: 'versions' }));
    await install(on, before);
    await createVolume(on, 'direct');
    await createVolume(on, 'iscsi', { access: 'iscsi' });
    await runOn(on, 'direct', 'echo kept > /data/note');
    const advertise = (await on.shellOk("hostname -I | cut -d' ' -f1")).trim();
    await admin(on, 'POST', '/v1/cluster/init', { advertise });
    const addressOf = () =>
      clusterOf(on).then(
        ({ formation }) => formation?.members[0]?.healthy === true && formation.advertise,
        () => undefined,
      );
    await waitFor('other hosts can join', async () => (await addressOf()) === advertise, {
      timeoutMs: LONG_WAIT_MS,
    });
    await admin(on, 'POST', '/v1/cluster/tokens', {});
    const writers = [await startWriter(on, 'writer-1', 'direct'), await startWriter(on, 'writer-2', 'iscsi')];
    for (const writer of writers) await writer.waitForPasses(1);
    for (const folder of [now, before, now]) {
      await disablePlugin(on);
      await on.ok('plugin', 'rm', '-f', 'openebs');
      await install(on, folder);
      if (folder === now) await untilAsleep(on, 'direct');
      for (const writer of writers) await writer.waitForPasses(1);
      for (const name of ['direct', 'iscsi'])
        expect(await statusOf(on, name)).toMatchObject({ error: '', state: 'ready' });
      await startIdle(on, 'second', 'iscsi');
      expect(await inside(on, 'second', 'test -s /data/load && echo there')).toBe('there');
      await on.ok('rm', '-f', 'second');
      await createVolume(on, 'more');
      await runOn(on, 'more', 'echo x > /data/x');
      await on.ok('volume', 'rm', 'more');
      expect((await admin<{ tokens: unknown[] }>(on, 'GET', '/v1/cluster/tokens')).tokens).toHaveLength(1);
      expect((await clusterOf(on)).formation).toMatchObject({ advertise, members: [{ healthy: true }] });
    }
    for (const writer of writers) await writer.finish();
    await on.ok('rm', '-f', 'writer-1', 'writer-2');
    for (const name of ['direct', 'iscsi']) await verifyWritten(on, name);
    expect(await runOn(on, 'direct', 'cat /data/note')).toBe('kept');
  },
);
