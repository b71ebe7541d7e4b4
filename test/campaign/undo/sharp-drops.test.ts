/**
 * Retention keeps the last snapshot before a sharp drop (lib/sharp-drops.ts). So real snapshots must show
 * such a drop.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { dataBytesOf, type Snapshot } from '../../../src/dataplane/pools/snapshots.js';
import { sharpDrops } from '../../../src/lib/sharp-drops.js';
import { withCli } from '../../support/cli.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, inside, startIdle, startProductHost } from '../../support/product.js';
import { snapshotOk } from '../../support/snapshots.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'drops', bootScript: withCli() });
});

afterAll(() => host.close());

test.each([
  ['ext4', { size: '10G' }, 3],
  ['thick', { size: '200M', provision: 'thick' }, 3],
  ['xfs', { size: '1G', fs: 'xfs' }, 100],
])('the snapshots of an emptied volume show the drop, mounted or not: %s', async (name, options, mib) => {
  const fill = `dd if=/dev/urandom of=/data/file bs=1M count=${String(mib)} conv=fsync`;
  await createVolume(host, name, options);
  await startIdle(host, name, name);
  await inside(host, name, fill);
  await snapshotOk(host, `create --yes ${name} full`);
  await inside(host, name, 'rm /data/file');
  await snapshotOk(host, `create --yes ${name} empty`);
  await inside(host, name, fill);
  await snapshotOk(host, `create --yes ${name} refilled`);
  await inside(host, name, 'rm /data/file');
  await host.ok('rm', '--force', name);
  await snapshotOk(host, `create --yes ${name} stopped`);
  const all = ['full', 'empty', 'refilled', 'stopped'].map((one) => `${name}@${one}`).join(' ');
  const snapshots = JSON.parse(await snapshotOk(host, `inspect ${all}`)) as Snapshot[];
  const dropsIn = (some: Snapshot[]) => sharpDrops(some, dataBytesOf).map(({ before }) => before.name);
  const sizes = JSON.stringify(snapshots.map(({ allocatedBytes, dataBytes }) => [allocatedBytes, dataBytes]));
  expect(dropsIn(snapshots.slice(0, 2)), sizes).toEqual(['full']);
  expect(dropsIn(snapshots.slice(2)), sizes).toEqual(['refilled']);
});
