/**
 * Measures snapshots, backups and the rollback of a project, on the host with the data. postgres.bench.ts and
 * copy.bench.ts have more figures.
 */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { addLocalRepository, backUp, type LocalRepository } from '../support/backups.js';
import { withCli } from '../support/cli.js';
import { ComposeProject } from '../support/compose-project.js';
import { LONG_WAIT_MS, sleep } from '../support/exec.js';
import type { LabHost } from '../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  startIdle,
  startProductHost,
  statusOf,
} from '../support/product.js';
import { heldMsOf, makeSharingPool, takeSnapshot } from '../support/snapshots.js';
import { atLeast, atMost, BULK_MIB, median, report, sized, timedMs } from './table.js';

const ROUNDS = sized(5, 1);
const DATA_MIB = sized(1024, 8);
const FILE_MIB = sized(64, 8);
let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startProductHost({ name: 'snapshot-bench', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant', '20G');
  repository = await addLocalRepository(host);
});

afterAll(async () => {
  await host.close();
  report('snapshots');
});

interface BackupTimes {
  readonly firstMs: number;
  readonly fixedMs: number;
}

function rateOf(rounds: readonly BackupTimes[]): number {
  const shortest = (which: keyof BackupTimes) => Math.min(...rounds.map((one) => one[which]));
  return (BULK_MIB * 1000) / Math.max(1, shortest('firstMs') - shortest('fixedMs'));
}

/**
 * Compares the rate for `BULK_MIB` of new files in a directory with that of plain restic. Each is without its
 * fixed cost: the time of a second backup, which finds no change. A delay of either time would distort their
 * difference, so the shortest ones of all rounds count.
 */
async function reportBackup(figure: string, words: string, directory: string): Promise<void> {
  const timeTwice = async (backup: () => Promise<unknown>) => ({
    firstMs: await timedMs(backup),
    fixedMs: await timedMs(backup),
  });
  // Direct writes keep the files out of the page cache, which a snapshot could not use.
  const write = `dd if=/dev/urandom of=${directory}/$n bs=1M count=${String(FILE_MIB)} iflag=fullblock oflag=direct`;
  const [own, plain]: [BackupTimes[], BackupTimes[]] = [[], []];
  for (let round = 0; round < sized(4, 1); round += 1) {
    await host.shellOk(`for n in $(seq ${String(BULK_MIB / FILE_MIB)}); do ${write}; done`);
    own.push(await timeTwice(() => backUp(host, words)));
    await repository.run(`rm -rf /var/lib/plain; restic -r /var/lib/plain init
      for file in ${directory}/*; do dd if=$file iflag=nocache count=0; done`);
    plain.push(await timeTwice(() => repository.run(`cd ${directory}; restic -r /var/lib/plain backup .`)));
  }
  atLeast(figure, rateOf(own), {
    unit: 'MiB/s',
    goal: 0.9 * rateOf(plain),
    yardstick: `90 % of plain restic (${rateOf(plain).toFixed(0)} MiB/s)`,
  });
}

// Compares it with the update that it undoes.
test('measures the rollback of three services', async () => {
  onTestFinished(() => cleanUp(host));
  const shop = new ComposeProject(host, 'srv');
  const names = ['db', 'cache', 'web'].slice(0, sized(3, 1));
  const serviceOf = (name: string) => ({
    image: 'lab',
    environment: ['VERSION=${VERSION}'],
    volumes: [`${name}:/data`],
  });
  shop.write('docker-compose.yml', {
    services: Object.fromEntries(names.map((name) => [name, serviceOf(name)])),
    volumes: Object.fromEntries(
      names.map((name) => [
        name,
        { driver: 'openebs:latest', driver_opts: { size: '64M', pool: 'instant' } },
      ]),
    ),
  });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  shop.write('.env', 'VERSION=1\n');
  await shop.run(`${compose} up -d; docker openebs snapshot create -p shop --yes`);
  const [updates, rollbacks]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(3, 1); round += 1) {
    shop.write('.env', 'VERSION=2\n');
    updates.push(await timedMs(() => shop.run(`${compose} up -d`)));
    rollbacks.push(await timedMs(() => shop.run('docker openebs snapshot rollback -p shop --yes')));
  }
  atMost('rollback of a project of three services', median(rollbacks), {
    unit: 'ms',
    goal: 2 * median(updates),
    yardstick: `twice compose up (${median(updates).toFixed(0)} ms)`,
  });
});

test('measures a snapshot that shares blocks', async () => {
  await createVolume(host, 'shared', { size: '10G', pool: 'instant' });
  await startIdle(host, 'shared', 'shared');
  await inside(host, 'shared', `dd if=/dev/urandom of=/data/file bs=1M count=${String(DATA_MIB)} conv=fsync`);
  const [total, held]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `s${String(round)}`;
    await inside(host, 'shared', 'date > /data/note');
    total.push(await timedMs(() => takeSnapshot(host, 'shared', name)));
    held.push(await heldMsOf(host, `shared@${name}`));
  }
  atMost('snapshot of a mounted 10 GiB volume', median(total), { goal: 200, unit: 'ms', yardstick: 'fixed' });
  atMost('writers held, fresh volume', median(held), { goal: 100, unit: 'ms', yardstick: 'fixed' });
});

