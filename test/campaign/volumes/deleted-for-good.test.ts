/**
 * Data that returned after its record is gone would stay for ever, because the plugin only reports such data.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { openebsOk, withCli } from '../../support/cli.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, startProductHost, statusOf } from '../../support/product.js';

const POOL = '/var/lib/openebs/pools/disk';
let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'deleted', bootScript: withCli() });
  // On a disk of its own, no sync of etcd or Docker saves a deletion by chance.
  await host.shellOk(`
    truncate -s 1G /var/lib/disk; mkfs.ext4 -q /var/lib/disk
    mkdir -p ${POOL}; mount -o loop,commit=600 /var/lib/disk ${POOL}`);
});

afterAll(() => host.close());

/** Lists the backing files that the disk would have after a power failure. */
const filesOnDisk = () =>
  host.shellOk(`
    cd /var/lib; cp --sparse=always disk copy; mkdir -p copied; mount -o loop copy copied
    find copied -name disk.img; umount copied; rm copy`);

test.each([
  ['a volume', false],
  ['a volume in the trash', true],
])('the deletion of %s is on the disk when the command ends', async (_what, isTrashed) => {
  await createVolume(host, 'db', { pool: 'disk', size: '32M' });
  expect(await filesOnDisk()).toContain('disk.img');
  const { id } = await statusOf(host, 'db');
  if (isTrashed) await host.ok('volume', 'rm', 'db');
  await openebsOk(host, `volume rm --now ${isTrashed ? id : 'db'}`);
  expect(await filesOnDisk()).toBe('');
});
