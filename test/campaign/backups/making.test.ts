/** Backups on one real host: each file system, crashes, labels, projects and schedules. */
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { addRepository, startRestServer } from '../../support/backup-servers.js';
import {
  addLocalRepository,
  backUp,
  expectNoBackupRemains,
  lastOperationEnded,
  type LocalRepository,
  untilUploading,
} from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { ComposeProject } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { killAndWait, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  cleanUp,
  createVolume,
  inside,
  NO_TRASH,
  runOn,
  startIdle,
  untilUsable,
} from '../../support/product.js';
import { makeSharingPool, POOLS } from '../../support/snapshots.js';

const FILE_SYSTEMS = ['ext4', 'xfs'];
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

const idOf = (volume: string) => host.ok('volume', 'inspect', '--format', '{{.Status.id}}', volume);
const backingFileOf = async (volume: string) => `${POOLS}/default/${await idOf(volume)}/disk.img`;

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

test('a restored volume adds almost nothing to the repository', async () => {
  await createVolume(host, 'lost', { size: '64M' });
  await runOn(host, 'lost', 'head -c 5000000 /dev/urandom > /data/big');
  await backUp(host, 'lost');
  await host.ok('volume', 'rm', 'lost');
  await openebsOk(host, 'backup restore lost');
  expect((await backUp(host, 'lost')).backups[0]?.addedBytes).toBeLessThan(10_000);
});

test.skipIf(whyNoConda !== null)(
  'a backup that lacks a file is not listed, also after a kill and in an append-only repository',
  async () => {
    const server = await startRestServer(host);
    await server.stop();
    await server.start('--append-only');
    await addRepository(host, 'vault', server);
    await createVolume(host, 'rotten', { fs: 'ext4', size: '300M' });
    // A file with more than four extents lists them in a block of its own. Without that block, each read
    // fails.
    const scatter =
      'for at in 0 2 4 6 8 10; do dd if=/dev/urandom of=/data/file bs=4k count=1 seek=$at; done';
    await runOn(host, 'rotten', scatter);
    const file = await backingFileOf('rotten');
    await host.shellOk(`flock ${file} true
      at=$(debugfs -R 'stat /data/file' ${file} | sed -n 's/.*(ETB0):\\([0-9]*\\).*/\\1/p')
      dd if=/dev/zero of=${file} bs=4k count=1 seek=$at conv=notrunc,fsync`);
    await killAt(host, 'after incomplete backup', () =>
      openebs(host, 'backup create rotten --repo vault --yes'),
    );
    const { error, state } = await lastOperationEnded(host);
    expect(state).toBe('failed');
    expect(error).toEqual(expect.stringContaining('cannot read "/file": input/output error'));
    // Each of the two runs has left a backup. The killed one has left no mark: only its number of files shows
    // that it is incomplete.
    expect(await host.shellOk(`ls ${server.directory}/cluster/snapshots | wc -l`)).toBe('3');
    expect(await openebs(host, 'backup ls -q --repo vault')).toMatchObject({
      code: 0,
      stdout: '',
      stderr: expect.stringContaining('2 incomplete backups') as string,
    });
    await openebsOk(host, 'backup repo rm vault --yes');
    await server.stop();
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
  const file = await backingFileOf('damaged');
  await host.shellOk(`flock ${file} dd if=/dev/zero of=${file} bs=1M count=1 conv=notrunc`);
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
  expect(await fileIn('labeled', 'dump')).toBe('12');
  expect(await inside(host, 'app', 'ls /data')).toBe('');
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
    expect(await lastOperationEnded(host)).toMatchObject({ state: 'succeeded' });
    expect(await fileIn('killed', 'note')).toBe(point);
  },
);

