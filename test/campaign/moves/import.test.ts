/**
 * Imports on a real engine, with the commands of docs/volumes.md: what they keep, what Compose makes of it,
 * and faults.
 */
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import type { OperationMessage } from '../../../src/admin/messages.js';
import type { FailPoint } from '../../../src/lib/fail-points.js';
import { cliFolder, openebs, openebsOk, rowsIn, withCli } from '../../support/cli.js';
import { ComposeProject, installCompose } from '../../support/compose-project.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, killAt, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { blockOf } from '../../support/pages.js';
import { createVolume, inside, NO_TRASH, runOn, statusOf } from '../../support/product.js';
import { POOLS } from '../../support/snapshots.js';

let host: LabHost;

beforeAll(async () => {
  host = await startCrashHost({ bootScript: withCli() }, NO_TRASH);
});
afterAll(() => host.close());
afterEach(async () => {
  disarm(host);
  await host.shellOk(`
    docker ps -aq --filter ancestor=lab | xargs -r docker rm -fv
    docker volume ls -q | xargs -r docker volume rm
    docker network prune -f; rm -f ${cliFolder}/docker-compose`);
  const findLeft = 'find /var/lib/openebs/populating /var/lib/openebs/suspensions -type f || true';
  await waitFor('the import has left no file', async () => (await host.shellOk(findLeft)) === '');
});

const typed = (text: string) =>
  blockOf('volumes#bring-your-data', text).replace('sudo docker openebs ', '').trim();
const volumes = () => host.shellOk('docker volume ls --format "{{.Name}} {{.Driver}}" | sort');

/** One file of each kind that a copy can get wrong. */
const fillWithOddFiles = (directory: string) =>
  host.shellOk(`cd ${directory}
    mkdir -p deep/empty; echo text > 'deep/a name'; ln 'deep/a name' hard; ln -s /nowhere soft; mkfifo pipe; mknod null c 1 3
    echo odd > "$(printf 'new\\nline\\377')"; truncate -s 320M holes; echo end >> holes; echo run > program
    chown -hR 70:71 .; chmod 4750 program; chmod 2700 .
    /usr/bin/python3 -c "
import os, struct
for name in ('user.note', 'trusted.note'): os.setxattr('hard', name, b'kept')
os.setxattr('.', 'user.root', b'kept')
os.setxattr('program', 'security.capability', struct.pack('<5I', 0x2000001, 1024, 0, 0, 0))
entries = [(1, 7, -1), (2, 5, 1234), (4, 5, -1), (16, 5, -1), (32, 0, -1)]
os.setxattr('deep', 'system.posix_acl_default', struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *one) for one in entries))"`);

/** Describes all files of a volume or a directory, with other programs than the import uses. */
async function describeFiles(source: string): Promise<string> {
  const script = `cd /data
    find . -printf '%p %y %U:%G %m %T@ %l\\n' | sort; stat -c '%h %t:%T' hard null; stat -c %s holes; tail -c 4 holes
    [ "$(du -sk . | cut -f1)" -lt 1000 ]
    tar -c --sort=name --exclude=holes --xattrs --xattrs-include='*' --xattrs-exclude='trusted.SGI*' . | grep -aoE 'SCHILY.xattr.[a-z_.]+=[a-z]*' | sort
    cat hard new*`;
  return host.ok(
    'run',
    '--rm',
    '--cap-add',
    'SYS_ADMIN',
    '-v',
    `${source}:/data:ro`,
    'lab',
    'sh',
    '-ec',
    script,
  );
}

it('keeps every kind of file of a local volume and of a directory, and the originals', async () => {
  await host.ok('volume', 'create', '--label', 'team=red', 'pgdata');
  await fillWithOddFiles(await host.ok('volume', 'inspect', '-f', '{{.Mountpoint}}', 'pgdata'));
  await host.shellOk('mkdir /var/lib/uploads');
  await fillWithOddFiles('/var/lib/uploads');
  const before = [await describeFiles('pgdata'), await describeFiles('/var/lib/uploads')];
  for (const name of ['trusted.note=kept', 'user.root', 'security.capability', 'posix_acl_default'])
    expect(before[0]).toContain(name);

  const printed = await openebsOk(host, typed('import pgdata'));
  const [, original = printed] = /docker volume rm pgdata-original && sudo rm -r (\S+)/.exec(printed) ?? [];
  const keptAt = await host.ok('volume', 'inspect', '-f', '{{.Mountpoint}}', 'pgdata-original');
  expect(await host.shellOk(`find ${keptAt} -mindepth 1`)).toBe('');
  await openebsOk(host, `${typed('--from').replace('/srv/', '/var/lib/')} -o fs=xfs -o size=300M`);
  expect(await volumes()).toBe('pgdata openebs:latest\npgdata-original local\nuploads openebs:latest');
  expect([await describeFiles('pgdata'), await describeFiles('uploads')]).toEqual(before);
  expect([await describeFiles('pgdata-original'), await describeFiles('/var/lib/uploads')]).toEqual(before);
  expect(await host.ok('volume', 'inspect', '-f', '{{.Labels.team}}', 'pgdata')).toBe('red');
  await host.shellOk(`test -d ${original}`);
  await host.shellOk(blockOf('volumes#bring-your-data', 'volume rm').replace('sudo ', ''));
  await host.shellOk(`test ! -e ${original}`);
  expect(await describeFiles('pgdata')).toBe(before[0]);
});

