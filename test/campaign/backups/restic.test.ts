/**
 * Real restic in real job containers, against a directory and real servers. The plugin adds the repositories
 * and lists them. This process runs the other jobs on the same engine, so that it can choose their input and
 * their faults.
 */
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { type BackupIdentity, VOLUME_FILE } from '../../../src/services/backups/format.js';
import type { RepositoryView } from '../../../src/services/backups/repositories/repository-service.js';
import { buildRestic } from '../../../src/services/backups/restic/build.js';
import { MOUNTER } from '../../../src/services/backups/restic/image.js';
import type { BackupRequest, Repository, Restic } from '../../../src/services/backups/restic/restic.js';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { ContainerJobs } from '../../../src/dataplane/jobs/container-jobs.js';
import { createEngine } from '../../../src/docker/engine.js';
import { readPackedImage } from '../../../src/docker/own-image.js';
import type { Link } from '../../../src/cluster/link/link.js';
import { createLog } from '../../../src/log.js';
import { fakeRepository } from '../../fakes/services/backups/restic.js';
import {
  addRepository,
  type BackupServer,
  loginOptions,
  makeDirectoryPlace,
  plainRestic,
  type RepositoryPlace,
  startRestServer,
  startS3Server,
  startSftpServer,
} from '../../support/backup-servers.js';
import { openebs, openebsOk, rowsIn, withCli } from '../../support/cli.js';
import { whyNoConda } from '../../support/conda.js';
import { killAndWait } from '../../support/crash.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { repository as top } from '../../support/lab-seed.js';
import { askAdmin, createVolume, processesNamed, runOn, startProductHost } from '../../support/product.js';
import { stub } from '../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const SOURCE = '/var/lib/source';
const identity: BackupIdentity = { type: 'volume', name: 'db', lineage: 'v1', run: 'o1', kind: 'manual' };
const request: BackupRequest = {
  identity,
  dataDirectory: SOURCE,
  files: [{ path: VOLUME_FILE, content: '{"a":"ü"}' }],
};

let host: LabHost;
let folder: string;
let jobs: ContainerJobs;
let restic: Restic;

beforeAll(async () => {
  host = await startProductHost({ name: 'saver', bootScript: withCli() }, { CLUSTER: 'none' });
  // The path of a socket has at most 107 characters.
  folder = mkdtempSync(join(tmpdir(), 'restic-'));
  symlinkSync(host.root, join(folder, 'host'));
  const paths = { ...createHostPaths(join(folder, 'host'), '/none'), jobs: '/run/test/containers' };
  jobs = new ContainerJobs({
    engine: createEngine(host.socket, await readPackedImage(join(top, 'build'))),
    paths,
    cluster: 'c1',
  });
  let isRunning: (input: unknown) => Promise<unknown>;
  const link = stub<Link>({
    hosts: () => [],
    serveRequest(_ctx, route, handler) {
      isRunning = (input) => handler(ctx, { from: 'n1', input: route.input.parse(input) }, () => undefined);
    },
    request: async (_ctx, _node, route, input) => route.output.parse(await isRunning(input)),
  });
  const directories = { rejectUnlessAllowed: () => Promise.resolve() };
  ({ restic } = buildRestic(ctx, {
    jobs,
    directories,
    link,
    paths,
    node: 'n1',
    cluster: 'c1',
    hostName: () => 'saver',
  }));
  await host.shellOk(`
    mkdir -p ${SOURCE}/sub && cd ${SOURCE}
    head -c 3M /dev/urandom > random; echo one > 'a[1]*'; echo two > a1b; echo three > sub/file
    truncate -s 200M holes; ln random hard; ln -s /nowhere soft; mkfifo pipe; mknod device c 1 3
    chown -R 70:71 .; chmod 2750 .; chmod 4700 random
    perl -e 'require "syscall.ph"; for (qw(user.note trusted.note)) { my @text = ("random", $_, "kept");
      syscall(SYS_setxattr(), @text, 4, 0) == 0 or die $! }'`);
});

afterEach(async () => {
  expect(await host.ok('ps', '-aq', '--filter', 'label=openebs.role=job')).toBe('');
});

afterAll(async () => {
  await host.close();
  rmSync(folder, { recursive: true, force: true });
});

