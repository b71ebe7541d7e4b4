/**
 * Compares PostgreSQL on a volume, directly and over iSCSI, and in a directory that `project protect` has
 * converted, with Docker's local driver: a plain directory on the same disk. A volume in a pool on XFS is
 * compared with a plain directory on XFS. `protect` ends with a snapshot, and a commit into a block that a
 * snapshot has costs more. So `rewritten` is a protected directory whose log was written once since then.
 */
import { afterAll, beforeAll, test } from 'vitest';
import { importSoakImage, postgresPrograms as bin } from '../soak/image.js';
import { Application, startApplicationHost } from '../support/applications.js';
import { waitFor } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import { pgbench, POSTGRES_VOLUME, startPostgres } from '../support/pgbench.js';
import { createVolume, inside, NO_TRASH } from '../support/product.js';
import { heldMsOf, makeSharingPool, takeSnapshot } from '../support/snapshots.js';
import { atLeast, atMost, hasLongFigures, median, pairedMedian, report, sized } from './table.js';

const DRIVERS = ['local', 'openebs', 'iscsi', 'protected', 'rewritten', 'xfs', 'local-xfs'] as const;
/** Many short rounds in turn, and their median: the speed of a shared machine changes within seconds. */
const SECONDS = 1;
const ROUNDS = sized(13, 1);
/** Unit: 100,000 accounts. */
const SCALE = sized(10, 1);
let host: LabHost;

const server = `
  [ -d /data/db ] || ${bin}/initdb --pgdata=/data/db --no-locale --encoding=UTF8 --auth=trust >/dev/null
  exec ${bin}/postgres -D /data/db -c listen_addresses= -c unix_socket_directories=/tmp -c shared_buffers=256MB`;

beforeAll(async () => {
  host = await startApplicationHost('postgres', NO_TRASH);
  await importSoakImage(host);
});

afterAll(async () => {
  await host.close();
  report('postgres');
});

/** Starts the database of a driver, in a container of that name, and fills it. */
async function startDatabase(driver: (typeof DRIVERS)[number]): Promise<void> {
  const project = new Application(host, driver);
  const isDirectory = driver === 'protected' || driver === 'rewritten';
  const db = {
    image: 'soak',
    pull_policy: 'never',
    container_name: driver,
    user: '1234',
    network_mode: 'none',
    shm_size: '300M',
    stop_signal: 'SIGINT',
    command: ['sh', '-ec', server],
    volumes: [isDirectory ? './data:/data' : 'data:/data'],
  };
  const volumes = isDirectory ? {} : { data: { name: `on-${driver}`, external: true } };
  await project.write({ 'compose.yaml': { services: { db }, volumes } });
  await project.run('docker compose run --rm -T --user 0 db chown 1234 /data; docker compose up -d');
  const untilReady = () =>
    waitFor('the database answers', async () => {
      return (await host.docker('exec', driver, `${bin}/pg_isready`, '-h', '/tmp')).code === 0;
    });
  await untilReady();
  await inside(host, driver, `${bin}/pgbench -h /tmp -i -q -s ${String(SCALE)} postgres 2>/dev/null`);
  // Otherwise the first rounds would compete with the writing of these tables.
  await inside(host, driver, `${bin}/psql -h /tmp -c checkpoint postgres`);
  if (!isDirectory) return;
  await project.run('docker openebs project protect --yes --convert ./data -o backup=none');
  await untilReady();
  if (driver === 'rewritten') await rewriteLog(driver);
}

/** A switch writes the rest of a file of the log, and a checkpoint lets PostgreSQL use the files again. */
async function rewriteLog(container: string): Promise<void> {
  const psql = (statement: string) =>
    inside(host, container, `${bin}/psql -h /tmp -Atc '${statement}' postgres`);
  const files = Number(await psql('select count(*) from pg_ls_waldir()'));
  for (let file = 0; file < files; file += 1) await psql('select txid_current(), pg_switch_wal()');
  await psql('checkpoint');
}

test('measures transactions per second', async () => {
  await host.ok('volume', 'create', 'on-local');
  await createVolume(host, 'on-openebs', { size: '5G' });
  await createVolume(host, 'on-iscsi', { size: '5G', access: 'iscsi' });
  await makeSharingPool(host, 'xfs', '20G');
  await createVolume(host, 'on-xfs', { size: '5G', pool: 'xfs' });
  await host.shellOk(`truncate -s 20G /var/lib/plain.img; mkfs.xfs -q /var/lib/plain.img
    mkdir /var/lib/plain; mount -o loop /var/lib/plain.img /var/lib/plain
    docker volume create -o type=none -o o=bind -o device=/var/lib/plain on-local-xfs`);
  await Promise.all(DRIVERS.map(startDatabase));
  for (const clients of [1, 8]) {
    const rates: Record<(typeof DRIVERS)[number], number[]> = {
      local: [],
      openebs: [],
      iscsi: [],
      protected: [],
      rewritten: [],
      xfs: [],
      'local-xfs': [],
    };
    for (let round = 0; round < ROUNDS; round += 1) {
      for (const driver of DRIVERS) {
        const run = `${bin}/pgbench -h /tmp -n -c ${String(clients)} -j 2 -T ${String(SECONDS)} postgres 2>/dev/null`;
        rates[driver].push(Number(/tps = ([\d.]+)/.exec(await inside(host, driver, run))?.[1]));
      }
    }
    for (const [name, own, percent, plain] of [
      ['PostgreSQL', rates.openebs, 90, rates.local],
      ['PostgreSQL in a pool on XFS', rates.xfs, 90, rates['local-xfs']],
      ['PostgreSQL over iSCSI', rates.iscsi, 60, rates.local],
      ['PostgreSQL in a protected directory', rates.protected, 85, rates.local],
      ['PostgreSQL in a protected directory whose log is rewritten', rates.rewritten, 85, rates.local],
    ] as const) {
      const local = pairedMedian(own, plain);
      atLeast(`${name}, ${String(clients)} client${clients > 1 ? 's' : ''}`, median(own), {
        goal: (percent / 100) * local,
        unit: 'tps',
        yardstick: `${String(percent)} % of a volume of the local driver (${local.toFixed(0)})`,
      });
    }
  }
});

test.runIf(hasLongFigures)(
  'measures how long a snapshot holds a database whose data is in many pieces',
  async () => {
    await makeSharingPool(host, 'instant', '20G');
    await createVolume(host, 'aged', { ...POSTGRES_VOLUME, size: '10G', pool: 'instant' });
    await startPostgres(host, 'aged', 'aged');
    await pgbench(host, 'aged', `-i -q -s ${String(SCALE)}`);
    for (let round = 0; round < sized(10, 0); round += 1) {
      await takeSnapshot(host, 'aged', `s${String(round)}`);
      await pgbench(host, 'aged', '-n -c 8 -j 2 -T 10');
    }
    await takeSnapshot(host, 'aged', 'last');
    const limit = { goal: 1000, unit: 'ms', yardstick: '' };
    atMost(
      'writers held after ten snapshots with pgbench between them',
      await heldMsOf(host, 'aged@last'),
      limit,
    );
  },
);