it('leaves the original and its container alone if the files do not fit', async () => {
  const id = await host.ok('run', '-d', '--name', 'app', '-v', 'db:/data', 'lab');
  await inside(host, 'app', 'head -c 15M /dev/urandom > /data/file');
  expect((await openebs(host, 'volume import db')).stderr).toContain(
    'even a stopped one: app. Use --recreate',
  );
  const { code, stderr } = await openebs(host, 'volume import db --recreate -o size=16M');
  expect(code).toBe(1);
  expect(stderr).toEqual(expect.stringContaining('do not fit into volume db (16 MiB)'));
  expect(await volumes()).toBe('db local');
  expect(await openebsOk(host, 'volume ls -q')).toBe('');
  expect(await host.ok('inspect', '-f', '{{.Id}} {{.State.Running}}', 'app')).toBe(`${id} true`);
});

it('copies nothing into a pool that has no room, and survives one that fills meanwhile', async () => {
  await host.shellOk(`truncate -s 400M /var/lib/small.img; mkfs.ext4 -q -m 0 /var/lib/small.img
    mkdir -p ${POOLS}/small; mount -o loop /var/lib/small.img ${POOLS}/small`);
  const fillPool = (size: string) => host.shellOk(`fallocate -l ${size} ${POOLS}/small/other || true`);
  await createVolume(host, 'neighbour', { size: '32M', pool: 'small' });
  await runOn(host, 'neighbour', 'echo mine > /data/file');
  const id = await host.ok('run', '-d', '--name', 'app', '-v', 'db:/data', 'lab');
  await inside(host, 'app', 'head -c 100M /dev/urandom > /data/file');
  const words = 'volume import db --recreate -o pool=small -o size=200M';
  await fillPool('160M');
  expect((await openebs(host, words)).stderr).toContain('but pool small has room for');

  await host.shellOk(`rm ${POOLS}/small/other`);
  arm(host, { action: 'wait', point: 'before import: copying the files' });
  const importing = openebs(host, words);
  await waitFor('the import has its volume', () => hasFired(host));
  await fillPool('330M');
  disarm(host);
  expect(await importing).toMatchObject({ code: 1, stderr: expect.stringContaining('pool') as string });
  expect(await volumes()).toBe('db local\nneighbour openebs:latest');
  expect(await host.ok('inspect', '-f', '{{.Id}} {{.State.Running}}', 'app')).toBe(`${id} true`);

  await host.shellOk(`rm ${POOLS}/small/other`);
  await openebsOk(host, words);
  expect(await inside(host, 'app', 'wc -c < /data/file')).toBe(String(100 * 2 ** 20));
  expect(await runOn(host, 'neighbour', 'cat /data/file')).toBe('mine');
});

it('copies the mounts below a directory, and fails if one of them is gone', async () => {
  const mount = (directory: string) =>
    host.shellOk(
      `mkdir -p '${directory}'; mount -t tmpfs nas '${directory}'; echo photo > '${directory}/file'`,
    );
  await mount('/var/lib/media/my nas');
  await openebsOk(host, 'volume import whole --from /var/lib/media -o size=32M');
  expect(await runOn(host, 'whole', 'cat /data/my*/file')).toBe('photo');

  arm(host, { action: 'wait', point: 'after import: copying the files' });
  const importing = openebs(host, 'volume import half --from /var/lib/media -o size=32M');
  await waitFor('the import has copied', () => hasFired(host));
  await host.shellOk("umount '/var/lib/media/my nas'");
  disarm(host);
  expect((await importing).stderr).toContain('mount its file system again, also those below it');

  await host.ok('volume', 'create', 'db');
  const inVolume = `${await host.ok('volume', 'inspect', '-f', '{{.Mountpoint}}', 'db')}/nas`;
  await mount(inVolume);
  expect((await openebs(host, 'volume import db')).stderr).toContain(`unmount "${inVolume}"`);
  await host.shellOk(`umount ${inVolume}`);
  expect(await volumes()).toBe('db local\nwhole openebs:latest');
});

