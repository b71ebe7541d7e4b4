/**
 * `backup restore` with real restic and real volumes: what comes back, and what crashes and hostile files
 * cannot do.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { addRepository, makeDirectoryPlace } from '../../support/backup-servers.js';
import { cliFolder, openebs, openebsOk, withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, killAt, startCrashHost } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, inside, NO_TRASH, runOn, startIdle, tryOn } from '../../support/product.js';
import { expectResumed, PRUNE_ALL, startPrunable, whileSuspended } from '../../support/prunes.js';
import { POOLS } from '../../support/snapshots.js';

/** The hole is larger than the volume. */
const FILL = `
  mkdir conf; echo saved > conf/app.ini; echo odd > 'conf/[a]*'; ln conf/app.ini hard; ln -s /etc/passwd soft; mkfifo pipe
  head -c 3000000 /dev/urandom > random; truncate -s 300M sparse; echo end >> sparse
  chown 70:71 . random; chmod 4750 random; chmod 0710 .; setcap cap_net_raw+ep conf/app.ini
  python3 -c "import os; [os.setxattr(f, k, b'value') for f in ['.', 'random'] for k in ['user.one', 'trusted.two']]"`;
const DESCRIBE = `
  find . -printf '%p %y %m %U:%G %n %l %T@\\n' | sort; cksum random sparse; echo $(($(du -m sparse | cut -f1) < 20))
  python3 -c "import os; print([sorted(os.listxattr(f)) for f in ['.', 'random', 'conf/app.ini']])"`;

let host: LabHost;
let saved: string;

/** Runs programs of the host in the directory of a volume. */
async function inVolume(volume: string, script: string): Promise<string> {
  await startIdle(host, 'holder', volume);
  try {
    return await host.shellOk(
      `set -e; cd /proc/$(docker inspect -f '{{.State.Pid}}' holder)/root/data\n${script}`,
    );
  } finally {
    await host.ok('rm', '-f', 'holder');
  }
}

beforeAll(async () => {
  host = await startCrashHost({ name: 'restorer', bootScript: withCli() }, { ...NO_TRASH, CLUSTER: 'none' });
  await addRepository(host, 'main', await makeDirectoryPlace(host));
  await createVolume(host, 'db', { size: '100M' });
  saved = await inVolume('db', FILL + DESCRIBE);
  await openebsOk(host, 'backup create db');
}, 900_000);

afterAll(() => host.close());

test('restores owners, links, attributes and holes, into a new volume and over other files', async () => {
  expect(saved).toContain("['trusted.two', 'user.one'], ['security.capability']");
  await inVolume(
    'db',
    'rm -r conf soft; ln -s / conf; echo x > sparse; head -c 60000000 /dev/urandom > newer; chown 0:0 .',
  );
  await startIdle(host, 'app', 'db');
  const printed = await host.shellOk(
    `set -e; exec 2>&1\n${blockOf('restore', '--as db-copy').replaceAll('sudo ', '')}`,
    { timeoutMs: 300_000 },
  );
  expect(await inside(host, 'app', 'cat /data/conf/app.ini')).toBe('saved');
  for (const volume of ['db-copy', 'db']) expect(await inVolume(volume, DESCRIBE)).toBe(saved);
  const [kept] = /db@before-restore-\S+/.exec(printed) ?? [];
  await host.ok('rm', '-f', 'app');
  await openebsOk(host, `snapshot rollback ${kept!} --yes`);
  expect(await runOn(host, 'db', 'cat /data/sparse')).toBe('x');
});

test('starts a container again that a prune takes during its restore', async () => {
  await createVolume(host, 'pruned', { size: '64M' });
  await runOn(host, 'pruned', 'echo saved > /data/note');
  await openebsOk(host, 'backup create pruned');
  await startPrunable(host, 'pruned');
  await inside(host, 'app', 'echo newer > /data/note');
  await whileSuspended(host, openebsOk(host, 'backup restore pruned --restart'), PRUNE_ALL);
  await expectResumed(host);
  expect(await inside(host, 'app', 'cat /data/note')).toBe('saved');
  await host.shellOk('docker rm -fv app slow; docker volume rm pruned');
});

