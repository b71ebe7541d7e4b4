import { afterAll, beforeAll, expect, test } from 'vitest';
import { type LabHost, startLabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  installPlugin,
  recordsOf,
  runOn,
  statusOf,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startLabHost({ name: 'install' });
});

afterAll(async () => {
  await host.close();
});

test('the plugin can be installed from a registry under an alias and with settings', async () => {
  await installPlugin(host, { from: 'registry', settings: { NODE_ID: 'node-of-the-test' } });
  expect(await host.ok('plugin', 'ls', '--format', '{{.Name}} {{.Enabled}}')).toBe('openebs:latest true');
  await createVolume(host, 'kept');
  await runOn(host, 'kept', 'echo kept > /data/note');
  expect(await statusOf(host, 'kept')).toMatchObject({ node: 'node-of-the-test' });
  expect((await recordsOf(host)).map((entry) => entry.key)).toContain('/openebs/nodes/node-of-the-test');
  expect(await host.ok('volume', 'ls', '--format', '{{.Driver}} {{.Name}}')).toBe('openebs:latest kept');
});

test('the plugin keeps its volumes when it is disabled, gets new settings and is enabled again', async () => {
  const refused = await host.docker('plugin', 'set', 'openebs', 'LOG_LEVEL=debug');
  // The engine changes settings only while the plugin is disabled.
  expect(refused.stderr).toContain('disable plugin');
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', 'LOG_LEVEL=debug');
  await host.ok('plugin', 'enable', 'openebs');
  expect(await runOn(host, 'kept', 'cat /data/note')).toBe('kept');
});

test('the plugin finds its volumes after it was removed and installed again', async () => {
  await host.ok('plugin', 'rm', '-f', 'openebs');
  await installPlugin(host, { from: 'registry', settings: { NODE_ID: 'node-of-the-test' } });
  expect(await runOn(host, 'kept', 'cat /data/note')).toBe('kept');
  await host.ok('volume', 'rm', 'kept');
});