it.for(['1', '2.40.1', '5.5.1'])(
  'Compose %s keeps a protected project as it is',
  async (version, { skip }) => {
    if (version !== '1' && whyNoConda !== null) skip(whyNoConda);
    if (version !== '1') await installCompose(host, version);
    const compose = version === '1' ? 'docker-compose' : 'docker compose';
    const shop = new ComposeProject(host, `compose-${version}`);
    // Compose 1 does not know secrets from variables.
    const secrets = version === '1' ? undefined : { word: { environment: 'WORD' } };
    const db = {
      image: 'lab',
      volumes: ['db:/data', '/anonymous'],
      restart: 'always',
      secrets: secrets && ['word'],
    };
    const web = {
      image: 'lab',
      depends_on: ['db'],
      volumes: [{ type: 'volume', source: 'files', target: '/data' }],
    };
    const file = { services: { db, web }, secrets, volumes: { db: {}, files: {} } };
    shop.write('.env', 'WORD=secret\n');
    shop.write('docker-compose.yml', file);
    await shop.run(`${compose} up -d
    ${compose} exec -T db sh -c 'echo orders > /data/file; echo cache > /anonymous/file'
    ${compose} exec -T web sh -c 'echo photo > /data/file'`);

    expect(await openebs(host, 'project protect shop -o snapshots=none --yes -o backup=none')).toMatchObject({
      code: 0,
    });
    const containers = await shop.containers();
    const read = `${compose} exec -T db cat /data/file /anonymous/file; ${compose} exec -T web cat /data/file`;
    const upChangesNothing = async () => {
      const printed = await shop.run(`${compose} up -d ${version === '1' ? '' : '--yes'}`);
      expect(printed).not.toMatch(/recreat|match|not created by/i);
      expect(await shop.containers()).toEqual(containers);
      expect(await shop.run(read)).toBe('orders\ncache\nphoto');
    };
    await upChangesNothing();
    if (secrets) expect(await shop.run(`${compose} exec -T db cat /run/secrets/word`)).toBe('secret');
    await shop.run(`${compose} down; ${compose} up -d`);
    // The anonymous volume is a new one, as it is without the plugin.
    await shop.run(`${compose} exec -T db sh -c 'echo cache > /anonymous/file'`);
    expect(await shop.run(`${compose} exec -T db cat /data/file`)).toBe('orders');
    expect((await statusOf(host, 'shop_db')).mountsHere).toBe(1);
    await openebsOk(host, 'project unprotect shop --yes');
    expect(await shop.run(read)).toBe('orders\ncache\nphoto');
  },
);

/**
 * Starts a container with the local volume `db`. Each of its starts adds a line, also those that the import
 * does not expect.
 */
async function startCounting(): Promise<void> {
  const script = `trap 'exit 0' TERM; echo start >> /data/starts; sync /data/starts /data; echo started; sleep 1000000 & wait`;
  const mount = 'type=volume,volume-driver=local,src=db,dst=/data';
  await host.ok(
    'run',
    '-d',
    '--name',
    'app',
    '--restart',
    'always',
    '--mount',
    mount,
    'lab',
    'sh',
    '-c',
    script,
  );
  await inside(host, 'app', 'echo orders > /data/file; sync -f /data');
}

async function lastImport(): Promise<string> {
  const ask = async () => {
    const operations = rowsIn<OperationMessage>((await openebs(host, 'operation ls --format json')).stdout);
    const last = operations.at(-1);
    // A plugin that restarts gives no list.
    return last !== undefined && last.state !== 'running' && `${last.state} ${last.error}`.trim();
  };
  return waitFor('the import has ended', ask, { timeoutMs: LONG_WAIT_MS, everyMs: 500, ignoreErrors: true });
}

async function expectImported(): Promise<void> {
  expect(await lastImport()).toBe('succeeded');
  expect(await volumes()).toBe('db openebs:latest\ndb-original local');
  const format = '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}} {{range .Mounts}}{{.Driver}}{{end}}';
  expect(await host.ok('inspect', '-f', format, 'app')).toBe('true always openebs:latest');
  expect(await inside(host, 'app', 'cat /data/file')).toBe('orders');
  expect(await runOn(host, 'db-original', 'cat /data/file')).toBe('orders');
  await waitFor('the container has started', async () => (await host.ok('logs', 'app')) !== '');
  const starts = Number(await runOn(host, 'db-original', 'wc -l < /data/starts'));
  expect(Number(await inside(host, 'app', 'wc -l < /data/starts'))).toBe(starts + 1);
}

