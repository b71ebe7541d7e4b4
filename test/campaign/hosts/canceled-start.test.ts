/**
 * Newer engines cancel a start when its client is gone, and then show that as the container's error instead
 * of the failed mount.
 */
import { expect, onTestFinished, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import { createVolume, inside, runOn, startProductHost } from '../../support/product.js';
import { startSlowDriver } from '../../support/slow-driver.js';

test('a waiting container starts although the plugin was killed while it started the container', async () => {
  const host = await startProductHost({ name: 'canceled' });
  const slow = await startSlowDriver(host, 'slow');
  onTestFinished(async () => {
    await host.close();
    await slow.close();
  });
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
  await host.ok('volume', 'create', '--driver', 'slow', 'slow');
  await host.ok(
    'create',
    '--name',
    'app',
    '--restart',
    'always',
    '-v',
    'db:/data',
    '-v',
    'slow:/slow',
    'lab',
  );
  const ofUser = slow.nextMount();
  const failing = host.docker('start', 'app');
  const fail = await ofUser;
  const ofPlugin = slow.nextMount();
  fail('the disk does not answer');
  expect((await failing).stderr).toContain('the disk does not answer');
  // The plugin has not seen the other driver fail, but a new process looks for waiting containers.
  await host.killPlugin();
  const answer = await ofPlugin;
  const killed = await host.killPlugin();
  // Otherwise the start could fail at the plugin's volume, with an error that names the mount.
  await waitFor('a new process of the plugin runs', async () => (await host.pluginPid()) !== killed, {
    ignoreErrors: true,
  });
  await host.ok('volume', 'inspect', 'db');
  answer();
  await waitFor(
    'the container runs with its data',
    async () => (await inside(host, 'app', 'cat /data/note')) === 'kept',
    { everyMs: 1000, ignoreErrors: true },
  );
});