test('restores some files, and follows no link that is in their way', async () => {
  await runOn(host, 'db', 'cd /data; rm -rf conf; mkdir victim; ln -s victim conf; echo mine > other');
  const page = blockOf('restore#get-a-file-back', '--to /var/tmp')
    .replaceAll('sudo ', '')
    .replace(' --at 7d', '')
    .replace('/var/tmp', '/var/lib');
  await host.shellOk(`set -e\n${page}`, { timeoutMs: 300_000 });
  expect(await host.shellOk('cd /var/lib/restored; find . -type f; cat db/conf/app.ini')).toBe(
    './db/conf/app.ini\nsaved',
  );
  expect(await runOn(host, 'db', 'cd /data; cat conf/app.ini other; ls victim')).toBe('saved\nmine');
  await openebsOk(host, "backup restore db --path 'conf/[a]*'");
  expect(await runOn(host, 'db', "cat '/data/conf/[a]*'")).toBe('odd');
  expect((await openebs(host, 'backup restore db --path data/conf')).stderr).toContain('which has "/conf"');
});

test('goes on after a crash of the plugin', async () => {
  await killAt(host, 'before restore downloads', () => openebsOk(host, 'backup restore db'));
  expect(await inVolume('db', DESCRIBE)).toBe(saved);
});

test('keeps containers away until the files are complete, and goes on after a power loss', async () => {
  arm(host, { action: 'wait', point: 'after restore: restoring the files' });
  const restoring = openebs(host, 'backup restore db --as reborn');
  await waitFor('the restore writes', async () =>
    /reborn.*restoring the files/.test(await openebsOk(host, 'operation ls')),
  );
  expect((await tryOn(host, 'reborn', 'true')).stderr).toContain('volume reborn is incomplete');
  await host.powerOff();
  await restoring;
  disarm(host);
  await host.powerOn();
  await waitFor('the restore ends', async () =>
    /reborn.*succeeded/.test((await openebs(host, 'operation ls')).stdout),
  );
  expect(await inVolume('reborn', DESCRIBE)).toBe(saved);
});

test('gives a volume its data and its container back if the user cancels the download', async () => {
  await startIdle(host, 'app', 'db');
  await inside(host, 'app', 'echo newer > /data/note');
  const snapshots = await openebsOk(host, 'snapshot ls db -q');
  // The download would take ten minutes.
  await openebsOk(host, 'backup repo update main --limit-download 5K');
  const restoring = openebs(host, 'backup restore db --restart');
  await waitFor(
    'restic downloads',
    async () =>
      (await host.ok('ps', '-q', '--filter', 'name=^app$')) === '' &&
      (await host.ok('ps', '-q', '--filter', 'name=openebs-job-restic')) !== '',
  );
  const id = (await openebsOk(host, 'operation ls -q')).trim().split('\n').at(-1)!;
  await openebsOk(host, `operation cancel ${id}`);
  expect(await restoring).toMatchObject({ code: 1, stderr: expect.stringContaining('canceled') as string });
  expect(await inside(host, 'app', 'cat /data/note')).toBe('newer');
  expect(await openebsOk(host, 'snapshot ls db -q')).toBe(snapshots);
  await host.ok('rm', '-f', 'app');
  await openebsOk(host, 'backup repo update main --limit-download 0');
});

