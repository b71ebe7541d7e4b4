/**
 * Hourly snapshots of a busy PostgreSQL on XFS skip no hour, although each write to a shared block fragments
 * its data. The test sets the plugin's clock, so an hour lasts as long as its writes and its snapshot.
 *
 * By default, the writes make more fragments than a schedule allows. For a month, set `WEAR_HOURS=720` and
 * `WEAR_GIB=10`. `WEAR_UPDATES` is the number of rows that change in an hour.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { importSoakImage, postgresPrograms } from '../../soak/image.js';
import { openebsOk, withCli } from '../../support/cli.js';
import { killAndWait } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { POSTGRES_VOLUME, sql, startPostgres } from '../../support/pgbench.js';
import { enablePluginClock, setPluginClock } from '../../support/plugin-clock.js';
import { createVolume, installPlugin, NO_TRASH, statusOf } from '../../support/product.js';
import { heldMsOf, makeSharingPool, POOLS, snapshotsOf } from '../../support/snapshots.js';

const HOURS = Number(process.env['WEAR_HOURS'] ?? 10);
const GIB = Number(process.env['WEAR_GIB'] ?? 2);
const UPDATES = Number(process.env['WEAR_UPDATES'] ?? 20_000);

const REPORT_EVERY = Math.ceil(HOURS / 60);
const HOUR_MS = 3_600_000;
const SLOW_MS = GIB * 600_000;
/** Each unit has 15 MiB. */
const SCALE = Math.round((GIB * 1024) / 15);
/** With more, a schedule skips on XFS. */
const MAX_EXTENTS = 157_000;
/** With more, the plugin begins to cure. */
const CURED_EXTENTS = 77_000;
const ROWS_PER_TRANSACTION = 20;
/** Like TPC-B, but with many accounts in each transaction, which compresses the time. */
const TRANSACTION = `BEGIN;
${`\\set aid random(1, 100000 * :scale)
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;
`.repeat(ROWS_PER_TRANSACTION)}END;`;

let host: LabHost;
let updatedRows = 0;

beforeAll(async () => {
  host = await startLabHost({ name: 'wear', bootScript: withCli(), plugin: true });
  await enablePluginClock(host, Date.now(), 500);
  await installPlugin(host, { settings: NO_TRASH });
  await makeSharingPool(host, 'instant', `${String(10 * GIB)}G`);
  await importSoakImage(host);
  await createVolume(host, 'db', { ...POSTGRES_VOLUME, pool: 'instant', size: `${String(2 * GIB + 2)}G` });
  await startPostgres(host, 'db', 'db');
  // These only take time: the test cuts no power, and its tables hardly grow.
  for (const setting of ['full_page_writes', 'synchronous_commit', 'autovacuum'])
    await sql(host, 'db', `alter system set ${setting} = off`);
  await sql(host, 'db', 'select pg_reload_conf()');
  await inDatabase(`pgbench -h /tmp -i -q -I dtGp -s ${String(SCALE)} postgres`);
}, 2 * SLOW_MS);

afterAll(() => host.close());

function inDatabase(command: string, input = ''): Promise<string> {
  return host.shellOk(`docker exec -i db ${postgresPrograms}/${command}`, { input, timeoutMs: SLOW_MS });
}

/** With one client, because two could deadlock. */
async function update(rows: number): Promise<void> {
  const transactions = Math.ceil(rows / ROWS_PER_TRANSACTION);
  await inDatabase(
    `pgbench -h /tmp -n -M prepared -f - -s ${String(SCALE)} -t ${String(transactions)} postgres`,
    TRANSACTION,
  );
  updatedRows += transactions * ROWS_PER_TRANSACTION;
}

async function countExtents(): Promise<number> {
  const { id } = await statusOf(host, 'db');
  const printed = await host.shellOk(`xfs_io -r -c stat ${POOLS}/instant/${id}/disk.img`);
  return Number(/nextents = (\d+)/.exec(printed)?.[1]);
}

/** Returns the name of the snapshot of the hour that begins at this time. */
function awaitSnapshot(startMs: number): Promise<string> {
  const find = async () => {
    const { skippedSnapshot } = (await statusOf(host, 'db')) as { skippedSnapshot?: string };
    if (skippedSnapshot !== undefined) throw new Error(`skipped ${skippedSnapshot}`);
    return (await snapshotsOf(host, 'db')).find(({ createdAt }) => Date.parse(createdAt) >= startMs)?.name;
  };
  return waitFor('the hour has its snapshot', find, { everyMs: 400, timeoutMs: SLOW_MS });
}

test('hourly snapshots under pgbench skip none', { timeout: HOURS * SLOW_MS }, async () => {
  const firstMs = Math.ceil(Date.now() / HOUR_MS) * HOUR_MS;
  setPluginClock(host, firstMs);
  await openebsOk(host, 'volume update db -o snapshots=hourly:3');
  await awaitSnapshot(firstMs);
  for (let hour = 1; hour <= HOURS; hour += 1) {
    // The writes go on during the cure and the snapshot.
    const load = update(UPDATES);
    setPluginClock(host, firstMs + hour * HOUR_MS);
    const [name] = await Promise.all([awaitSnapshot(firstMs + hour * HOUR_MS), load]);
    if (hour % REPORT_EVERY !== 0) continue;
    await inDatabase('psql -h /tmp -d postgres -c checkpoint');
    const [extents, heldMs] = [await countExtents(), await heldMsOf(host, `db@${name}`)];
    console.log(JSON.stringify({ hour, extents, heldMs }));
  }
  expect(await countExtents()).toBeLessThan(MAX_EXTENTS);
});

test(
  'the cure also runs between snapshots, after a kill, and changes no data',
  { timeout: 4 * SLOW_MS },
  async () => {
    await openebsOk(host, 'volume update db -o snapshots=none');
    await host.shellOk('docker openebs snapshot create db last --yes', { timeoutMs: SLOW_MS });
    do {
      await update(UPDATES);
      await inDatabase('psql -h /tmp -d postgres -c checkpoint');
    } while ((await countExtents()) < 1.2 * CURED_EXTENTS);
    // A new process checks the volume at once.
    await killAndWait(host);
    const isCuring = async () => (await host.shell('pgrep -f "openebs-mounter [d]efragment"')).code === 0;
    await waitFor('the cure has begun', isCuring, { everyMs: 500, timeoutMs: SLOW_MS });
    await killAndWait(host);
    await update(UPDATES / 4);
    const isCured = async () => (await countExtents()) < CURED_EXTENTS;
    await waitFor('the fragments are cured', isCured, { everyMs: 2000, timeoutMs: SLOW_MS });

    // A new mount reads from the disk.
    await host.shellOk('docker stop -t 120 db; docker rm db', { timeoutMs: SLOW_MS });
    await startPostgres(host, 'db', 'db');
    await inDatabase('pg_amcheck -h /tmp --install-missing -d postgres');
    const sum = await inDatabase(
      'psql -h /tmp -d postgres -qAt',
      'select sum(abalance) from pgbench_accounts',
    );
    expect(Number(sum)).toBe(updatedRows);
  },
);
