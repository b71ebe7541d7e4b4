/** Installs the plugin by its digest, as docs/install.md says. */
import { expect, onTestFinished, test } from 'vitest';
import { isOlder } from '../../../src/docker/engine-api.js';
import { registryName } from '../../support/lab-seed.js';
import { startHostWithRegistry, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';

test('a plugin that is installed by its digest works', async ({ skip }) => {
  const host = await startHostWithRegistry({ name: 'digest', images: false });
  onTestFinished(() => host.close());
  const version = await host.ok('version', '--format', '{{.Server.Version}}');
  skip(
    isOlder(version, '26.0'),
    `Docker ${version} can crash at that: the parts with other engines run this test`,
  );
  const [repository = ''] = registryName.split(':test');
  const manifest = `http://${repository.replace('/', '/v2/')}/manifests/test`;
  const accept = 'Accept: application/vnd.docker.distribution.manifest.v2+json';
  const printed = await typeOk(
    host,
    `cd /run
    echo ${repository}@sha256:$(curl -sS --noproxy '*' -H '${accept}' ${manifest} | sha256sum | cut -c1-64) >list
    ${blockOf('install#verify-a-release', 'docker plugin install').replace(/\/plugin@ \S+\.digests/, '/openebs@ list')}
    docker openebs status`,
  );
  expect(printed).toContain('All is well.');
});
