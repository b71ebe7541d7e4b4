/** Checks what Docker shows to users about their volumes, and not only what the driver answers. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  createVolume,
  inside,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  cleanUp,
} from '../../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'told' });
});

afterEach(async () => {
  await cleanUp(host);
});

afterAll(async () => {
  await host.close();
});

/**
 * Runs a command in a new container with the volume at this directory. `command` begins with the image, or
 * with options before it.
 */
function runAt(volume: string, directory: string, ...command: string[]): Promise<string> {
  const run = ['run', '--rm', '--network', 'none', '-v', `${volume}:${directory}`];
  return host.ok(...run, ...command);
}

test('a new volume gets its owner and mode from its options, or else from the directory of the image', async () => {
  await createVolume(host, 'given', { uid: '1000', mode: '0750' });
  await runAt('given', '/data', '--user', '1000', 'lab-content', 'touch', '/data/x');
  expect(await runAt('given', '/data', 'lab-content', 'stat', '-c', '%u %g %a', '/data')).toBe('1000 0 750');
  // Later changes by containers are kept.
  await runAt('given', '/data', 'lab', 'chown', '7:7', '/data');
  expect(await runAt('given', '/data', 'lab-content', 'stat', '-c', '%u %g', '/data')).toBe('7 7');

  await createVolume(host, 'empty', { uid: '1000' });
  await runAt('empty', '/var', 'lab', 'chmod', '711', '/var');
  expect(await runAt('empty', '/nowhere', 'lab', 'stat', '-c', '%u %a', '/nowhere')).toBe('1000 711');
  for (let run = 0; run < 3; run += 1)
    await runAt('empty', '/var', '--user', '1000', 'lab', 'sh', '-c', 'touch /var/x && rm /var/x');

  // A restored backup has old times.
  await createVolume(host, 'restored', { uid: '1000', mode: '0755' });
  const restore = 'mkdir /new/d; chown 999:999 /new; chmod 700 /new; touch -d 2001-01-01 /new/d /new';
  await runAt('restored', '/new', 'lab', 'sh', '-c', restore);
  expect(await runAt('restored', '/data', 'lab-content', 'stat', '-c', '%u %g %a', '/data')).toBe(
    '999 999 700',
  );

  await createVolume(host, 'part', { uid: '1000' });
  expect(await runAt('part', '/data/sub', 'lab-content', 'stat', '-c', '%u %g', '/data/sub')).toBe(
    '1000 1234',
  );
  await createVolume(host, 'plain');
  expect(await runAt('plain', '/data/sub', 'lab-content', 'stat', '-c', '%u %g', '/data/sub')).toBe(
    '1234 1234',
  );
});

test('Docker reports success for a repeated create with other options, but the volume does not change', async () => {
  await createVolume(host, 'db', { size: '100M' });
  await createVolume(host, 'db', { size: '200M' });
  expect((await statusOf(host, 'db')).size).toBe('100 MiB');
});

test('the mountpoint that Docker shows exists on the host', async () => {
  await createVolume(host, 'db');
  expect(await host.ok('volume', 'inspect', '-f', '{{.Mountpoint}}', 'db')).toBe('');
  await startIdle(host, 'user', 'db');
  await inside(host, 'user', 'echo kept > /data/file');
  const mountpoint = await host.ok('volume', 'inspect', '-f', '{{.Mountpoint}}', 'db');
  expect(await host.shellOk(`cat ${mountpoint}/file`)).toBe('kept');
  expect(await host.ok('volume', 'ls', '-f', 'name=db', '--format', '{{.Mountpoint}}')).toBe(mountpoint);
});

test('the status and the metrics show that a volume has no space or no inodes left', async () => {
  await createVolume(host, 'data', { size: '64M' });
  await createVolume(host, 'files', { size: '64M', mkfs: '-N 64' });
  await host.ok(
    ...['run', '-d', '--name', 'user', '--network', 'none', '-v', 'data:/data', '-v', 'files:/files', 'lab'],
  );
  await inside(host, 'user', 'dd if=/dev/zero of=/data/all bs=64k 2>/dev/null || true; sync');
  await inside(host, 'user', 'n=0; while touch /files/$n 2>/dev/null; do n=$((n + 1)); done');
  const waitForError = (volume: string, text: string) =>
    waitFor(`the status of volume ${volume} contains "${text}"`, async () => {
      const { error } = await statusOf(host, volume);
      if (error.includes(text)) return true;
      return expect.fail(error);
    });
  await waitForError('data', 'volume data is full (64 MiB)');
  await waitForError('files', 'the maximum of its file system');
  const metrics = await askAdmin(host, '/metrics');
  expect(metrics).toMatch(/openebs_volume_free_bytes\{volume="data"\} \d{1,6}\n/);
  expect(metrics).toContain('openebs_volume_free_files{volume="files"} 0');
  expect(metrics).toMatch(/openebs_pool_free_bytes\{pool="default"\} \d{8,}/);
  await inside(host, 'user', 'rm /data/all /files/1');
  for (const volume of ['data', 'files'])
    await waitFor(
      `the status of volume ${volume} reports no error`,
      async () => (await statusOf(host, volume)).error === '',
    );
  expect(await runOn(host, 'data', 'ls /data')).toBe('');
});
