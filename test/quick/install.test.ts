/**
 * A host gets nothing but the plugin, from a real registry. It has neither Node nor this source code.
 * test/campaign/install has upgrades, removals and the release archive.
 */
import { expect, onTestFinished, test } from 'vitest';
import { startLabHost } from '../support/lab.js';
import { registryName, registryStorage, startRegistry } from '../support/lab-seed.js';
import { DOCKER_ALONE, typeOk } from '../support/new-user.js';
import { blockOf } from '../support/pages.js';

test('the first commands of README.md install the plugin, and the plugin installs its command', async () => {
  const storage = await registryStorage((name) => startLabHost({ name, images: false }));
  const bootScript = `mkdir /var/lib/registry; mount --bind ${storage} /var/lib/registry; ${DOCKER_ALONE}`;
  const host = await startLabHost({ name: 'bare', images: false, bootScript });
  onTestFinished(() => host.close());
  await startRegistry(host, '/var/lib/registry');
  const block = blockOf('../README', 'docker volume create --driver');
  const printed = await typeOk(host, block.replace(/REGISTRY\/plugin:\S+-\$\(uname -m\)/, registryName));
  expect(printed).toContain('All is well.');
});