test('measures a clone of the first of these snapshots', async () => {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) {
    const name = `clone${String(round)}`;
    times.push(await timedMs(() => createVolume(host, name, { size: '10G', from: 'shared@s0' })));
    expect(await statusOf(host, name)).toMatchObject({ state: 'ready' });
  }
  atMost('clone of a snapshot of 10 GiB, ready to mount', median(times), {
    goal: 1000,
    unit: 'ms',
    yardstick: 'fixed',
  });
});

// The container notes the time ten times a second, so its longest pause is the stop.
test('measures the stop of project protect, and the backup of a directory beside plain restic', async () => {
  const shop = new ComposeProject(host, 'protected');
  const command = ['sh', '-c', 'while :; do cat /proc/uptime >> /media/times; sleep 0.1; done'];
  const app = { image: 'lab', command, stop_signal: 'SIGKILL', volumes: ['db:/data', './media:/media'] };
  shop.write('docker-compose.yml', { services: { app }, volumes: { db: {} } });
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  const fill = (file: string, mib: number) =>
    shop.run(
      `${compose} exec -T app dd if=/dev/urandom of=${file} bs=1M count=${String(mib)} iflag=fullblock oflag=direct`,
    );
  await shop.run(`${compose} up -d`);
  await fill('/data/file', sized(2048, 8));
  await shop.run(': > media/times; docker openebs project protect shop --yes -o pool=instant -o backup=none');
  const times = shop.read('media/times').trim().split('\n').map(Number.parseFloat);
  const pauses = times.slice(1).map((time, index) => time - times[index]!);
  atMost('stop of a quiet project with 2 GiB by protect', Math.max(...pauses), {
    goal: 10,
    unit: 's',
    yardstick: 'fixed',
  });

  await shop.run(`${compose} down -v; docker openebs project prune shop --yes; rm docker-compose*.yml`);
  const library = new ComposeProject(host, 'library');
  library.write('docker-compose.yml', { services: { app: { image: 'lab', volumes: ['./media:/media'] } } });
  await library.run(`${compose} -p library up -d; date >media/first`);
  await backUp(host, '--project library');
  await reportBackup('first backup of a directory', '--project library', `${library.directory}/media`);
  // A night later, the plugin checks again which repository it has.
  await sleep(sized(31_000, 0));
  const fixedMs = await timedMs(() => backUp(host, '--project library'));
  atMost('backup of a directory: fixed cost', fixedMs / 1000, { goal: 3, unit: 's', yardstick: 'fixed' });
  await library.run(`${compose} -p library down; rm -r media`);
});

// Each write to a shared block splits an extent of the backing file, and a reflink takes time for each
// extent.
test('measures a snapshot after scattered writes', async () => {
  const [mib, writes] = [sized(2048, 8), sized(50_000, 50)];
  await createVolume(host, 'scattered', { size: '4G', pool: 'instant' });
  await startIdle(host, 'scattered', 'scattered');
  await inside(host, 'scattered', `dd if=/dev/zero of=/data/file bs=1M count=${String(mib)} oflag=direct`);
  await takeSnapshot(host, 'scattered', 'before');
  const file = `/proc/${await host.ok('inspect', '--format', '{{.State.Pid}}', 'scattered')}/root/data/file`;
  const scatter = `open my $file, "+<", shift; for (1 .. ${String(writes)}) { sysseek $file, 4096 * int(rand ${String(mib * 256)}), 0; syswrite $file, "x" x 4096 }`;
  await host.shellOk(`perl -e '${scatter}' ${file}; sync ${file}`, { timeoutMs: LONG_WAIT_MS });
  await takeSnapshot(host, 'scattered', 'after');
  atMost('writers held, after 50,000 scattered writes', await heldMsOf(host, 'scattered@after'), {
    goal: 1000,
    unit: 'ms',
    yardstick: 'fixed',
  });
  await host.shellOk('docker rm -f scattered; docker volume rm scattered', { timeoutMs: LONG_WAIT_MS });
});

test('measures a backup beside plain restic', async () => {
  await createVolume(host, 'saved', { size: '10G', pool: 'instant' });
  await startIdle(host, 'saved', 'saved');
  const directory = `/proc/${await host.ok('inspect', '--format', '{{.State.Pid}}', 'saved')}/root/data`;
  await reportBackup('first backup of a volume in use', 'saved', directory);
  const storedBytes = async () => Number.parseInt(await repository.run('du -sb $RESTIC_REPOSITORY'));
  const before = await storedBytes();
  await backUp(host, 'saved');
  atMost('second backup of an unchanged volume: added', ((await storedBytes()) - before) / 1000, {
    goal: 1000,
    unit: 'kB',
    yardstick: 'fixed',
  });
});
