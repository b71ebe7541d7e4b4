/** What docs/backups.md promises, with a real repository in a directory, which the tests damage. */
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { addLocalRepository, type LocalRepository } from '../../support/backups.js';
import { openebs, openebsOk, withCli } from '../../support/cli.js';
import { arm, killAtFailPoint, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, runOn } from '../../support/product.js';
import { makeSharingPool, POOLS } from '../../support/snapshots.js';

const REPOSITORY = '/var/lib/repository';
const TOPIC = 'secret-topic';
/** Prints the priority and the text of each request. */
const NTFY = `require('http').createServer((request, response) => request.on('data', (text) => {
  console.log(request.url, request.headers.priority, String(text));
  response.end();
})).listen(8099, '127.0.0.1', () => console.log('listening'))`;

let host: LabHost;
let repository: LocalRepository;
/** The file of the repository with the data that only the first backup has, and that of the last backup. */
let oldPack: string;
let newPack: string;

const verify = (options = '') => openebs(host, `backup verify db ${options}`);
const largestPack = (condition = '') =>
  host.shellOk(`ls -S $(find ${REPOSITORY}/data -type f ${condition}) | head -1`);

/** Runs a script that damages a file of the repository, and puts the file back after the test. */
async function damage(file: string, script: string): Promise<void> {
  await host.shellOk(`cp -p ${file} /var/lib/intact; ${script}`);
  onTestFinished(async () => {
    await host.shellOk(`mv /var/lib/intact ${file}`);
  });
}

const overwrite = (file: string, offset: number) =>
  damage(file, `head -c 16 /dev/zero | dd of=${file} bs=1 seek=${String(offset)} conv=notrunc status=none`);

async function expectNothingLeft(): Promise<void> {
  expect(await openebsOk(host, 'volume ls -q')).toBe('db\n');
  expect(await openebsOk(host, 'volume ls -q --deleted')).toBe('');
  expect(await host.shellOk(`find ${POOLS} -name disk.img | wc -l`)).toBe('1');
}

beforeAll(async () => {
  host = await startCrashHost({ name: 'verify', bootScript: withCli() });
  repository = await addLocalRepository(host, REPOSITORY);
  await createVolume(host, 'db', { size: '1G' });
  await runOn(host, 'db', 'head -c 4M /dev/urandom > /data/file; truncate -s 300M /data/holes');
  await openebsOk(host, 'backup create db');
  oldPack = await largestPack();
  await runOn(host, 'db', 'head -c 4M /dev/urandom > /data/file');
  await openebsOk(host, 'backup create db');
  newPack = await largestPack(`! -path ${oldPack}`);
});

afterAll(() => host.close());

test('damaged data fails a verification, and status, the list, the metrics and the URL say so', async () => {
  const ntfy = host.spawn(process.execPath, ['-e', NTFY]);
  await waitFor('the server listens', () => Promise.resolve(ntfy.output().includes('listening')));
  const set = await openebs(host, 'notify add ntfy', `http://127.0.0.1:8099/${TOPIC}\n`);
  expect(set).toMatchObject({ code: 0 });
  await overwrite(newPack, 100_000);
  const { code, stderr } = await verify();
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('repository main is damaged'));
  const status = await openebs(host, 'status');
  expect(status.code).toBe(1);
  expect(status.stdout).toEqual(expect.stringContaining('verification of its backup failed'));
  expect(await openebsOk(host, 'volume ls')).toMatch(/^db .* \d+ \w+ ago \(verification failed\)$/m);
  expect(await askAdmin(host, '/metrics')).toContain('openebs_volume_backup_failed{volume="db"} 1');
  const told = () => Promise.resolve(/ high .*verification of its backup failed/.test(ntfy.output()));
  await waitFor('ntfy has the problem', told);
  const shown = [host.log(), await askAdmin(host, '/v1/records'), await openebsOk(host, 'notify ls')];
  expect(shown.join()).not.toContain(TOPIC);
  await openebsOk(host, 'notify rm ntfy');
  await expectNothingLeft();
});

test('a damaged index fails it, although the cache has an intact one', async () => {
  await overwrite(await host.shellOk(`ls ${REPOSITORY}/index/* | head -1`), 40);
  expect((await verify()).stderr).toContain('repository main is damaged');
});

test('missing data of an older backup fails it', async () => {
  await damage(oldPack, `rm ${oldPack}`);
  expect((await verify()).stderr).toContain('repository main is damaged');
});

test('changed data of an older backup fails it with --read-all', async () => {
  await overwrite(oldPack, 100_000);
  expect((await verify('--read-all')).stderr).toContain('repository main is damaged');
});

test('data that is missing only while another program has locked the repository does not fail it', async () => {
  // The slow check stands for a prune: both take the exclusive lock.
  const locking = repository.run('restic check --read-data --limit-download 5 || true');
  await waitFor('the lock is there', async () => (await host.shellOk(`ls ${REPOSITORY}/locks`)) !== '');
  await host.shellOk(`mv ${newPack} /var/lib/moved`);
  const verifying = verify();
  await waitFor('it waits', async () => (await host.shell(`pgrep -f '[-]-retry-lock'`)).code === 0, {
    everyMs: 500,
  });
  const pid = await host.shellOk(`pgrep -f '^[^ ]*/restic .*--limit-download'`);
  await host.shellOk(`mv /var/lib/moved ${newPack}; kill -INT ${pid}`);
  expect(await verifying).toMatchObject({ code: 0 });
  // The interrupted restic has removed its lock, but still waits for its slow download.
  await host.shellOk(`kill -KILL ${pid}`);
  await locking;
});

test('it takes no more than half of a pool', async () => {
  await makeSharingPool(host, 'small', '600M');
  await waitFor('the host reports the pool', async () =>
    (await askAdmin(host, '/v1/nodes')).includes('"small"'),
  );
  await host.shellOk(`cd ${POOLS}/small; fallocate -l $(($(stat -f -c '%a * %S' .) - (196 << 20))) ballast`);
  expect((await verify('--pool small')).stderr).toContain(
    'pool small on host verify has too little free space',
  );
  await host.shellOk(`rm ${POOLS}/small/ballast`);
  await expectNothingLeft();
});

test('an intact backup passes, also if the plugin is killed, and ends the warning', async () => {
  arm(host, { action: 'kill', point: 'after verification: restoring and comparing' });
  const verifying = openebs(host, 'backup verify');
  expect(await killAtFailPoint(host, verifying)).toBe(true);
  expect(await verifying).toMatchObject({ code: 0, stdout: 'db\n' });
  expect(await openebsOk(host, 'status')).toMatch(/^backups +of 1 volume, at most/m);
  expect(await host.ok('volume', 'inspect', '-f', '{{.Status.backupVerifiedAt}}', 'db')).toMatch(/^20/);
  await expectNothingLeft();
});

test("the cluster's default verifies by itself", async () => {
  await host.ok('volume', 'rm', 'db');
  await createVolume(host, 'web');
  await openebsOk(host, 'backup default backup=daily:2 backup-verify=weekly');
  await waitFor(
    'the volume has a verified backup',
    async () => (await host.ok('volume', 'inspect', 'web')).includes('backupVerifiedAt'),
    { everyMs: 2000 },
  );
});