test('a kill of the job and of the plugin during the upload leaves no device', async () => {
  await createVolume(host, 'slow', { fs: 'xfs', size: '300M' });
  await runOn(host, 'slow', 'head -c 20000000 /dev/urandom > /data/big');
  await openebsOk(host, 'backup repo update main --limit-upload 10K');
  const killWhileReading = async (kill: () => Promise<unknown>) => {
    const pid = await untilUploading(host);
    expect(await host.shellOk(`ls /proc/${pid}/root/dev`)).not.toContain('loop');
    const device = await host.shellOk(`sed -n 's|^/dev/\\(loop[0-9]*\\) /data .*|\\1|p' /proc/${pid}/mounts`);
    // Other lab hosts share the loop devices of this machine, so the device may have its next user already.
    const use = () => host.shellOk(`cat /sys/block/${device}/diskseq 2>/dev/null || true`);
    const before = await use();
    await kill();
    await waitFor('the device is free', async () => (await use()) !== before);
  };
  const command = openebs(host, 'backup create slow --yes');
  await killWhileReading(async () => host.ok('kill', await host.ok('ps', '-qf', 'name=openebs-job-')));
  await killWhileReading(async () => {
    await openebsOk(host, 'backup repo update main --limit-upload 0');
    await killAndWait(host);
  });
  await command;
  expect(await lastOperationEnded(host)).toMatchObject({ state: 'succeeded' });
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
  expect(await lastOperationEnded(host)).toMatchObject({ kind: 'scheduled backup', state: 'succeeded' });
  const files = await repository.run('restic ls -l --host project-shop latest');
  expect(files).toMatch(/^-rw-r----- +5 +6 .*shop\/db\.env$/m);
  expect(await repository.run('restic find db.conf')).toMatch(/\/data\/(\S+\/)?db\.conf/);
  expect(await repository.run('restic dump --host shop_data latest /openebs/volume.json')).toContain(
    '"com.docker.compose.project": "shop"',
  );

  await shop.run(`${compose} down -t 1`);
  expect(
    (await backUp(host, '--project shop')).backups.map(({ name }) => name.split('-')[0]).toSorted(),
  ).toEqual(['shop_data', 'shop_db.conf', 'shop_files', 'shop_logs', 'shop_shop']);
  expect(await repository.run(`restic dump --host project-shop latest /files${shop.directory}/db.env`)).toBe(
    'PASSWORD=secret',
  );

  // Not even root can read this file.
  await shop.run('ln -sf /sys/class/net/lo/speed db.env');
  expect((await openebs(host, 'backup create --project shop --yes')).stderr).toMatch(
    /the files of the volumes are saved, but .*cannot read \S+\/db\.env/,
  );
});

test('a schedule removes its own old backups with their data, and none of another cluster', async () => {
  await createVolume(host, 'kept', { size: '64M' });
  const id = await idOf('kept');
  for (const [day, source] of [id, 'elsewhere', id].entries()) {
    const place = `periods=daily,sequence=${String(day)},due=2020-01-0${String(day + 1)}T00:00:00Z`;
    const tags = `openebs,type=volume,kind=schedule,lineage=${id},source=${source},run=old-${String(day)},${place}`;
    await repository.run(`head -c 1M /dev/urandom | restic backup --stdin --host kept --tag ${tags}`);
  }
  const packs = async () => (await repository.run('find $RESTIC_REPOSITORY/data -type f')).split('\n');
  const before = await packs();
  await openebsOk(host, 'volume update kept -o backup=daily:2');
  expect((await openebs(host, 'backup repo rm main')).stderr).toContain('in use by volume kept');
  await waitFor(
    'the schedule has made a backup',
    async () => (await host.ok('volume', 'inspect', 'kept')).includes('lastBackupAt'),
    { everyMs: 2000 },
  );
  expect(await lastOperationEnded(host)).toMatchObject({ state: 'succeeded', remarks: [] });
  const left = await repository.run('restic snapshots --json --host kept');
  expect(left.match(/run=old-\d/g)).toEqual(['run=old-1', 'run=old-2']);
  expect(await packs()).not.toEqual(expect.arrayContaining(before));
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
