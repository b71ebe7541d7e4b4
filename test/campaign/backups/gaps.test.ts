/** A backup or a restore that is not what the user has asked for must not end as a success. */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addLocalRepository, type LocalRepository } from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { createVolume, runOn } from '../../support/product.js';

const PROJECT = 'com.docker.compose.project';

let host: LabHost;
let repository: LocalRepository;

beforeAll(async () => {
  host = await startCrashHost({ name: 'gaps', bootScript: withCli() }, { CLUSTER: 'none' });
  repository = await addLocalRepository(host);
}, 900_000);

afterAll(() => host.close());

async function createIn(project: string, volume: string): Promise<void> {
  await host.shellOk(`docker volume create -d openebs -o size=32M --label ${PROJECT}=${project} ${volume}`);
}

async function expectFailure(command: string, text: string): Promise<void> {
  expect(await openebs(host, command)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining(text) as string,
  });
}

test('a restore fails if a volume of the project has no backup that is old enough', async () => {
  for (const volume of ['shop_a', 'shop_b']) await createIn('shop', volume);
  await openebsOk(host, 'backup create shop_a --yes');
  const at = `${new Date().toISOString().slice(0, 19)}Z`;
  await runOn(host, 'shop_b', 'echo later > /data/file');
  await openebsOk(host, 'backup create shop_b --yes');
  await expectFailure(`backup restore --project shop --at ${at}`, 'shop_b has no backup from before');
});

test('a backup keeps the last version of a Compose file that has vanished', async () => {
  await createIn('blog', 'blog_db');
  await host.shellOk(`mkdir /var/lib/blog; echo 'services: {}' > /var/lib/blog/compose.yml
    docker create --network none -v blog_db:/data -l ${PROJECT}=blog -l com.docker.compose.service=app -l com.docker.compose.oneoff=False \
      -l ${PROJECT}.working_dir=/var/lib/blog -l ${PROJECT}.config_files=/var/lib/blog/compose.yml lab`);
  await openebsOk(host, 'backup create --project blog --yes');
  await host.shellOk('mv /var/lib/blog /var/lib/moved');
  await openebsOk(host, 'backup create --project blog --yes');
  await host.shellOk('docker rm $(docker ps -aq --filter volume=blog_db)');
  await openebsOk(host, 'backup restore --project blog --files-in /var/lib/again');
  expect(await host.shellOk('cat /var/lib/again/blog/compose.yml')).toBe('services: {}');
});

test('a backup fails if the command after its snapshot fails', async () => {
  await createIn('wiki', 'wiki_db');
  await host.shellOk(
    'docker run -d --network none -v wiki_db:/data -l docker-volume-backup.archive-post=false lab',
  );
  await expectFailure('backup create wiki_db --yes', 'are saved, but the command in the label');
});

test('sparse files fit into their volume again, and one that is too small gets the size that it needs', async () => {
  await createVolume(host, 'sparse', { size: '64M' });
  await runOn(
    host,
    'sparse',
    `cd /data; mkdir -m 750 disks; head -c 4096 /dev/urandom > block
    for at in $(seq 0 64 32767); do dd if=block of=disks/vm bs=4096 seek=$at conv=notrunc 2>/dev/null; done
    ln disks/vm link; chown 7:8 disks/vm; chmod 640 disks/vm; head -c 24M /dev/urandom > dense`,
  );
  const describe = 'cd /data; sha256sum disks/vm dense; stat -c "%n %a %u %g %h %s %Y" disks disks/vm link';
  const saved = await runOn(host, 'sparse', describe);
  await openebsOk(host, 'backup create sparse --yes');
  await openebsOk(host, 'backup restore sparse --as sparse-copy');
  await openebsOk(host, 'backup restore sparse');
  await openebsOk(host, 'backup restore sparse --path disks');
  for (const volume of ['sparse', 'sparse-copy']) {
    expect(await runOn(host, volume, 'cd /data; sha256sum disks/vm dense')).toBe(
      saved.split('\n', 2).join('\n'),
    );
    expect(Number(await runOn(host, volume, 'du -k /data/disks/vm | cut -f1'))).toBeLessThan(4096);
  }
  expect(await runOn(host, 'sparse-copy', describe)).toBe(saved);
  const { stderr } = await openebs(host, 'backup restore sparse --as small --size 16M');
  const [, advice = stderr] = /"docker openebs (backup restore sparse --size \w+)"/.exec(stderr) ?? [];
  await openebsOk(host, `${advice} --as small`);
  await host.ok('volume', 'rm', 'sparse', 'sparse-copy', 'small');
});

