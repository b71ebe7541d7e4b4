/** Backups on one real host: each file system, crashes, labels, projects and schedules. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { OperationsMessage } from '../../../src/admin/messages.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  type LocalRepository,
} from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { ComposeProject } from '../../support/compose-project.js';
import { killAndWait, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  askAdmin,
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  untilUsable,
} from '../../support/product.js';
import { makeSharingPool, POOLS } from '../../support/snapshots.js';

const FILE_SYSTEMS = ['ext4', 'xfs', 'btrfs'];
const OFFEN = 'docker-volume-backup';
let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startCrashHost({ name: 'making', bootScript: withCli() }, NO_TRASH);
  await makeSharingPool(host, 'instant');
  repository = await addLocalRepository(host);
});

afterEach(async () => {
  await expectNoBackupRemains(host);
  await cleanUp(host);
});

afterAll(() => host.close());

const fileIn = (volume: string, file: string) =>
  repository.run(`restic dump --host ${volume} latest /data/${file}`);

function lastOperationEnded() {
  const ended = async () => {
    const last = (JSON.parse(await askAdmin(host, '/v1/operations')) as OperationsMessage).operations.at(-1);
    return last?.state !== 'running' && last;
  };
  return waitFor('the backup has ended', ended, { ignoreErrors: true });
}

test.each(FILE_SYSTEMS)(
  '%s is backed up beside its mounted origin, and then only its changes',
  async (fs) => {
    const name = `live-${fs}`;
    await createVolume(host, name, { fs, size: '300M', pool: 'instant' });
    await startIdle(host, 'app', name);
    await inside(
      host,
      'app',
      'cd /data; head -c 5000000 /dev/urandom > big; for n in $(seq 200); do mkdir $n; echo $n > $n/file; done',
    );
    expect((await backUp(host, name)).backups[0]?.addedBytes).toBeGreaterThan(5e6);
    expect((await backUp(host, name)).backups[0]?.addedBytes).toBeLessThan(10_000);
    expect(await fileIn(name, '200/file')).toBe('200');
    await inside(host, 'app', 'echo still writable > /data/note; sync /data/note');
  },
);

test('a volume that was never mounted has an empty backup, with its owner', async () => {
  await createVolume(host, 'unused', { size: '64M', uid: '7', mode: '0750' });
  await backUp(host, 'unused');
  expect(await repository.run('restic ls -l --host unused latest /data')).toMatch(
    /\ndrwxr-x--- +7 .* \/data$/,
  );
});

test('a volume whose file system is damaged has no backup', async () => {
  await createVolume(host, 'damaged', { size: '64M' });
  await runOn(host, 'damaged', 'true');
  const id = await host.ok('volume', 'inspect', '--format', '{{.Status.id}}', 'damaged');
  await host.shellOk(
    `flock ${POOLS}/default/${id}/disk.img dd if=/dev/zero of=${POOLS}/default/${id}/disk.img bs=1M count=1 conv=notrunc`,
  );
  expect((await openebs(host, 'backup create damaged')).stderr).toContain('cannot mount its file system');
  expect(await repository.run('restic snapshots --json --host damaged')).toBe('[]');
});

test('a container with the labels dumps, stops and runs again', async () => {
  await createVolume(host, 'labeled', { size: '64M', mode: '0777' });
  const labels = [
    'stop-during-backup=true',
    'archive-pre=id -u > /data/dump',
    'archive-pre.user=12',
    'archive-post=rm /data/dump',
  ];
  await startIdle(
    host,
    'app',
    'labeled',
    '--stop-timeout=1',
    ...labels.map((label) => `--label=${OFFEN}.${label}`),
  );
  const startedAt = () => host.ok('inspect', '--format', '{{.State.StartedAt}}', 'app');
  const before = await startedAt();
  expect(await backUp(host, 'labeled')).toMatchObject({ notes: [] });
  expect([await fileIn('labeled', 'dump'), await inside(host, 'app', 'ls /data')]).toEqual(['12', '']);
  expect(await startedAt()).not.toBe(before);
  await startIdle(host, 'failing', 'labeled', `--label=${OFFEN}.exec-pre=exit 3`);
  expect((await openebs(host, 'backup create labeled')).stderr).toContain(
    'container failing has failed (exit code 3)',
  );
});

test.each<FailPoint>(['after snapshot freeze', 'after private snapshot'])(
  'a backup survives a kill %s',
  async (point) => {
    await createVolume(host, 'killed', { size: '64M' });
    await startIdle(host, 'app', 'killed');
    await inside(host, 'app', `echo ${point} > /data/note`);
    await killAt(host, point, () => openebs(host, 'backup create killed'));
    expect(await lastOperationEnded()).toMatchObject({ state: 'succeeded' });
    expect(await fileIn('killed', 'note')).toBe(point);
  },
);

test('a kill of the job and of the plugin during the upload leaves no device', async () => {
  await createVolume(host, 'slow', { fs: 'btrfs', size: '300M' });
  await runOn(host, 'slow', 'head -c 20000000 /dev/urandom > /data/big');
  await openebsOk(host, 'backup repo update main --limit-upload 100K');
  // Other lab hosts share the loop devices of this machine.
  const reading = `for job in $(docker ps -q --filter name=openebs-job-); do
    device=$(docker exec $job sed -n 's/ \\/data .*//p' /proc/mounts)
    [ -z "$device" ] || echo $job $(basename $device) $(cat /sys/block/$(basename $device)/diskseq); done 2>/dev/null; true`;
  const killWhileReading = async (kill: (job: string) => Promise<unknown>) => {
    const isReading = async () => /^(\w+) (loop\d+) (\d+)$/.exec(await host.shellOk(reading)) ?? false;
    const [, job = '', device = '', use = ''] = await waitFor('a job reads the snapshot', isReading);
    await kill(job);
    await waitFor(
      'the device is free',
      async () => (await host.shellOk(`cat /sys/block/${device}/diskseq`)) !== use,
    );
  };
  const command = openebs(host, 'backup create slow');
  await killWhileReading((job) => host.ok('kill', job));
  await killWhileReading(async () => {
    await openebsOk(host, 'backup repo update main --limit-upload 0');
    await killAndWait(host);
  });
  await command;
  expect(await lastOperationEnded()).toMatchObject({ state: 'succeeded' });
  expect(await repository.run('restic dump --host slow latest /data/big | wc -c')).toBe('20000000');
});

test('a schedule backs up a project with its files, and so does the command', async () => {
  const shop = new ComposeProject(host, 'srv');
  const volume = { driver: 'openebs:latest', driver_opts: { size: '64M' } };
  const db = {
    image: 'lab',
    env_file: ['db.env'],
    volumes: ['data:/data', 'files:/files', './db.conf:/db.conf', './logs:/logs'],
  };
  shop.write('docker-compose.yml', { services: { db }, volumes: { data: volume, files: volume } });
  shop.write('db.env', 'PASSWORD=secret');
  shop.write('real.conf', 'linked');
  const compose = (await shop.try('docker compose version')).code === 0 ? 'docker compose' : 'docker-compose';
  await shop.run(`ln -s $PWD/real.conf db.conf; chown 5:6 db.env; chmod 640 db.env; ${compose} up -d`);
  await openebsOk(host, 'backup default backup=daily:7');
  const hasBackup = async () =>
    (await repository.run('restic snapshots --json --host project-shop')) !== '[]';
  await waitFor('the schedule has made a backup', hasBackup, { timeoutMs: LONG_WAIT_MS, everyMs: 5000 });
  await openebsOk(host, 'backup default backup=none');
  expect(await lastOperationEnded()).toMatchObject({ kind: 'scheduled backup', state: 'succeeded' });
  const files = await repository.run('restic ls -l --host project-shop latest');
  expect(files).toMatch(/^-rw-r----- +5 +6 .*shop\/db\.env$/m);
  expect(files).toMatch(/ 6 \S+ \S+ \S+shop\/db\.conf$/m);
  expect(await repository.run('restic dump --host shop_data latest /openebs/volume.json')).toContain(
    '"com.docker.compose.project": "shop"',
  );

  await shop.run(`${compose} down -t 1`);
  expect(await backUp(host, '--project shop')).toMatchObject({
    backups: [{ name: 'shop_data' }, { name: 'shop_files' }],
  });
  expect(await repository.run(`restic dump --host project-shop latest /files${shop.directory}/db.env`)).toBe(
    'PASSWORD=secret',
  );
});

// It comes last, because the pool `instant` does not come back.
test('after a power failure, a backup has what only the journal of its volume has', async () => {
  for (const fs of FILE_SYSTEMS) {
    await createVolume(host, `crashed-${fs}`, { fs, size: '300M' });
    await startIdle(host, fs, `crashed-${fs}`);
  }
  for (const fs of FILE_SYSTEMS) await inside(host, fs, 'echo synced > /data/note; sync /data/note');
  await host.reboot();
  await untilUsable(host);
  for (const fs of FILE_SYSTEMS) {
    await backUp(host, `crashed-${fs}`);
    expect(await fileIn(`crashed-${fs}`, 'note'), fs).toBe('synced');
  }
});