/** Adds a repository with the command, and returns a record for the same one. */
async function add(name: string, place: RepositoryPlace): Promise<Repository> {
  const password = await addRepository(host, name, place);
  const all = rowsIn<RepositoryView>(await openebsOk(host, 'backup repo ls --format json'));
  const { credentials, url } = place;
  const hostKeys = credentials.sshKey && (await host.shellOk(`ssh-keyscan -p 2222 ${host.address}`));
  return fakeRepository(name, {
    url,
    credentials,
    password,
    hostKeys,
    id: all.find((one) => one.name === name)!.id,
  });
}

const addDirectory = async (name: string) => add(name, await makeDirectoryPlace(host, `/var/lib/${name}`));

async function newDirectory(): Promise<string> {
  return host.shellOk('mktemp -d -p /var/lib');
}

/** Lists how a directory differs from the source: in content, owners, modes, times, links and attributes. */
async function differences(directory: string): Promise<string[]> {
  const lines: string[] = [];
  const { code, errors } = await jobs.run(ctx, {
    name: 'compare',
    command: ['rsync', '-aHAXcni', '--delete', '--numeric-ids', '/one/', '/other/'],
    mounts: [
      { source: SOURCE, target: '/one', isReadOnly: true },
      { source: directory, target: '/other', isReadOnly: true },
    ],
    capabilities: ['DAC_OVERRIDE', 'SYS_ADMIN'],
    onLine: (line) => lines.push(line),
  });
  expect(code).toBe(0);
  expect(errors).toEqual([]);
  return lines;
}

async function expectRoundTrip(repository: Repository): Promise<void> {
  const made = await restic.backup(ctx, repository, request);
  expect(await openebsOk(host, `backup ls -q --repo ${repository.name}`)).toBe(`${made.id.slice(0, 8)}\n`);
  const dataDirectory = await newDirectory();
  await restic.restore(ctx, repository, { id: made.id, dataDirectory, verifies: true });
  expect(await differences(dataDirectory)).toEqual([]);
}

async function expectVerified(name: string): Promise<void> {
  await createVolume(host, name, { size: '32M', 'backup-repo': name });
  await runOn(host, name, 'head -c 1000000 /dev/urandom > /data/file');
  await openebsOk(host, `backup create ${name} --yes`);
  expect(await openebsOk(host, `backup verify ${name} --read-all`)).toContain('matches its checksums');
}

test('a confined program keeps SYS_ADMIN, but can neither mount, nor control a file system, nor take over its job', async () => {
  const script = `
    mkdir -p /tmp/mount; mount -t tmpfs none /tmp/mount && echo mounts
    perl -e 'open my $file, "<", "/source/random"; my $flags = "\\0" x 8; exit !ioctl $file, 0x80086601, $flags' && echo ioctl
    perl -e 'exit !open my $memory, "+<", "/proc/1/mem"' && echo traces
    echo ends`;
  const abilities = async (...prefix: string[]) => {
    const lines: string[] = [];
    await jobs.run(ctx, {
      name: 'confined',
      command: [...prefix, 'sh', '-c', script],
      mounts: [{ source: SOURCE, target: '/source', isReadOnly: true }],
      capabilities: ['DAC_OVERRIDE', 'SYS_ADMIN', 'SETPCAP'],
      mountsImages: true,
      onLine: (line) => lines.push(line),
    });
    return lines;
  };
  expect(await abilities()).toEqual(['mounts', 'ioctl', 'traces', 'ends']);
  expect(await abilities(MOUNTER, 'confine')).toEqual(['ends']);
});

