/** Resize and autogrow on real hosts: each file system, on the host with the data and on another one, in use and not. */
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
  poolFile,
  runOn,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';
import { canGrowMountedExt4, mibIn, PRINT_MIB, resize } from '../../support/resize.js';

const MIB = 2 ** 20;
const SEED = 'head -c 4M /dev/urandom > /data/seed; sha256sum /data/seed > /data/sum';
const CHECK = 'sha256sum --quiet -c /data/sum';
/** Leaves 16 MB free. */
const FILL = 'head -c $(($(stat -f -c "%a * %S" /data) - 16000000)) /dev/zero > /data/fill';

let cluster: Cluster;
let storing: LabHost;
let other: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['resize-a', 'resize-b'], () => ({}), { bootScript: withCli() });
  [storing, other] = cluster.hosts as [LabHost, LabHost];
});

afterEach(async () => {
  for (const host of [other, storing]) await cleanUp(host);
});

afterAll(() => cluster.close());

async function expectNoGrower(host: LabHost): Promise<void> {
  expect(await host.ok('ps', '-a', '--format', '{{.Names}}')).not.toContain('grower');
}

describe.each(['ext4', 'xfs', 'btrfs'])('%s', (fs) => {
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
      expect([status.size, status.error, status.resize]).toEqual(['1 GiB', '', undefined]);
      await expectNoGrower(using);
    });

    test('grows while nobody uses it', async () => {
      const [using] = hosts();
      const idle = `${name}-idle`;
      await createVolume(storing, idle, { fs, size: '320M' });
      await runOn(using, idle, SEED);
      expect(await resize(using, idle, '1G')).not.toContain('next mount');
      expect((await statusOf(storing, idle)).resize).toBeUndefined();
      expect(Number(await runOn(using, idle, `${CHECK}; ${PRINT_MIB}`))).toBeGreaterThan(900);
    });
  });
});

test.each([
  ['xfs', 'remote'],
  ['btrfs', 'here'],
  ['ext4', 'remote'],
])('autogrow extends a nearly full %s up to its limit (%s)', async (fs, where) => {
  const using = where === 'here' ? storing : other;
  const name = `auto-${fs}`;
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
  await createVolume(storing, 'thick', { size: '32M', provision: 'thick' });
  const file = poolFile(storing, await statusOf(storing, 'thick'));
  await resize(other, 'thick', '200M');
  await waitFor('it has all of its space', async () => (await allocatedBytes(file)) >= 200 * MIB);
  const refused = await openebs(other, 'volume resize thick 15T');
  expect([refused.code, refused.stderr]).toEqual([1, expect.stringContaining('provision=thick needs')]);
  expect(await statusOf(storing, 'thick')).toMatchObject({ sizeBytes: 200 * MIB, state: 'ready' });
});

test('a volume that outgrows its pool promises no more space than the pool has', async () => {
  const pool = '/var/lib/openebs/pools/small';
  await storing.shellOk(`mkdir ${pool} && mount -t tmpfs -o size=800M pool ${pool}`);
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
