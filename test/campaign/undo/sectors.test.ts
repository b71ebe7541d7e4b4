/**
 * Volumes have sectors of 4,096 bytes, so their loop devices keep direct I/O when their files share blocks.
 */
import { basename } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
} from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/default';
let host: LabHost;

beforeAll(async () => {
  const bootScript = `
    mkdir -p ${POOL}
    truncate -s 20G /var/lib/disk
    mkfs.xfs -q /var/lib/disk
    mount -o loop /var/lib/disk ${POOL}`;
  host = await startProductHost({ name: 'sectors', bootScript }, NO_TRASH);
});

afterEach(() => cleanUp(host));

afterAll(() => host.close());

/** Returns the sector size of the device that the container has at /data, and whether it uses direct I/O. */
async function deviceOf(container: string): Promise<string[]> {
  const device = await inside(host, container, `grep ' /data ' /proc/mounts | cut -d ' ' -f 1`);
  const facts = await host.shellOk(
    `cd /sys/block/${basename(device)}; cat queue/logical_block_size loop/dio`,
  );
  return facts.trim().split('\n');
}

test.each(['ext4', 'xfs'])('%s keeps direct I/O after its file has shared its blocks', async (fs) => {
  await createVolume(host, 'db', { fs });
  await runOn(host, 'db', 'echo kept > /data/note');
  const { id } = await statusOf(host, 'db');
  await host.shellOk(`cp --reflink=always ${POOL}/${id}/disk.img ${POOL}/copy`);
  await startIdle(host, 'app', 'db');
  expect(await deviceOf('app')).toEqual(['4096', '1']);
  expect(await inside(host, 'app', 'cat /data/note')).toBe('kept');
});

test.each([
  [{ fs: 'xfs', access: 'iscsi' }, '4096'],
  [{ fs: 'ext4', access: 'iscsi', mkfs: '-b 1024' }, '512'],
  [{ fs: 'xfs', mkfs: '-s size=512' }, '512'],
])('a volume with %j has sectors of %s bytes', async (options, sectorBytes) => {
  await createVolume(host, 'db', options);
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'echo kept > /data/note; sync /data/note');
  expect(await deviceOf('app')).toEqual([sectorBytes, '1']);
});
