/** CLUSTER=none: the host stores its state in a local file and runs no etcd. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { createVolume, inside, startIdle, startProductHost, statusOf } from '../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'alone' }, { CLUSTER: 'none' });
});

afterAll(async () => {
  await host.close();
});

test('a volume works without etcd, and its container restarts with the data after a power failure', async () => {
  await createVolume(host, 'db', { size: '200M' });
  await startIdle(host, 'user', 'db', '--restart', 'always');
  await inside(host, 'user', 'echo kept > /data/note; sync /data/note');
  await host.reboot();
  await waitFor(
    'the container runs again and has its data',
    async () => (await inside(host, 'user', 'cat /data/note')) === 'kept',
    { timeoutMs: LONG_WAIT_MS, ignoreErrors: true },
  );
  expect(await statusOf(host, 'db')).toMatchObject({ state: 'ready', error: '' });
  expect(await host.ok('ps', '-aq', '--filter', 'label=openebs.role=etcd')).toBe('');
  await host.ok('rm', '-f', 'user');
  await host.ok('volume', 'rm', 'db');
});