test('a backup that lacks a file names it, and the repository alone says that it is incomplete', async () => {
  await createVolume(host, 'deep', { size: '32M' });
  // A shell cannot enter such a directory, so the tree grows from its top.
  await runOn(
    host,
    'deep',
    `cd /data; name=$(printf %0200d 0); mkdir tree; echo lost > tree/file
    for level in $(seq 22); do mkdir above; mv tree above/$name; mv above tree; done`,
  );
  arm(host, { action: 'wait', point: 'after incomplete backup' });
  const failing = expectFailure('backup create deep --yes', 'cannot read "/tree/000');
  await waitFor('restic has saved', () => Promise.resolve(hasFired(host)));
  expect(await repository.run('restic snapshots --host deep --json')).toContain('"hostname":"deep"');
  expect(await openebs(host, 'backup ls -q deep')).toMatchObject({
    code: 0,
    stdout: '',
    stderr: expect.stringContaining('1 incomplete backup') as string,
  });
  await expectFailure('backup restore deep --dry-run', 'has only incomplete or marked backups');
  disarm(host);
  await failing;
  await host.ok('volume', 'rm', 'deep');
});

test('a restore says which schedule has not come back, and so does status', async () => {
  await createVolume(host, 'planned', { size: '32M', backup: 'none' });
  await openebsOk(host, 'backup default backup-verify=monthly');
  await openebsOk(host, 'backup create planned --yes');
  await host.ok('volume', 'rm', 'planned');
  await openebsOk(host, 'backup default backup-verify=default');
  const { stderr } = await openebs(host, 'backup restore planned');
  expect(stderr).toContain('docker openebs backup default backup-verify=monthly');
  expect((await openebs(host, 'status')).stdout).toContain('has not brought back backup-verify=monthly');
  await openebsOk(host, 'volume update planned -o backup-verify=none');
  expect((await openebs(host, 'status')).stdout).not.toContain('has not brought back');
});

test('a schedule notices a lost pack, a restore says "damaged", and the advice repairs it', async () => {
  await createVolume(host, 'packed', { size: '64M' });
  await runOn(
    host,
    'packed',
    'cd /data; for n in $(seq 40); do head -c 50000 /dev/urandom > timeout-$n; done',
  );
  const packs = () => repository.run('ls -S $RESTIC_REPOSITORY/data/*/*');
  const before = await packs();
  await openebsOk(host, 'backup create packed --yes');
  await repository.run(`rm ${(await packs()).split('\n').find((pack) => !before.includes(pack))!}`);
  const kept = await runOn(host, 'packed', 'cd /data; rm timeout-1; cat * | sha256sum');
  await openebsOk(host, 'volume update packed -o backup=daily:1');
  const isReported = async () =>
    (await openebs(host, 'status')).stdout.includes('repository main is damaged');
  await waitFor('status reports the damage', isReported, { timeoutMs: LONG_WAIT_MS, everyMs: 3000 });
  await expectFailure('backup restore packed --as broken', 'repository main is damaged');
  await expectFailure('backup repo repair main', 'docker openebs backup create packed --repo main');
  await openebsOk(host, 'backup create packed --repo main --yes');
  await expectFailure('backup repo repair main', 'backup repo repair main --remove-damaged');
  expect(
    (await openebsOk(host, 'backup repo repair main --remove-damaged')).match(/removed backup/g),
  ).toHaveLength(1);
  expect(await isReported()).toBe(false);
  await openebsOk(host, 'backup restore packed --as healed');
  expect(await runOn(host, 'healed', 'cd /data; cat * | sha256sum')).toBe(kept);
  await openebsOk(host, 'backup release packed');
  // A scheduled backup during the next test would tell `--all` that its volume was deleted on purpose.
  for (const volume of ['packed', 'healed']) await openebsOk(host, `volume update ${volume} -o backup=none`);
});

test('a restore takes no stale backup if another repository has a newer one', async () => {
  await createIn('mail', 'mail_db');
  await openebsOk(host, 'backup create mail_db --yes');
  await host.shellOk('mkdir /var/lib/second');
  await openebsOk(host, 'backup repo add second /var/lib/second');
  await runOn(host, 'mail_db', 'echo newer > /data/file');
  await openebsOk(host, 'backup create mail_db --repo second --yes');
  await host.ok('volume', 'rm', 'mail_db');
  for (const words of ['mail_db', '--project mail'])
    await expectFailure(`backup restore ${words}`, '--repo second');
  // `--all` reads each repository that root has added.
  for (const words of ['mail_db --repo second', '--all --files-in /var/lib/restored']) {
    await openebsOk(host, `backup restore ${words}`);
    expect(await runOn(host, 'mail_db', 'cat /data/file')).toBe('newer');
    await host.ok('volume', 'rm', 'mail_db');
  }
});