const importDb = () => openebs(host, 'volume import db --recreate -o size=64M');

/** Begins the import, and resolves when it waits at the point. */
async function importUntil(point: FailPoint): Promise<void> {
  arm(host, { action: 'wait', point });
  void importDb().catch(() => undefined);
  await waitFor(`the import is ${point}`, () => hasFired(host));
}

const points: FailPoint[] = [
  'after import: copying the files',
  'after import has set the original aside',
  'after import has removed a container',
  'after import has removed the local volume',
  'after a container was recreated',
];

it.each(points)('finishes if the plugin is killed %s', async (point) => {
  await startCounting();
  await killAt(host, point, importDb);
  await expectImported();
});

it.each(points)('finishes if the power fails %s', async (point) => {
  await startCounting();
  await importUntil(point);
  await host.powerOff();
  await host.powerOn();
  await expectImported();
});

it('finishes if the engine is killed after the comparison', async () => {
  await startCounting();
  await importUntil('after import: comparing the files');
  await host.stopEngine({ signal: 'SIGKILL' });
  disarm(host);
  await host.startEngine();
  await expectImported();
});

it('keeps the copy if the original is removed, and the plugin restarts', async () => {
  await startCounting();
  await importUntil('after import has set the original aside');
  await host.shellOk('docker rm -f $(docker ps -qf name=openebs-job-); docker volume rm db-original; sync');
  await host.powerOff();
  await host.powerOn();
  expect(await lastImport()).toContain('were removed during the import');
  await host.shellOk('docker rm -f app; docker volume ls -qf driver=local | xargs -r docker volume rm');
  const copy = await host.ok('volume', 'ls', '--quiet');
  expect(copy).toMatch(/^db-unverified-\w+$/);
  expect(await runOn(host, copy, 'cat /data/file')).toBe('orders');
});

/**
 * Removes all local volumes that no container has. Since API 1.42, a prune spares those with a name unless it
 * is told otherwise.
 */
const pruneVolumes = () => host.shellOk('DOCKER_API_VERSION=1.41 docker volume prune -f');

/** Lets the import go on until its next job has started. */
async function untilNextJob(): Promise<void> {
  arm(host, { action: 'wait', point: 'before job program' });
  await waitFor('a job has started', () => hasFired(host));
}

it('lets no prune take the original, during the import or after it', async () => {
  await startCounting();
  await importUntil('before import: comparing the files');
  await untilNextJob();
  await host.ok('container', 'prune', '-f');
  await host.ok('volume', 'create', 'unused');
  expect(await pruneVolumes()).toContain('unused');
  arm(host, { action: 'wait', point: 'after import has set the original aside' });
  await waitFor('the original is aside', () => hasFired(host));
  await untilNextJob();
  expect((await host.docker('volume', 'rm', 'db-original')).stderr).toContain('in use');
  disarm(host);
  await expectImported();
  await host.stopEngine();
  await host.startEngine();
  await pruneVolumes();
  expect(await runOn(host, 'db-original', 'cat /data/file')).toBe('orders');
});

it('finishes if the power fails while a job has the local volume', async () => {
  await startCounting();
  await importUntil('before import: comparing the files');
  await untilNextJob();
  await host.powerOff();
  await host.powerOn();
  await expectImported();
});

it.each<FailPoint>(['after a container has stopped', 'after import: comparing the files'])(
  'keeps the original, and brings back the container, if prunes come between two jobs %s',
  async (point) => {
    await startCounting();
    await importUntil(point);
    await host.ok('container', 'prune', '-f');
    await pruneVolumes();
    disarm(host);
    await expectImported();
  },
);

it('lets no container start while the original is aside, and puts it back after a cancellation', async () => {
  await startCounting();
  await importUntil('after import has set the original aside');
  expect((await host.docker('start', 'app')).code).not.toBe(0);
  const id = (await openebsOk(host, 'operation ls -q')).trim().split('\n').at(-1)!;
  await openebsOk(host, `operation cancel ${id}`);
  disarm(host);
  expect(await lastImport()).toBe('canceled');
  expect(await volumes()).toBe('db local');
  expect(await inside(host, 'app', 'cat /data/file')).toBe('orders');
  expect(await host.ok('inspect', '-f', '{{.HostConfig.RestartPolicy.Name}}', 'app')).toBe('always');
});
