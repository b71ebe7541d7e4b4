/** The trash keeps its space until writes need it, and no write fails because of it. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { cleanUp, createVolume, inside, runOn, startIdle, startProductHost } from '../../support/product.js';
import { deletedNames, deletedVolumes, emptyTrash, untilDeleted } from '../../support/trash.js';

const POOLS = '/var/lib/openebs/pools';

let host: LabHost;
let pools = 0;

beforeAll(async () => {
  host = await startProductHost({ name: 'trash-space', bootScript: withCli() });
});

afterEach(async () => {
  await cleanUp(host);
  await emptyTrash(host);
});

afterAll(() => host.close());

/** Returns the name of a new pool on a disk of its own. */
async function newPool(fs: string, size = '1G', mkfsOptions = ''): Promise<string> {
  const pool = `${fs}-${String(++pools)}`;
  const image = `/var/lib/${pool}.img`;
  await host.shellOk(`truncate -s ${size} ${image} && mkfs.${fs} -q ${mkfsOptions} ${image} >/dev/null
    mkdir ${POOLS}/${pool} && mount -o loop,discard ${image} ${POOLS}/${pool}`);
  return pool;
}

function createThick(pool: string, name: string, size: string): Promise<void> {
  return createVolume(host, name, { pool, size, provision: 'thick' });
}

async function fillTrash(pool: string, size: string, ...names: string[]): Promise<void> {
  for (const name of names) {
    await createThick(pool, name, size);
    await host.ok('volume', 'rm', name);
  }
  expect(await deletedNames(host)).toEqual(names.toReversed());
}

/**
 * Prints how many bytes of the volume may wait in memory. A purge lowers that below 1 MiB, to slow the
 * writers down.
 */
const UNWRITTEN_LIMIT = `cat /sys/dev/block/$(grep ' /data ' /proc/self/mountinfo | cut -d' ' -f3)/bdi/max_bytes`;

const write = (mib: number) => `dd if=/dev/zero of=/data/big bs=1M count=${String(mib)} conv=fsync`;

test('a removed volume stays beside idle volumes, and while their writes fit', async () => {
  await openebsOk(host, 'pool create small --size 2G');
  for (const name of ['other', 'db', 'new']) await createVolume(host, name, { pool: 'small' });
  await startIdle(host, 'idle', 'other');
  await runOn(host, 'db', `${write(500)}; echo kept > /data/note`);
  await host.ok('volume', 'rm', 'db');
  await runOn(host, 'new', write(700));
  await openebsOk(host, 'volume restore db');
  expect(await runOn(host, 'db', 'cat /data/note')).toBe('kept');
});

test.each(['ext4', 'xfs'])(
  'an idle volume with %s on a disk without space for it purges nothing, and its first write does',
  async (fs) => {
    const pool = await newPool('xfs', '2G');
    await fillTrash(pool, '700M', 'kept');
    await createVolume(host, 'thin', { pool, fs, size: '2G' });
    await host.shellOk(`cd ${POOLS}/${pool}
      fallocate -l $(( $(stat -f -c '%a * %S' .) - 128 * 1048576 )) foreign`);
    // A mount is answered after the plugin has planned the space of the disk.
    for (const container of ['idle', 'second']) await startIdle(host, container, 'thin');
    await host.ok('restart', '-t', '0', 'idle', 'second');
    expect(await deletedNames(host)).toEqual(['kept']);
    await inside(host, 'idle', write(5));
    await inside(host, 'idle', `${write(5)} seek=5`);
    await untilDeleted(host);
  },
);

test.each(['ext4', 'xfs', 'btrfs'])(
  'a pool on %s refuses a thick volume, purges the oldest volume for a fast writer, and reports that',
  async (fs) => {
    const pool = await newPool(fs, '2G');
    await fillTrash(pool, '700M', `oldest-${fs}`, 'newer');
    await expect(createThick(pool, 'thick', '600M')).rejects.toThrow('volume rm --now ID');
    await createVolume(host, 'thin', { pool });
    await startIdle(host, 'idle', 'thin');
    expect(await deletedNames(host)).toEqual(['newer', `oldest-${fs}`]);
    await runOn(host, 'thin', write(500));
    expect(await deletedNames(host)).not.toContain(`oldest-${fs}`);
    await waitFor('the writers have their speed back', async () => {
      return Number(await inside(host, 'idle', UNWRITTEN_LIMIT)) > 2 ** 20;
    });
    const why = `pool ${pool} was running out of space during writes to thin`;
    await waitFor('the purge is reported', async () => {
      expect((await openebs(host, 'status')).stdout).toContain(why);
      expect(await openebsOk(host, 'events --since 10m --action purge')).toContain(`oldest-${fs}`);
      return true;
    });
    expect((await openebs(host, `volume restore oldest-${fs}`)).stderr).toContain(why);
  },
);

test('a create in a full pool names the trash, and works after its advice was followed', async () => {
  const pool = await newPool('xfs');
  await fillTrash(pool, '280M', 'oldest', 'newer');
  await host.shellOk(`cd ${POOLS}/${pool}
    fallocate -l $(( $(stat -f -c '%a * %S' .) - 100 * 1048576 )) foreign`);
  await expect(createVolume(host, 'new', { pool, size: '100M' })).rejects.toThrow('volume rm --now ID');
  const [newer] = await deletedVolumes(host);
  await openebsOk(host, `volume rm --now ${newer?.id ?? ''}`);
  await createVolume(host, 'new', { pool, size: '100M' });
  await runOn(host, 'new', write(20));
  expect(await deletedNames(host)).toEqual(['oldest']);
});

test.each(['ext4', 'xfs', 'btrfs'])('a disk with %s that another program has filled purges', async (fs) => {
  const pool = await newPool(fs);
  await fillTrash(pool, '280M', 'oldest', 'newer');
  // All at once, so that the plugin cannot make room before. It also takes most of what ext4 keeps for root.
  await host.shellOk(`cd ${POOLS}/${pool}
    fallocate -l $(( $(stat -f -c '%a * %S' .) + ${fs === 'ext4' ? '40' : '-4'} * 1048576 )) foreign`);
  await untilDeleted(host, 'newer');
});

test('a create in a pool without free inodes names the trash, and works after its advice was followed', async () => {
  const pool = await newPool('ext4', '1G', '-N 128');
  await fillTrash(pool, '64M', 'one', 'two', 'three');
  await host.shellOk(`cd ${POOLS}/${pool}; n=0; while touch foreign-$n; do n=$((n + 1)); done`);
  await expect(createVolume(host, 'new', { pool, size: '100M' })).rejects.toThrow('volume rm --now ID');
  expect(await deletedNames(host)).toEqual(['three', 'two', 'one']);
  await emptyTrash(host);
  await createVolume(host, 'new', { pool, size: '100M' });
  await runOn(host, 'new', write(1));
});