describe('a directory', () => {
  test('gives back owners, links, attributes and holes, also to plain restic, and a second backup adds little', async () => {
    const repository = await addDirectory('plain');
    await expectRoundTrip(repository);
    const second = await restic.backup(ctx, repository, request);
    expect(second.addedBytes).toBeLessThan(10_000);
    const [first, listed] = await restic.list(ctx, repository);
    expect(listed).toEqual(second);
    const { id } = second;
    expect(await restic.readFile(ctx, repository, { id, path: VOLUME_FILE, maxBytes: 99 })).toBe('{"a":"ü"}');
    await expect(
      restic.readFile(ctx, repository, { id, path: '/data/random', maxBytes: 99 }),
    ).rejects.toThrow('more than 99 bytes');
    expect((await restic.listFiles(ctx, repository, id, ['/sub', '/none'])).map(({ path }) => path)).toEqual([
      '/sub',
      '/sub/file',
    ]);

    const dataDirectory = await newDirectory();
    await host.shellOk(`cd ${dataDirectory}; mkdir sub; touch mine sub/later`);
    await restic.restore(ctx, repository, {
      id,
      dataDirectory,
      paths: ['/a[1]*', '/sub'],
      deletesOthers: true,
    });
    expect(await host.shellOk(`cd ${dataDirectory}; find . -type f | LC_ALL=C sort`)).toBe(
      './a[1]*\n./mine\n./sub/file',
    );
    await restic.restore(ctx, repository, { id, dataDirectory, deletesOthers: true });
    expect(await differences(dataDirectory)).toEqual([]);
    expect(Number(await host.shellOk(`stat -c %b ${dataDirectory}/holes`))).toBeLessThan(100);

    await restic.forget(ctx, repository, [first!.id]);
    await restic.prune(ctx, repository);
    expect(await restic.list(ctx, repository)).toEqual([second]);
    const byHand = `${plainRestic} --no-cache -r ${repository.url} dump --host db latest /data/sub/file`;
    expect(await host.shellOk(byHand, { input: repository.password })).toBe('three');
  });

  test('with limits holds an upload and a download, while the same ones without limits end', async () => {
    const [free, other] = [await addDirectory('free'), await addDirectory('bounded')];
    const { id } = await restic.backup(ctx, free, request);
    const cancel = new AbortController();
    const bounded = { ...ctx, signal: cancel.signal };
    const held = Promise.allSettled([
      restic.backup(bounded, { ...other, uploadLimit: 2000 }, request),
      restic.restore(bounded, { ...free, downloadLimit: 2000 }, { id, dataDirectory: await newDirectory() }),
    ]);
    await expectRoundTrip(await addDirectory('later'));
    cancel.abort();
    const canceled = { reason: { code: 'canceled' } };
    expect(await held).toMatchObject([canceled, canceled]);
  });

  test('that is missing, has another password, is full or is damaged gives the matching error', async () => {
    expect((await openebs(host, 'backup repo add none /var/lib/none')).stderr).toContain(
      '/var/lib/none does not exist',
    );
    await host.shellOk(
      'mkdir /var/lib/small /var/lib/tiny; mount -t tmpfs -o size=5m small /var/lib/small; mount -t tmpfs -o size=1m tiny /var/lib/tiny',
    );
    const repository = await addDirectory('small');
    const { id } = await restic.backup(ctx, repository, request);
    const failure = (changes: Partial<Repository>) =>
      restic.backup(ctx, { ...repository, ...changes }, request);
    await expect(failure({ password: 'other' })).rejects.toMatchObject({ problem: 'wrong password' });
    await expect(failure({ url: await newDirectory() })).rejects.toMatchObject({ problem: 'missing' });
    await host.shell('cat /dev/zero > /var/lib/small/filler');
    await expect(failure({})).rejects.toMatchObject({ problem: 'full' });
    await restic.restore(ctx, repository, { id, dataDirectory: await newDirectory() });
    await expect(restic.restore(ctx, repository, { id, dataDirectory: '/var/lib/tiny' })).rejects.toThrow(
      'make the volume larger',
    );
    await host.shellOk(
      'dd if=/dev/zero of=$(find /var/lib/small/data -size +1M) bs=1k seek=9 count=1 conv=notrunc',
    );
    const restoring = restic.restore(ctx, repository, { id, dataDirectory: await newDirectory() });
    await expect(restoring).rejects.toMatchObject({ problem: 'damaged' });
  });

  test('loses the lock of a killed job at once, while another job keeps its own; neither shows a secret', async () => {
    const repository = await addDirectory('shared');
    const locks = async () =>
      (await host.shellOk(`ls ${repository.url}/locks`)).match(/^[0-9a-f]{64}$/gm) ?? [];
    const slow = { ...repository, uploadLimit: 10_000 };
    const killed = restic.backup(ctx, slow, request).catch((reason: unknown) => reason);
    await waitFor('the first job has its lock', async () => (await locks()).length === 1);
    const [dead] = await locks();
    const container = await host.ok('ps', '-q', '--filter', 'label=openebs.role=job');
    const visible = await host.shellOk(
      `docker inspect ${container}; cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>&1 | tr '\\0' ' '`,
    );
    expect(visible).toContain('--password-file');
    expect(visible).not.toContain(repository.password);
    await host.ok('kill', container);
    expect(await killed).toMatchObject({ code: 'unavailable' });

    const cancel = new AbortController();
    const living = restic
      .backup({ ...ctx, signal: cancel.signal }, slow, request)
      .catch((reason: unknown) => reason);
    await waitFor('the second job has its lock', async () => (await locks()).length === 2);
    const pruning = restic.prune(ctx, repository);
    await waitFor('the dead lock is gone', async () => !(await locks()).some((one) => one === dead));
    expect(await locks()).not.toEqual([]);
    cancel.abort();
    expect(await living).toMatchObject({ code: 'canceled' });
    await pruning;
    expect(await locks()).toEqual([]);
  });
});

