/** Installs, upgrades and removes a release with its Ceph client, on a host that uses a Ceph pool. */
import { readdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { buildCephClient } from '../../support/ceph-client.js';
import { type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { execOk, failure, LONG_WAIT_MS, type Result, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { laterArchiveWithCeph, laterCephFile, laterCephImage } from '../../support/plugin-variant.js';
import {
  createVolume,
  imageOf,
  inside,
  runOn,
  startIdle,
  startWriter,
  statusOf,
  verifyWritten,
  type Writer,
} from '../../support/product.js';

const RELEASE = '/var/lib/downloads/release';
const CREATE_POOL = `docker openebs pool create ceph --ceph-conf /var/lib/ceph.conf --keyring /var/lib/keyring --rbd-pool ${RBD_POOL}`;
const UPGRADE = `${RELEASE}/docker-openebs install /var/lib/later/plugin`;
const LATER_CLIENT = `--ceph-client /var/lib/later/${laterCephFile}`;

let ceph: LabCeph;
let host: LabHost;
let writer: Writer;
let image: string;
/** Puts the client beside the unpacked archive, under its name in the release. */
let download: string;

beforeAll(async () => {
  image = await buildCephClient();
  await execOk(join(repository, 'plugin/release/archive.sh'), ['--folder'], { timeoutMs: 600_000 });
  const releases = join(repository, 'build/release');
  const [release = ''] = readdirSync(releases);
  const file = `${release.replace('openebs-', 'openebs-ceph-')}.image`;
  download = `cp ${repository}/build/ceph/image.tar.gz /var/lib/downloads/${file}`;
  const later = dirname(await laterArchiveWithCeph());
  ceph = await startCeph();
  host = await startLabHost({
    name: 'install',
    bootScript: `
      mkdir -p ${RELEASE} /var/lib/later
      mount --bind ${join(releases, release)} ${RELEASE}
      mount --bind ${later} /var/lib/later`,
  });
  const { fsid, login, monitors } = ceph;
  writeFileSync(join(host.lib, 'ceph.conf'), `[global]\nfsid = ${fsid}\nmon_host = ${monitors}\n`);
  writeFileSync(join(host.lib, 'keyring'), `[client.${login.user}]\nkey = ${login.secret}\n`);
});

afterEach(({ task }) => {
  if (task.result?.state === 'fail') console.log(host.log().split('\n').slice(-60).join('\n'));
});

afterAll(async () => {
  await host.close();
  await ceph.close();
});

/** With a configuration of its own, because the host shares the home directory of this machine. */
const sh = (script: string): Promise<Result> =>
  host.shell(`export DOCKER_CONFIG=/run/docker-config; ${script}`, { timeoutMs: 400_000 });

async function ok(script: string): Promise<string> {
  const result = await sh(script);
  if (result.code !== 0) throw new Error(failure(script, result));
  return result.stdout + result.stderr;
}

async function expectRefusal(script: string, message: RegExp): Promise<void> {
  const { code, stderr } = await sh(script);
  expect(stderr).toMatch(message);
  expect(code).not.toBe(0);
}

const clientContainers = () => host.ok('ps', '-aq', '--filter', 'label=openebs.role=ceph');
const clientImages = () => host.ok('images', '--format', '{{.Repository}}:{{.Tag}}', 'openebs/ceph');
const initiatorOf = async (volume: string) => `openebs-initiator-${(await statusOf(host, volume)).id}`;
const until = (what: string, is: () => Promise<boolean>) =>
  waitFor(what, is, { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true });

test('without the second file, volumes work, and `pool create` says how to get the client', async () => {
  await ok(`${RELEASE}/install.sh`);
  await createVolume(host, 'local');
  await runOn(host, 'local', 'true');
  await expectRefusal(CREATE_POOL, /has no Ceph client.*openebs-ceph-.*\.image.*install\.sh/);
  expect(await ok('docker openebs pool ls -q')).toBe('default\n');
  expect(await host.shellOk('find /var/lib/openebs -type d -name "*ceph*"')).toBe('');
});

test('install.sh finds the client beside its folder, and the host runs nothing of it before the first pool', async () => {
  expect(await ok(`${download}; ${RELEASE}/install.sh; rm /var/lib/downloads/*.image`)).toContain(
    'the Ceph client is installed',
  );
  await runOn(host, 'local', 'true');
  expect(await clientContainers()).toBe('');
  expect(await clientImages()).toBe('');
  await ok(CREATE_POOL);
  await createVolume(host, 'db', { pool: 'ceph' });
  await runOn(host, 'db', 'echo kept >/data/note');
  expect(await imageOf(host, 'openebs-ceph')).toBe(image);
  expect(await ok('docker openebs status')).toContain('All is well.');
});

test("the release's QEMU takes many requests of a volume at a time", async () => {
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'dd if=/dev/zero of=/data/file bs=1M count=1 oflag=direct conv=fsync');
  const initiator = await initiatorOf('db');
  const waiting = `cat /run/fusectl/${await inside(host, initiator, 'stat -c %Ld /run/lun-*')}/waiting`;
  const job = '--filename=/data/file --rw=randread --bs=4k --direct=1 --ioengine=libaio --iodepth=32';
  ceph.pauseOsd();
  const reading = inside(host, 'app', `fio --name=read ${job}`);
  try {
    await waitFor('the reads wait in QEMU', async () => Number(await inside(host, initiator, waiting)) > 16);
  } finally {
    ceph.resumeOsd();
    await reading;
    await host.ok('rm', '-f', 'app');
  }
});

test('the key is in no log, argument, environment or description of a container', async () => {
  await startIdle(host, 'app', 'db');
  const shown = await ok(`
    docker inspect $(docker ps -aq)
    for id in $(docker ps -aq); do docker logs $id; done
    cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null || true`);
  expect(shown).toContain('qemu-storage-daemon');
  expect(shown + host.log()).not.toContain(ceph.login.secret);
  await host.ok('rm', '-f', 'app');
});

test('the client returns after its container and its image were pruned, and another image with its name is not used', async () => {
  const initiator = await initiatorOf('db');
  await until('the volume is released', async () => (await host.docker('inspect', initiator)).code !== 0);
  await host.ok('create', '--name', 'keeps-image', 'lab');
  await ok(`docker rm -f openebs-ceph; docker image prune -af; docker tag lab ${image}`);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await host.docker('stop', 'openebs-ceph');
  await until('the plugin has restarted the client', async () =>
    (await host.ok('ps', '--format', '{{.Names}}')).includes('openebs-ceph'),
  );
});

test('an upgrade without the new client, or with that of another release, changes nothing', async () => {
  await createVolume(host, 'busy', { pool: 'ceph' });
  writer = await startWriter(host, 'writer', 'busy');
  await writer.waitForPasses(1);
  const pid = await host.pluginPid();
  await expectRefusal(UPGRADE, /not the one of this release.*Nothing was changed/);
  await expectRefusal(`${UPGRADE} --ceph-client ${repository}/build/ceph/image.tar.gz`, /another release/);
  expect(await host.pluginPid()).toBe(pid);
});

test('after a failed upgrade, the previous plugin still has its client', async () => {
  await expectRefusal(`${UPGRADE} ${LATER_CLIENT} LOG_LEVEL=loud`, /The previous plugin is restored/);
  await writer.waitForPasses(1);
  await host.ok('rm', '-f', 'openebs-ceph');
  await ok('docker openebs snapshot create db');
  expect(await imageOf(host, 'openebs-ceph')).toBe(image);
});

test('an upgrade replaces the client while a container keeps writing through the old one', async () => {
  await ok(`${UPGRADE} ${LATER_CLIENT}`);
  await writer.waitForPasses(1);
  expect(await host.shellOk('ls /var/lib/openebs/ceph-client')).toBe('later');
  await ok('docker openebs snapshot create busy; docker openebs volume resize busy 2G');
  await startIdle(host, 'app', 'db');
  const containers = ['openebs-ceph', await initiatorOf('db'), await initiatorOf('busy')];
  const images = await Promise.all(containers.map((name) => imageOf(host, name)));
  expect(images).toEqual([laterCephImage, laterCephImage, image]);
  await host.ok('rm', '-f', 'app');
});

test('uninstall.sh refuses while a Ceph volume is in use, and later leaves its data in Ceph without a lock', async () => {
  await expectRefusal(`${RELEASE}/uninstall.sh`, /writer/);
  const { id } = await statusOf(host, 'busy');
  await writer.finish();
  await host.ok('rm', 'writer');
  await ok(`${RELEASE}/uninstall.sh`);
  expect(await host.ok('ps', '-aq', '--filter', 'label=openebs.role')).toBe('');
  expect(await clientImages()).toBe('');
  expect(await host.loops()).toEqual([]);
  expect(await ceph.rbd('lock', 'ls', `openebs-${id}`)).toBe('');
});

test('install.sh finds the pool and its volumes again', async () => {
  await ok(`${download}; ${RELEASE}/install.sh`);
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
  await verifyWritten(host, 'busy');
});

test('the container of the client is removed after the last pool', async () => {
  await ok('docker openebs volume rm --now db busy; docker openebs pool rm ceph');
  await until('the container is gone', async () => (await clientContainers()) === '');
});

test('uninstall.sh --purge deletes nothing in Ceph, which a copy of this host may use, and says so', async () => {
  await ok(CREATE_POOL);
  for (const name of ['mounted', 'removed']) await createVolume(host, name, { pool: 'ceph' });
  await startIdle(host, 'app', 'mounted');
  await ok('docker openebs snapshot create mounted; docker volume rm removed');
  const images = await ceph.rbd('ls');
  expect(await ok(`${RELEASE}/uninstall.sh --purge`)).toMatch(/keeping volume mounted.*stay in Ceph/s);
  expect(await ceph.rbd('ls')).toBe(images);
  await host.stopEngine();
  await host.startEngine();
  await host.ok('volume', 'create', 'mounted');
  expect(await clientImages()).toBe('');
  expect(await host.loops()).toEqual([]);
  expect((await sh('ls /var/lib/openebs')).code).not.toBe(0);
});
