/** No create and no write fails because of the trash, whatever takes the space of a pool. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { LabHost } from '../../support/lab.js';
import { cleanUp, createVolume, runOn, startProductHost } from '../../support/product.js';
import { deletedNames, emptyTrash, untilDeleted } from '../../support/trash.js';

const POOLS = '/var/lib/openebs/pools';

let host: LabHost;
let pools = 0;

beforeAll(async () => {
  host = await startProductHost({ name: 'trash-space' });
});

afterEach(async () => {
  await cleanUp(host);
  await emptyTrash(host);
});

afterAll(() => host.close());

/** Returns the name of a new pool on a disk of 1 GiB. */
async function newPool(fs: string, mkfsOptions = ''): Promise<string> {
  const pool = `${fs}-${String(++pools)}`;
  const image = `/var/lib/${pool}.img`;
  await host.shellOk(`truncate -s 1G ${image} && mkfs.${fs} -q ${mkfsOptions} ${image} >/dev/null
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

const write = (mib: number) => `dd if=/dev/zero of=/data/big bs=1M count=${String(mib)} conv=fsync`;

test.each(['ext4', 'xfs', 'btrfs'])(
  'a pool on %s purges the oldest volume for a thick one, and the next for writes',
  async (fs) => {
    const pool = await newPool(fs);
    await fillTrash(pool, '280M', 'oldest', 'newer');
    await expect(createThick(pool, 'huge', '2G')).rejects.toThrow('available');
    expect(await deletedNames(host)).toEqual(['newer', 'oldest']);
    await createThick(pool, 'thick', '350M');
    await untilDeleted(host, 'newer');
    await createVolume(host, 'thin', { pool });
    await runOn(host, 'thin', write(220));
    await untilDeleted(host);
  },
);

test('each of several thick volumes that are created at once gets its space', async () => {
  const pool = await newPool('ext4');
  await fillTrash(pool, '220M', 'one', 'two', 'three');
  await Promise.all(['aa', 'bb', 'cc'].map((name) => createThick(pool, name, '200M')));
});

test.each(['ext4', 'xfs', 'btrfs'])(
  'a volume is created in a pool on %s that another program has filled',
  async (fs) => {
    const pool = await newPool(fs);
    await fillTrash(pool, '280M', 'oldest', 'newer');
    // All at once, so that the plugin cannot make room before. It also takes most of what ext4 keeps for root.
    await host.shellOk(`cd ${POOLS}/${pool}
    fallocate -l $(( $(stat -f -c '%a * %S' .) + ${fs === 'ext4' ? '40' : '-4'} * 1048576 )) foreign`);
    await createVolume(host, 'new', { pool, size: '100M' });
    await runOn(host, 'new', write(20));
    await untilDeleted(host, 'newer');
  },
);

test('a volume is created in a pool whose last inodes the trash has', async () => {
  const pool = await newPool('ext4', '-N 128');
  await fillTrash(pool, '64M', 'one', 'two', 'three');
  await host.shellOk(`cd ${POOLS}/${pool}; n=0; while touch foreign-$n; do n=$((n + 1)); done`);
  await createVolume(host, 'new', { pool, size: '100M' });
  await runOn(host, 'new', write(1));
});
