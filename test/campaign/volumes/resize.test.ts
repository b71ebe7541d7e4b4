/**
 * Resize and autogrow on real hosts: each file system, on the host with the data and on another one, in use
 * and not.
 */
import { statSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { openebs, withCli } from '../../support/cli.js';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  allocatedBytes,
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  poolFile,
  runOn,
  startWriter,
  statusOf,
  tryOn,
  verifyWritten,
} from '../../support/product.js';
import { canGrowMountedExt4, checkedMib, mibIn, PRINT_MIB, resize, seed } from '../../support/resize.js';
import { untilAsleep } from '../../support/sleep.js';

const MIB = 2 ** 20;
/** Leaves 16 MB free. */
const FILL = 'head -c $(($(stat -f -c "%a * %S" /data) - 16000000)) /dev/zero > /data/fill';

let cluster: Cluster;
let storing: LabHost;
let other: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['resize-a', 'resize-b'], () => ({ ...NO_TRASH, VSM_IDLE: '5s' }), {
    bootScript: withCli(),
  });
  [storing, other] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  for (const host of [other, storing]) await cleanUp(host);
});

afterAll(() => cluster.close());

async function expectNoGrower(host: LabHost): Promise<void> {
  expect(await host.ok('ps', '-a', '--format', '{{.Names}}')).not.toContain('grower');
}

describe.each(['ext4', 'xfs'])('%s', (fs) => {
  describe.each(['here', 'remote'])('%s', (where) => {
    const name = `${fs}-${where}`;
    const hosts = (): [using: LabHost, asking: LabHost] =>
      where === 'here' ? [storing, other] : [other, storing];

    test('grows under a writer that checks its data', async () => {
      const [using, asking] = hosts();
      await createVolume(storing, name, { fs, size: '320M' });
      const writer = await startWriter(using, 'writer', name);
      await writer.waitForPasses(1);
      const said = await resize(asking, name, '1G');
      await writer.waitForPasses();
      const waits = fs === 'ext4' && !(await canGrowMountedExt4(using));
      expect(said.includes('grows at its next mount')).toBe(waits);
      expect((await statusOf(using, name)).resize?.includes('CAP_SYS_RESOURCE') ?? false).toBe(waits);
      expect((await mibIn(using, 'writer')) > 900).toBe(!waits);
      await writer.finish();
      expect(Number(await runOn(using, name, PRINT_MIB))).toBeGreaterThan(900);
      await verifyWritten(using, name);
      const status = await statusOf(using, name);
      expect(status.size).toBe('1 GiB');
      expect(status.error).toBe('');
      expect(status.resize).toBeUndefined();
      await expectNoGrower(using);
    });

    test('grows while nobody uses it', async () => {
      const [using] = hosts();
      const idle = `${name}-idle`;
      await createVolume(storing, idle, { fs, size: '320M' });
      await seed(using, idle);
      expect(await resize(using, idle, '1G')).not.toContain('next mount');
      expect((await statusOf(storing, idle)).resize).toBeUndefined();
      expect(await checkedMib(using, idle)).toBeGreaterThan(900);
    });
  });
});

test.each([
  ['xfs', 'remote'],
  ['xfs', 'here'],
  ['ext4', 'remote'],
])('autogrow extends a nearly full %s up to its limit (%s)', async (fs, where) => {
  const using = where === 'here' ? storing : other;
  const name = `auto-${fs}-${where}`;
  await createVolume(storing, name, { fs, size: '320M', autogrow: '440M' });
  const writer = await startWriter(using, 'writer', name);
  await writer.waitForPasses(1);
  const before = await mibIn(using, 'writer');
  await inside(using, 'writer', FILL);
  const waits = fs === 'ext4' && !(await canGrowMountedExt4(using));
  await waitFor('the volume has grown', async () => {
    const { sizeBytes, resize: left } = await statusOf(using, name);
    return sizeBytes === 440 * MIB && (waits ? left?.includes('next mount') === true : left === undefined);
  });
  await writer.waitForPasses();
  await writer.finish();
  expect(Number(await runOn(using, name, PRINT_MIB))).toBeGreaterThan(before + 100);
  await verifyWritten(using, name);
  expect(await statusOf(storing, name)).toMatchObject({ sizeBytes: 440 * MIB, error: '' });
});