test.for(['1', '2.40.1'])('Compose %s takes a restored project as it is', async (version, { skip }) => {
  if (version !== '1' && whyNoConda !== null) skip(whyNoConda);
  await (version === '1' ? host.shellOk(`rm -f ${cliFolder}/docker-compose`) : installCompose(host, version));
  const compose = version === '1' ? 'docker-compose' : 'docker compose';
  const shop = new ComposeProject(host, `compose-${version}`);
  const app = {
    image: 'lab',
    network_mode: 'none',
    volumes: ['sized:/sized', 'plain:/plain', 'imported:/imported'],
  };
  const sized = { driver: 'openebs:latest', driver_opts: { size: '32M' } };
  shop.write('docker-compose.yml', {
    services: { app },
    volumes: { sized, plain: { driver: 'openebs:latest' }, imported: {} },
  });
  const project = `v${version.slice(0, 1)}`;
  shop.write('.env', `COMPOSE_PROJECT_NAME=${project}\n`);
  const files = '/sized/file /plain/file /imported/file';
  await shop.run(
    `${compose} up -d; ${compose} exec -T app sh -c 'for f in ${files}; do echo kept > $f; done'`,
  );
  await openebsOk(host, `project protect ${project} -o size=32M -o backup=none --yes`);
  await openebsOk(host, `backup create --project ${project} --yes`);
  await shop.run(`${compose} down -v; rm docker-compose*.yml .env`);
  expect(await host.ok('volume', 'ls', '-q', '--filter', `name=${project}_`)).toBe('');

  await openebsOk(host, `backup restore --project ${project} --yes`);
  expect(await shop.run(`${compose} up -d`)).not.toMatch(/recreat|match|already exists|not created by/i);
  expect(await shop.run(`${compose} exec -T app cat ${files}`)).toBe('kept\nkept\nkept');
  await shop.run(`${compose} down -v`);
});

test('leaves the volume as it was, and no new one, if the repository is damaged', async () => {
  await runOn(host, 'db', 'echo newer > /data/hard');
  await host.shellOk(`pack=$(ls -S /var/lib/backups/data/*/* | head -1)
    dd if=/dev/zero of=$pack bs=1k seek=1000 count=1 conv=notrunc`);
  for (const words of ['', '--as broken', '--to /var/lib/salvaged'])
    expect((await openebs(host, `backup restore db ${words}`)).code).toBe(1);
  expect(await runOn(host, 'db', 'cat /data/hard')).toBe('newer');
  expect(await host.ok('volume', 'ls', '-q')).not.toContain('broken');
  expect(await host.shellOk('cat /var/lib/salvaged/db/conf/app.ini')).toBe('saved');
  expect(await host.ok('ps', '-aq', '--filter', 'name=openebs-job')).toBe('');
});

test('gives a volume its data back if its pool has room for only two copies', async () => {
  await host.shellOk(`truncate -s 1G /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mkdir -p ${POOLS}/small; mount -o loop /var/lib/small.img ${POOLS}/small`);
  await createVolume(host, 'large', { size: '400M', pool: 'small' });
  await runOn(host, 'large', 'head -c 290000000 /dev/urandom > /data/big');
  await openebsOk(host, 'backup create large --yes');
  await runOn(host, 'large', 'echo newer > /data/note');
  arm(host, { action: 'error', point: 'after restore: restoring the files' });
  expect((await openebs(host, 'backup restore large')).stderr).toContain('failed on purpose');
  expect(await runOn(host, 'large', 'cat /data/note')).toBe('newer');
});

test('downloads nothing into a pool that has no room for the files', async () => {
  await host.shellOk(`fallocate -l 350M ${POOLS}/small/other`);
  expect((await openebs(host, 'backup restore large --as second')).stderr).toContain(
    'but pool small has room for',
  );
  expect(await host.ok('volume', 'ls', '-q')).not.toContain('second');
  await openebsOk(host, 'backup restore large --as second --pool default');
  expect(await runOn(host, 'second', 'wc -c < /data/big')).toBe('290000000');
});

test('restores a volume that was full', async () => {
  await createVolume(host, 'full', { size: '32M' });
  const sums = 'cd /data; sha256sum *';
  const before = await runOn(
    host,
    'full',
    `for n in 1 2 3; do cat /dev/urandom > /data/$n || sync /data/$n; done; ${sums}`,
  );
  await openebsOk(host, 'backup create full --yes');
  for (const words of ['full', 'full --as refilled']) await openebsOk(host, `backup restore ${words}`);
  expect(await runOn(host, 'full', sums)).toEqual(before);
  expect(await runOn(host, 'refilled', sums)).toEqual(before);
});
