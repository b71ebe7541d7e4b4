/** Data that had the whole disk meets no new limit when `project protect` has converted it. */
import { afterAll, beforeAll, expect } from 'vitest';
import { Application, idleService, startApplicationHost } from '../../support/applications.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { runOn, statusOf } from '../../support/product.js';
import { createSequence } from '../../support/sequence.js';

const [MIB, GIB] = [2 ** 20, 2 ** 30];
const POOLS = '/var/lib/openebs/pools';
/** More than an ext4 of the default size has inodes. */
const FILES = 70_000;

let host: LabHost;
let shop: Application;
const step = createSequence();

async function addPool(name: string, size: string): Promise<void> {
  await host.shellOk(`truncate -s ${size} /var/lib/${name}.img; mkfs.xfs -q /var/lib/${name}.img
    mkdir ${POOLS}/${name}; mount -o loop,discard /var/lib/${name}.img ${POOLS}/${name}`);
}

const printFree = (directory: string) => `echo $(($(stat -f -c '%a * %S' ${directory})))`;
const freeIn = async (directory: string) => Number(await shop.inside('app', printFree(directory)));

beforeAll(async () => {
  host = await startApplicationHost('growth', { DEFAULT_SIZE: '1G' });
  await addPool('small', '3G');
  shop = new Application(host, 'shop');
  await shop.write({
    'compose.yaml': {
      services: { app: idleService({ volumes: ['./data:/data', 'db:/db'] }) },
      volumes: { db: {} },
    },
    'data/page': 'text\n',
  });
  await shop.run('docker compose up -d');
  await shop.inside('app', 'echo row >/db/table');
});

afterAll(() => host.close());

step('a directory and a local volume get more files than a volume of the default size', async () => {
  await shop.run('docker openebs project protect shop -o pool=small --yes -o backup=none');
  for (const directory of ['/data', '/db'])
    await shop.inside(
      'app',
      `mkdir ${directory}/m; cd ${directory}/m; for n in $(seq ${String(FILES)}); do : >$n; done`,
    );
  await shop.inside('app', 'rm -r /data/m /db/m');
});

step(
  'a writer at full speed gets "no space" only when the disk is nearly full, and loses nothing',
  async () => {
    const write = '! tr "\\0" x </dev/zero >/data/big';
    expect(await shop.inside('app', `exec 2>&1; ${write}; sync /data/big`)).toContain(
      'No space left on device',
    );
    const written = Number(await shop.inside('app', 'stat -c %s /data/big'));
    const left = Number(await host.shellOk(printFree(`${POOLS}/small`)));
    expect(written).toBeGreaterThan(2 * GIB);
    expect(left).toBeLessThan(800 * MIB);
    await shop.run('docker compose stop; docker compose start');
    expect(await shop.inside('app', 'tr -d x </data/big | wc -c; cat /data/page /db/table')).toBe(
      '0\ntext\nrow',
    );
    await shop.inside('app', 'rm /data/big');
    await waitFor('the other volume has the space', async () => (await freeIn('/db')) > 512 * MIB);
    await shop.inside('app', 'echo more >>/db/table; sync /db/table');
  },
);

step('the volumes follow a disk that becomes larger, while they are mounted', async () => {
  await host.shellOk(`truncate -s 200G /var/lib/small.img
    losetup -c "$(findmnt -no SOURCE ${POOLS}/small)"; xfs_growfs ${POOLS}/small`);
  for (const directory of ['/data', '/db'])
    await waitFor(`${directory} has grown`, async () => (await freeIn(directory)) > 199 * GIB);
  expect(await statusOf(host, 'shop_data')).toMatchObject({ sizeBytes: 200 * GIB, error: '' });
});

step('a restored volume has the size of its new disk, unless the user gives one', async () => {
  await addPool('large', '8T');
  await shop.run(`mkdir /srv/backups; docker openebs backup repo add nas /srv/backups
    docker openebs backup create shop_db
    docker openebs backup restore shop_db --as copy --pool large
    docker openebs backup restore shop_db --as limited --pool large --size 1G`);
  expect(Number(await runOn(host, 'copy', printFree('/data')))).toBeGreaterThan(8000 * GIB);
  const used = await runOn(host, 'copy', 'df -B1 --output=used /data | tail -n 1');
  expect(Number(used)).toBeLessThan(512 * MIB);
  expect(await statusOf(host, 'limited')).toMatchObject({ sizeBytes: GIB, autogrowBytes: 0 });
});
