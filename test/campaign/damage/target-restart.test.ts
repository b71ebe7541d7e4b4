import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  verifyWritten,
  type Writer,
} from '../../support/product.js';

let host: LabHost;
let target: string;
let writer: Writer;

beforeAll(async () => {
  // When a user restarts a target, it drains first. This setting limits the drain to 10 s instead of 90 s.
  host = await startProductHost({ name: 'target' }, { DRAIN_TIMEOUT: '10s', ACCESS: 'iscsi' });
  await createVolume(host, 'loaded');
  target = `openebs-target-${(await statusOf(host, 'loaded')).id}`;
  writer = await startWriter(host, 'writer', 'loaded');
  await writer.waitForPasses(1);
});

afterAll(async () => {
  await host.close();
});

function isTargetRunning(): Promise<boolean> {
  return host.ok('inspect', '--format', '{{.State.Running}}', target).then((state) => state === 'true');
}

test('a writer waits without errors while its target restarts', async () => {
  for (const wait of [['-t', '1'], ['-t', '1'], []]) {
    await host.ok('restart', ...wait, target);
    await writer.waitForPasses();
  }
});

test('a target whose process is killed restarts automatically', async () => {
  const pid = await host.ok('inspect', '--format', '{{.State.Pid}}', target);
  await host.shellOk(`kill -KILL ${pid}`);
  await waitFor('the target runs again', isTargetRunning, { ignoreErrors: true });
  await writer.waitForPasses();
});

test('a target that a user kills or removes is restarted', async () => {
  await host.ok('kill', target);
  await waitFor('the target runs again', isTargetRunning, { ignoreErrors: true });
  await writer.waitForPasses();
  await host.ok('rm', '-f', target);
  await waitFor('the target exists again', isTargetRunning, { ignoreErrors: true });
  await writer.waitForPasses();
});

test('a target that dies together with containerd is restarted, even if the engine still reports it as running', async () => {
  const startedAt = () => host.docker('inspect', '--format', '{{.State.StartedAt}}', target);
  const id = await host.ok('inspect', '--format', '{{.Id}}', target);
  const before = (await startedAt()).stdout;
  await host.shellOk(`kill -KILL $(pgrep -x containerd) $(pgrep -f 'containerd-shi[m].* -id ${id}')`);
  const isAnother = async () => {
    const { code, stdout } = await startedAt();
    return code === 0 && stdout !== before;
  };
  await waitFor('the target has restarted', isAnother, { timeoutMs: LONG_WAIT_MS });
  await writer.waitForPasses();
});

test('all written data is intact after the restarts of the target', async () => {
  await writer.finish();
  await host.ok('rm', 'writer');
  await verifyWritten(host, 'loaded');
  await host.ok('volume', 'rm', 'loaded');
});

test('the next container uses a backing file that was restored while nobody used the volume', async () => {
  await createVolume(host, 'restored', { size: '100M' });
  await runOn(host, 'restored', 'echo before > /data/note');
  const isFree = async () => (await statusOf(host, 'restored')).attachedTo === '';
  await waitFor('the volume is detached', isFree);
  const { id } = await statusOf(host, 'restored');
  await host.shellOk(`cd /var/lib/openebs/pools/default/${id} && cp -a disk.img new && mv new disk.img`);
  expect(await runOn(host, 'restored', 'cat /data/note; echo after > /data/note; sync')).toBe('before');
  await waitFor('the volume is detached again', isFree);
  await host.ok('restart', '-t', '1', `openebs-target-${id}`);
  expect(await runOn(host, 'restored', 'cat /data/note')).toBe('after');
  await host.ok('volume', 'rm', 'restored');
});

/**
 * Returns the device number of the file system with the loop device's backing file: "" if that file system is
 * dead, and null if the loop device is free. It searches the list of devices in use: if losetup is asked for
 * a single device, it prints that device even if it is free.
 */
async function backing(device: string): Promise<string | null> {
  const listed = await host.shellOk('losetup --noheadings --list --output NAME,BACK-MAJ:MIN');
  for (const line of listed.split('\n')) {
    const [name, number = ''] = line.trim().split(/\s+/);
    if (name === device) return number;
  }
  return null;
}

test('a killed initiator leaves no loop device behind, and the volume works again', async () => {
  await createVolume(host, 'cut');
  await startIdle(host, 'user', 'cut');
  const initiator = `openebs-initiator-${(await statusOf(host, 'cut')).id}`;
  const note = await host.shellOk(`cat /var/lib/openebs/containers/${initiator}/device`);
  const [device = '', bound = ''] = note.split(' ');
  expect(await backing(device)).toBe(bound);
  const pid = await host.ok('inspect', '--format', '{{.State.Pid}}', initiator);
  await host.shellOk(`kill -KILL ${pid}`);
  await waitFor(
    'the initiator runs again',
    async () =>
      (await host.ok('inspect', '--format', '{{.State.Running}} {{.State.Pid}}', initiator)) !==
      `true ${pid}`,
    { ignoreErrors: true },
  );
  await host.ok('rm', '-f', 'user');
  await runOn(host, 'cut', 'echo works > /data/again');
  await host.ok('volume', 'rm', 'cut');
  // Another process can already use the device for something else.
  await waitFor(
    'its loop device is free',
    async () => !['', bound].includes((await backing(device)) ?? 'free'),
    { ignoreErrors: true },
  );
});
