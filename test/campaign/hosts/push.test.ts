/** `make push`, as in docs/install.md. The registry of all other tests gets the plugin from the release archive's files. */
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { startLabHost } from '../../support/lab.js';
import {
  installFromRegistry,
  pluginFolder,
  registryName,
  repository,
  startRegistry,
} from '../../support/lab-seed.js';
import { createVolume, installPlugin, runOn } from '../../support/product.js';

test('a plugin that was pushed to a registry can be installed from there, and volumes work', async () => {
  const host = await startLabHost({ name: 'push' });
  onTestFinished(() => host.close());
  await startRegistry(host, join(host.dir, 'registry'));
  const env = { DOCKER_HOST: 'unix:///run/docker.sock', PLUGIN_FOLDER: pluginFolder };
  await host.shellOk(`${repository}/plugin/release/push.sh ${registryName}`, { env, timeoutMs: 300_000 });
  await installFromRegistry(host);
  await installPlugin(host);
  await createVolume(host, 'db');
  expect(await runOn(host, 'db', 'echo kept > /data/note; cat /data/note')).toBe('kept');
});
