/**
 * A host gets nothing but the plugin, from a real registry. It has neither Node nor this source code.
 */
import { expect, onTestFinished, test } from 'vitest';
import { startLabHost } from '../../support/lab.js';
import { registryName, registryStorage, startRegistry } from '../../support/lab-seed.js';
import { DOCKER_ALONE, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { inside } from '../../support/product.js';

test('the first commands of README.md install the plugin with its command, and use a volume', async () => {
  const storage = await registryStorage((name) => startLabHost({ name, images: false }));
  const bootScript = `mkdir /var/lib/registry; mount --bind ${storage} /var/lib/registry; ${DOCKER_ALONE}`;
  const host = await startLabHost({ name: 'bare', bootScript });
  onTestFinished(() => host.close());
  await startRegistry(host, '/var/lib/registry');
  const install = blockOf('../README', 'docker plugin install');
  expect(await typeOk(host, `PLUGIN=${registryName}\n${install}`)).toContain('All is well.');
  await host.ok('tag', 'lab', 'postgres:18');
  await typeOk(host, blockOf('../README', 'docker volume create'));
  expect(await inside(host, 'pg', 'df /var/lib/postgresql')).toContain('/dev/loop');
  expect(await typeOk(host, 'docker openebs snapshot ls db')).toMatch(/^db\b/m);
});
