/**
 * Snapshots that are taken while pgbench runs contain a database that starts, is consistent, and has every
 * earlier commit.
 */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import { importSoakImage } from '../../soak/image.js';
import { withCli } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  checkedBalances,
  countTransactions,
  pgbench,
  POSTGRES_VOLUME,
  startPostgres,
} from '../../support/pgbench.js';
import { cleanUp, createVolume, NO_TRASH, startProductHost } from '../../support/product.js';
import { makeSharingPool, snapshotFile, snapshotOk } from '../../support/snapshots.js';

const NAMES = ['one', 'two', 'three'];

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'pgbench', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant', '8G');
  await importSoakImage(host);
}, 900_000);

afterEach(() => cleanUp(host));

afterAll(() => host.close());

/**
 * Starts a second server on a copy of the snapshot. Returns its balances, and the number of its transactions.
 */
async function examine(name: string, fs: string): Promise<[string[], number]> {
  const [file, directory] = [await snapshotFile(host, `db@${name}`), '/var/lib/examined'];
  await host.shellOk(`cp --sparse=always ${file} ${directory}.img; mkdir -p ${directory}
    mount -o loop${fs === 'xfs' ? ',nouuid' : ''} ${directory}.img ${directory}; rm ${directory}.img`);
  try {
    await startPostgres(host, 'examined', `${directory}/data`);
    return [await checkedBalances(host, 'examined'), await countTransactions(host, 'examined')];
  } finally {
    await host.shellOk(`docker rm -f examined; umount ${directory}`);
  }
}

test.each([
  { pool: 'instant', fs: 'ext4', access: 'auto' },
  { pool: 'default', fs: 'xfs', access: 'iscsi' },
])('with $fs in the pool $pool', { timeout: 900_000 }, async (options) => {
  await createVolume(host, 'db', { ...POSTGRES_VOLUME, ...options });
  await startPostgres(host, 'db', 'db');
  await pgbench(host, 'db', '-i -q -s 2');
  let failure = '';
  const load = pgbench(host, 'db', '-n -c 4 -R 200 -T 600').catch(
    (reason: unknown) => (failure = String(reason)),
  );
  const committedBefore = new Map<string, number>();
  for (const name of NAMES) {
    const least = (await countTransactions(host, 'db')) + 200;
    await waitFor('pgbench makes progress', async () => (await countTransactions(host, 'db')) >= least);
    committedBefore.set(name, await countTransactions(host, 'db'));
    await snapshotOk(host, `create db ${name} --yes`);
  }
  expect(failure).toBe('');
  await host.ok('rm', '-f', 'db');
  await load;

  for (const [name, committed] of committedBefore) {
    const [balances, transactions] = await examine(name, options.fs);
    expect(balances).toEqual(Array(4).fill(balances[0]));
    expect(transactions).toBeGreaterThanOrEqual(committed);
  }
});
