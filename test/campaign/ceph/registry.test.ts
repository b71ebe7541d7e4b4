/** `make push`, and a host that gets the plugin and its Ceph client from that registry. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { buildCephClient } from '../../support/ceph-client.js';
import { type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { execOk } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';
import { pluginFolder, registryName, repository, startRegistry } from '../../support/lab-seed.js';
import { INSTALL, type, typeOk } from '../../support/new-user.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, imageOf, runOn } from '../../support/product.js';

const CREATE_POOL = `docker openebs pool create ceph --ceph-conf /var/lib/ceph.conf --keyring /var/lib/keyring --rbd-pool ${RBD_POOL}`;

let ceph: LabCeph;
let host: LabHost;
let registry: LabProcess;
let image: string;
/** The name of the client in the registry. */
let published: string;

const restartRegistry = async () => (registry = await startRegistry(host, join(host.dir, 'registry')));
const clientImages = async () =>
  (await host.ok('images', '--format', '{{.Repository}}:{{.Tag}}'))
    .split('\n')
    .filter((name) => name.includes('ceph'));

beforeAll(async () => {
  image = await buildCephClient();
  const { layer } = JSON.parse(readFileSync(join(repository, 'build/ceph/image.json'), 'utf8')) as {
    layer: string;
  };
  published = registryName.replace(/:test$/, `-ceph:${layer.slice(0, 12)}`);
  ceph = await startCeph();
  host = await startLabHost({ name: 'pulls' });
  const { fsid, login, monitors } = ceph;
  writeFileSync(join(host.lib, 'ceph.conf'), `[global]\nfsid = ${fsid}\nmon_host = ${monitors}\n`);
  writeFileSync(join(host.lib, 'keyring'), `[client.${login.user}]\nkey = ${login.secret}\n`);
  await restartRegistry();
});

afterAll(async () => {
  await host.close();
  await ceph.close();
});

test('a pushed plugin works, and pulls no client before the first Ceph pool', async () => {
  const env = { DOCKER_HOST: `unix://${host.socket}`, PLUGIN: registryName, PLUGIN_FOLDER: pluginFolder };
  await execOk('sh', ['-ec', blockOf('../README', 'make push')], {
    cwd: repository,
    env,
    timeoutMs: 600_000,
  });
  expect(await typeOk(host, `${INSTALL}; docker openebs status`)).toContain('All is well.');
  await createVolume(host, 'local');
  await runOn(host, 'local', 'true');
  expect(await clientImages()).toEqual([]);
});

test('without the registry, pool create names the image and the remedy, and changes nothing', async () => {
  await registry.stop();
  const { code, stderr } = await type(host, CREATE_POOL);
  await restartRegistry();
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining(`docker pull ${published}`));
  expect(await typeOk(host, 'docker openebs pool ls -q')).toBe('default\n');
});

test('the plugin does not run another image that the registry has under that name', async () => {
  const byVersion = registryName.replace(/:test$/, '-ceph:test');
  await typeOk(
    host,
    `tar -c /etc/passwd | docker import - ${published}; docker push ${published}; docker rmi ${published}`,
  );
  const { code, stderr } = await type(host, CREATE_POOL);
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('is not the one that was released'));
  expect(await host.ok('ps', '-aq', '--filter', 'label=openebs.role=ceph')).toBe('');
  await typeOk(
    host,
    `docker rmi ${published}; docker pull ${byVersion}; docker tag ${byVersion} ${published}; docker push ${published}; docker rmi ${byVersion} ${published}`,
  );
});

test('the first pool pulls the client, and a reboot needs no registry', async () => {
  await typeOk(host, CREATE_POOL);
  await createVolume(host, 'db', { pool: 'ceph' });
  await runOn(host, 'db', 'echo kept >/data/note; sync /data/note /data');
  expect(await imageOf(host, 'openebs-ceph')).toEqual(image);
  expect(await clientImages()).toEqual([image]);
  await host.shellOk('sync -f /var/lib');
  await host.reboot();
  expect(await typeOk(host, 'docker openebs status')).toMatch(/^\(all\) +ceph /m);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('install.sh does not replace it with a plugin that would have no client', async () => {
  const { code, stderr } = await type(host, `${repository}/build/release/*/install.sh`);
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('Ceph client'));
});

test('a client that the user has pulled counts, as from a registry with a password', async () => {
  await restartRegistry();
  await typeOk(host, `docker pull ${published}`);
  await registry.stop();
  await typeOk(
    host,
    `docker plugin disable -f openebs; docker rm -f openebs-ceph; docker rmi -f ${image}; docker plugin enable openebs
    docker openebs status || true; docker openebs snapshot create db`,
  );
  expect(await clientImages()).toEqual([image]);
});
