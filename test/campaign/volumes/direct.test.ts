/**
 * Direct access: on the host that stores a volume, containers use it through the kernel alone, without
 * target, initiator, etcd or plugin.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  poolFile,
  processesNamed,
  recordsOf,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  cleanUp,
  tryOn,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'direct' });
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

const accessOf = async (volume: string) => (await statusOf(host, volume)).access;
const loopsOf = async (volume: string) => {
  const { id } = await statusOf(host, volume);
  return (await host.shellOk('cat /sys/block/loop*/loop/backing_file || true')).split(id).length - 1;
};

test('a container writes without errors while its target, etcd and the plugin are killed, removed or paused', async () => {
  await createVolume(host, 'db');
  const target = `openebs-target-${(await statusOf(host, 'db')).id}`;
  const writer = await startWriter(host, 'writer', 'db');
  expect(await accessOf('db')).toBe('direct');
  await host.ok('rm', '-f', target, 'openebs-etcd');
  await writer.waitForPasses(1);
  await waitFor('the target runs again', async () =>
    (await host.ok('ps', '--format', '{{.Names}}')).includes(target),
  );
  await host.killPlugin();
  await host.ok('pause', target);
  await writer.waitForPasses(1);
  await host.ok('unpause', target);
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'db');
});

test('a container can start with its volume while etcd is unavailable, and the attachment is recorded later', async () => {
  await createVolume(host, 'db');
  await runOn(host, 'db', 'echo kept > /data/note');
  await host.ok('pause', 'openebs-etcd');
  await startIdle(host, 'user', 'db');
  expect(await inside(host, 'user', 'cat /data/note')).toBe('kept');
  await host.ok('unpause', 'openebs-etcd');
  const { id } = await statusOf(host, 'db');
  const isRecorded = async () => (await recordsOf(host, `/openebs/attachments/${id}`)).length > 0;
  await waitFor('the attachment is recorded', isRecorded, { ignoreErrors: true });
});

test('the device of a volume is removed with its last container even if the plugin is disabled', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'user', 'db');
  expect(await loopsOf('db')).toBe(1);
  const { id } = await statusOf(host, 'db');
  await disablePlugin(host);
  await inside(host, 'user', 'echo kept > /data/note; sync /data/note');
  await host.ok('rm', '-f', 'user');
  await waitFor('the loop device is removed', async () => {
    return !(await host.shellOk('cat /sys/block/loop*/loop/backing_file || true')).includes(id);
  });
  await host.ok('plugin', 'enable', 'openebs');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test('volumes can be mounted after a user has killed the mounter process', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'user', 'db');
  const running = await processesNamed(host, 'openebs-mounter');
  expect(running).not.toEqual([]);
  await host.shellOk(`kill -9 ${running.map((line) => line.split(' ')[0]).join(' ')}`);
  await host.ok('rm', '-f', 'user');
  expect(await runOn(host, 'db', 'echo kept > /data/note; cat /data/note')).toBe('kept');
});

test("a read-only mount of a volume's backing file on the host does not disturb containers", async () => {
  await createVolume(host, 'db');
  const file = `/var/lib${poolFile(host, await statusOf(host, 'db')).slice(host.lib.length)}`;
  await runOn(host, 'db', 'echo kept > /data/note; sync /data/note');
  await host.shellOk(
    `mkdir -p /run/look && mount -o loop,ro,noload ${file} /run/look && cat /run/look/data/note`,
  );
  await startIdle(host, 'user', 'db');
  await inside(host, 'user', 'echo more > /data/more; sync /data/more');
  await host.shellOk('umount /run/look');
  await host.ok('rm', '-f', 'user');
  expect(await runOn(host, 'db', 'cat /data/note /data/more')).toBe('kept\nmore');
});

test('a volume changes between direct and iSCSI access only when no container uses it', async () => {
  await createVolume(host, 'remote', { access: 'iscsi' });
  await startIdle(host, 'user', 'remote');
  expect(await accessOf('remote')).toBe('iscsi');
  await createVolume(host, 'db');
  await startIdle(host, 'first', 'db');
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', 'ACCESS=iscsi');
  await host.ok('plugin', 'enable', 'openebs');
  // A new container shares the existing device.
  await startIdle(host, 'second', 'db');
  expect(await inside(host, 'second', 'echo kept > /data/note; cat /data/note')).toBe('kept');
  expect(await accessOf('db')).toBe('direct');
  await host.ok('rm', '-f', 'first', 'second');
  await startIdle(host, 'third', 'db');
  expect(await accessOf('db')).toBe('iscsi');
  expect(await inside(host, 'third', 'cat /data/note')).toBe('kept');
  await disablePlugin(host);
  await host.ok('plugin', 'set', 'openebs', 'ACCESS=auto');
  await host.ok('plugin', 'enable', 'openebs');
});

test('a target cannot write to a volume that a container uses directly', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'user', 'db');
  const { id } = await statusOf(host, 'db');
  const spec = `/var/lib/openebs/containers/openebs-target-${id}/spec`;
  // Without this line of its spec, the target tries to serve the file.
  await host.shellOk(`sed -i '/^direct/d' ${spec} && docker restart -t 1 openebs-target-${id}`);
  await waitFor('the target logs that the volume is in use', async () => {
    return (await host.docker('logs', `openebs-target-${id}`)).stdout.includes(
      'the host that stores the volume uses it directly',
    );
  });
  await inside(host, 'user', 'echo kept > /data/note; sync /data/note');
  await host.ok('rm', '-f', 'user');
  await waitFor(
    'the volume can be mounted again',
    async () => (await tryOn(host, 'db', 'cat /data/note')).stdout.trim() === 'kept',
  );
});