describe.skipIf(whyNoConda !== null)('a server', () => {
  async function expectRejectedLogin(name: string, server: BackupServer): Promise<void> {
    const wrong = await loginOptions(host, {
      ...server,
      credentials: { ...server.credentials, secret: 'revoked' },
    });
    expect((await openebs(host, `backup repo update ${name} ${wrong}`)).stderr).toContain(
      'rejects its login',
    );
  }

  test('S3 keeps backups, and its secrets are in no answer or log of the plugin', async () => {
    const server = await startS3Server(host);
    const repository = await add('s3', server);
    await expectRoundTrip(repository);
    await expectVerified('s3');
    await expectRejectedLogin('s3', server);
    await server.stop();
    const { code, stderr } = await openebs(host, 'backup ls --repo s3');
    expect(code).toBe(1);
    expect(stderr).toEqual(expect.stringMatching(/s3 is unreachable from host saver.*connection refused/));
    const visible = `${await askAdmin(host, '/v1/records')} ${await openebsOk(host, 'events')} ${host.log()}`;
    expect(visible).toContain(server.url);
    for (const secret of [repository.password, server.credentials.secret!])
      expect(visible).not.toContain(secret);
  });

  test('SFTP keeps backups, and is refused with another host key', async () => {
    const server = await startSftpServer(host);
    await expectRoundTrip(await add('sftp', server));
    await expectVerified('sftp');
    const [, fingerprint] = (await host.shellOk(`ssh-keygen -lf ${server.directory}/host`)).split(' ');
    expect(await openebsOk(host, 'backup repo ls --format json')).toContain(fingerprint);
    await server.stop();
    await host.shellOk(`cd ${server.directory}; rm host*; ssh-keygen -q -t ed25519 -N '' -f host`);
    await server.start();
    expect((await openebs(host, 'backup ls --repo sftp')).stderr).toContain(
      'give a new --ssh-key or --known-hosts',
    );
    await openebsOk(
      host,
      `backup repo update sftp --known-hosts /dev/stdin <<END\n$(ssh-keyscan -p 2222 ${host.address} 2>/dev/null)\nEND`,
    );
    await openebsOk(host, 'backup ls --repo sftp');
    await server.stop();
  });

  test('REST keeps backups also if it is append-only, and then refuses to forget them', async () => {
    const server = await startRestServer(host);
    await server.stop();
    await server.start('--append-only');
    const repository = await add('rest', server);
    await expectRoundTrip(repository);
    await expectRejectedLogin('rest', server);
    const ids = (await restic.list(ctx, repository)).map(({ id }) => id);
    await expect(restic.forget(ctx, repository, ids)).rejects.toMatchObject({ problem: 'append-only' });
    await server.stop();
  });

  test('with a private authority is accepted only with --ca-file', async () => {
    const server = await startRestServer(host);
    await server.stop();
    await host.shellOk(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=lab \
      -addext subjectAltName=IP:${host.address} -keyout /run/key.pem -out /run/ca.pem`);
    await server.start('--cert=/run/ca.pem', '--key=/run/key.pem');
    const words = `backup repo add tls rest:https://${host.address}:8000/tls ${await loginOptions(host, server)}`;
    expect((await openebs(host, words)).stderr).toContain('x509');
    await openebsOk(host, `${words} --ca-file /run/ca.pem`);
    await server.stop();
  });
});

test('a job ends with the plugin, and leaves nothing', async () => {
  const silent = host.spawn('perl', [
    '-MIO::Socket::INET',
    '-e',
    '$s = IO::Socket::INET->new(LocalAddr => "127.0.0.1:8001", Listen => 5); sleep',
  ]);
  await waitFor('the server listens', async () => (await host.shellOk('ss -Hltn')).includes(':8001'));
  const adding = openebs(host, 'backup repo add silent rest:http://127.0.0.1:8001/');
  await waitFor('restic runs', async () => (await processesNamed(host, 'restic')).length > 0);
  await killAndWait(host);
  expect((await adding).code).not.toBe(0);
  await waitFor('the job is gone', async () => (await host.shellOk('ls /run/openebs/containers')) === '');
  expect(await processesNamed(host, 'restic')).toEqual([]);
  await silent.stop();
});