test('a thick volume takes its new space at once, and keeps its size if the pool lacks it', async () => {
  await createVolume(storing, 'thick', { size: '128M', provision: 'thick' });
  const file = poolFile(storing, await statusOf(storing, 'thick'));
  await resize(other, 'thick', '200M');
  await waitFor('it has all of its space', async () => (await allocatedBytes(file)) >= 200 * MIB);
  const refused = await openebs(other, 'volume resize thick 100G');
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('provision=thick needs'));
  expect(await statusOf(storing, 'thick')).toMatchObject({ sizeBytes: 200 * MIB, state: 'ready' });
});

test('a volume grows while its VSM is asleep, and another host then mounts it', async () => {
  await createVolume(storing, 'asleep', { size: '64M' });
  await seed(other, 'asleep');
  await untilAsleep(storing, 'asleep');
  await resize(other, 'asleep', '300M');
  await untilAsleep(storing, 'asleep');
  expect(await checkedMib(other, 'asleep')).toBeGreaterThan(250);
});

test.each([
  ['xfs', 320, '80G'],
  ['ext4', 64, '64G'],
])('an %s of %d MiB grows to its limit, %s, and a larger size changes nothing', async (fs, mib, limit) => {
  const name = `limit-${fs}`;
  await createVolume(storing, name, { fs, size: `${String(mib)}M` });
  await seed(storing, name);
  // The kernel grows a mounted ext4 without such a limit.
  if (fs === 'xfs' || !(await canGrowMountedExt4(storing))) {
    const refused = await openebs(other, `volume resize ${name} 10T`);
    const reason = `can grow only to ${limit.replace('G', ' GiB')}`;
    expect(refused.code).toBe(1);
    expect(refused.stderr).toEqual(expect.stringContaining(reason));
    const status = await statusOf(storing, name);
    expect(status.sizeBytes).toEqual(mib * MIB);
    expect(statSync(poolFile(storing, status)).size).toEqual(mib * MIB);
    expect(status.resize).toBeUndefined();
  }
  await resize(other, name, limit);
  expect(await checkedMib(other, name)).toBeGreaterThan(900 * parseInt(limit));
});

test.each(['ext4', 'xfs'])('%s accepts the smallest step, and the size that it has', async (fs) => {
  const name = `step-${fs}`;
  await createVolume(storing, name, { fs, size: '384M' });
  await seed(storing, name);
  for (const size of ['384M', '393220K', '393220K']) await resize(other, name, size);
  const status = await statusOf(storing, name);
  expect(status.sizeBytes).toEqual(384 * MIB + 4096);
  expect(status.resize).toBeUndefined();
  expect(await checkedMib(other, name)).toBeGreaterThan(300);
});

test('a backing file from before a resize works after the command in the error, and grows with the next resize', async () => {
  await createVolume(storing, 'restored', { size: '100M' });
  await seed(storing, 'restored');
  const file = `/var/lib/openebs/pools/default/${(await statusOf(storing, 'restored')).id}/disk.img`;
  await untilAsleep(storing, 'restored');
  await storing.shellOk(`cp ${file} /var/lib/before-resize.img`);
  await resize(storing, 'restored', '200M');
  await untilAsleep(storing, 'restored');
  await storing.shellOk(`mv /var/lib/before-resize.img ${file}`);
  const { stderr } = await tryOn(storing, 'restored', 'true');
  expect(stderr).toContain('from before a resize');
  await storing.shellOk(/run "(truncate [^"]*)"/.exec(stderr)?.[1] ?? expect.fail(stderr));
  expect(await checkedMib(storing, 'restored')).toBeLessThan(100);
  await resize(storing, 'restored', '300M');
  expect(await checkedMib(other, 'restored')).toBeGreaterThan(250);
});

test('a volume that outgrows its pool promises no more space than the pool has', async () => {
  const pool = '/var/lib/openebs/pools/small';
  await storing.shellOk(`mkdir ${pool} && mount -t tmpfs -o size=800M openebs-volatile ${pool}`);
  await createVolume(storing, 'large', { fs: 'xfs', size: '320M', pool: 'small' });
  const writer = await startWriter(other, 'writer', 'large');
  await resize(storing, 'large', '5G');
  expect(await mibIn(other, 'writer')).toBeGreaterThan(5000);
  const freeMib = async () =>
    Number(await inside(other, 'writer', 'echo $(($(stat -f -c "%a * %S" /data) >> 20))'));
  await waitFor('its free space fits into the pool', async () => {
    const mib = await freeMib();
    return mib > 300 && mib < 700;
  });
  await writer.finish();
});
