/** Docker passes the suite of the fake engine, and serves the requests for which there is no fake. */
import { createConnection } from 'node:net';
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest';
import { ApiProxy } from '../../../src/cluster/docker-api/api-proxy.js';
import { copyImage } from '../../../src/cluster/docker-api/image-copy.js';
import type { EngineHost } from '../../../src/cluster/engines/engines.js';
import { openEngine } from '../../../src/docker/engine-call.js';
import { HostFiles } from '../../../src/docker/host-files.js';
import { HttpDockerClient } from '../../../src/docker/http-client.js';
import { readOwnFiles, writeOwnFiles } from '../../../src/docker/own-files.js';
import { deleteImageFiles } from '../../../src/docker/image-files.js';
import { readTar, writeTar } from '../../../src/docker/tar.js';
import { describeUnmountedData } from '../../../src/services/projects/protection/unmounted-data.js';
import { describeEngine } from '../../contract/engine-contract.js';
import { ctx } from '../../fakes/volume-host.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { stub } from '../../support/stub.js';

let host: LabHost;

beforeAll(async () => {
  host = await startLabHost({ name: 'engine' });
});

afterAll(() => host.close());

async function write(container: string, files: ReadonlyMap<string, number>): Promise<void> {
  const script = 'mkdir -p "${1%/*}" && head -c "$2" /dev/zero >"$1"';
  for (const [path, bytes] of files)
    await host.ok('exec', container, 'sh', '-c', script, '-', path, String(bytes));
}

describeEngine('of Docker', ctx, () => ({
  engine: new HttpDockerClient(openEngine(host.socket)),
  image: 'lab:latest',
  write,
}));

it('names the data that is lost with a container, and neither temporary files nor mountpoints', async () => {
  const [engine, name] = [new HttpDockerClient(openEngine(host.socket)), 'writer'];
  const id = await host.ok(
    'run',
    '-d',
    '--name',
    name,
    '-v',
    '/etc/passwd:/mounted.db:ro',
    'lab',
    'sleep',
    '600',
  );
  const files = { '/data/app.sqlite3': 0, '/data/a/b': 12 * 2 ** 20, '/tmp/c': 11 * 2 ** 20, '/new/d': 1 };
  await write(name, new Map(Object.entries(files)));
  expect(await describeUnmountedData(ctx, engine, [{ id, name }])).toEqual([
    ['unprotected', expect.stringMatching(/^\/data \(about 12 MiB, with the database app.sqlite3\) in /)],
  ]);
  await host.ok(
    'exec',
    name,
    'sh',
    '-c',
    'i=0; while [ $i -lt 18000 ]; do i=$((i+1)); : >"/new/$0$i"; done',
    'x'.repeat(240),
  );
  await expect(engine.changedPaths(ctx, id)).rejects.toThrow('too many files');
  await host.ok('rm', '-f', name);
});

describe('the files of an image', () => {
  const engineOfHost = () => new HttpDockerClient(openEngine(host.socket));
  const LIST = 'find /app /real /first-run 2>&1 | sort';
  const MOUNTS = ['-v', 'kept:/link/db', '-v', '/etc/passwd:/app/users:ro'];
  const run = (container: string, script: string) => host.ok('exec', container, 'sh', '-c', script);

  beforeAll(async () => {
    const script = `mkdir -p /app/install/sql /app/cache /real/db; ln -s real /link; ln -s /link/db /app/db; cd /app
      for file in install/sql/1 cache/old 'é & b' ${'n'.repeat(200)} stays /real/sample /real/db/rows /first-run
      do echo a >"$file"; done`;
    await host.ok('run', '--name', 'base', 'lab', 'sh', '-c', script);
    await host.ok('commit', '--change', 'CMD ["sleep", "600"]', 'base', 'site');
  });

  afterEach(() => host.shellOk('docker rm -f old new'));

  it('stay deleted in the successor of a container', async () => {
    const engine = engineOfHost();
    const id = await host.ok('run', '-d', '--name', 'old', ...MOUNTS, 'site');
    await run(
      'old',
      'cd /app; rm -r install cache é* nn* db /real/sample /first-run; mkdir cache; : >cache/new',
    );
    const files = await run('old', LIST);
    await host.ok('kill', 'old');
    await host.ok('create', '--name', 'new', ...MOUNTS, 'site');
    for (let attempt = 0; attempt < 2; attempt++)
      await writeOwnFiles(ctx, engine, 'new', () => readOwnFiles(ctx, engine, id));
    await host.ok('start', 'new');
    expect(await run('new', LIST)).toBe(files);
    expect(files).toContain('/real/db/rows');
  });

  it('are not deleted in a volume, or above one', async () => {
    await host.ok('create', '--name', 'old', 'site');
    await host.ok('create', '--name', 'new', ...MOUNTS, 'site');
    const paths = ['/real', '/real/db', '/real/db/rows', '/app/db/rows', '/link', '/app', '/app/stays'];
    const engine = engineOfHost();
    const read = vi.spyOn(engine, 'readFile');
    await deleteImageFiles(ctx, engine, 'new', paths, ['/link/db', '/app/users']);
    expect(read, 'the error is known').not.toHaveBeenCalledWith(ctx, 'new', '/app/stays');
    await host.ok('start', 'new');
    expect(await run('new', 'cat /link/db/rows; find /app -name stays')).toBe('a');
  });
});

describe('the files of a host', () => {
  const filesOfHost = () => new HostFiles(new HttpDockerClient(openEngine(host.socket)), 'helper');
  const DIRECTORY = '/srv/files';

  beforeAll(async () => {
    await host.shellOk(
      `set -e; mkdir -p ${DIRECTORY}/sub; cd ${DIRECTORY}; echo text | tee file >sub/one; : >empty; head -c 3000000 /dev/zero >large`,
    );
  });

  afterEach(async () => {
    expect(await host.ok('ps', '-aq', '-f', 'name=helper')).toBe('');
  });

  it('tells files, directories and missing paths apart', async () => {
    const kinds = ['file', 'sub', 'none'].map((name) => filesOfHost().kindOf(ctx, `${DIRECTORY}/${name}`));
    expect(await Promise.all(kinds)).toEqual(['file', 'directory', 'missing']);
  });

  it('writes and reads the files of a small directory', async () => {
    const [files, sub] = [filesOfHost(), `${DIRECTORY}/sub`];
    await files.write(ctx, sub, [{ name: 'two', content: 'more' }]);
    expect((await files.read(ctx, sub)).map(({ content }) => content)).toEqual(['text\n', 'more']);
    await expect(files.read(ctx, DIRECTORY)).rejects.toMatchObject({ code: 'invalid_argument' });
    await expect(files.read(ctx, `${DIRECTORY}/none`)).rejects.toMatchObject({ code: 'conflict' });
  });

  it('replaces the helper that a crash has left', async () => {
    await host.ok('create', '--name', 'helper', 'lab');
    expect(await filesOfHost().read(ctx, `${DIRECTORY}/empty`)).toHaveLength(1);
  });
});

it('copies an image and a file of a container through a connection that stays open', async () => {
  const connect = () => Promise.resolve(createConnection(host.socket));
  const one = stub<EngineHost>({ node: 'one', name: 'one', peer: null });
  const proxy = new ApiProxy({ engines: { hosts: () => [one], open: connect }, unavailableMs: () => 0 });
  const engine = proxy.engineOf(ctx, one);
  const { Id } = (await engine.inspect(ctx, 'images', 'lab'))!;
  const copy = (image: string) => copyImage(ctx, proxy, { image, from: one, to: one }, () => undefined);
  await expect(copy('missing')).rejects.toMatchObject({ code: 'conflict' });
  expect(await copy(Id)).toBe(Id);
  const container = await host.ok('create', 'lab');
  await engine.writeFile(ctx, container, '/new/secret', writeTar([{ name: 'secret', content: 'password' }]));
  const archive = await engine.readFile(ctx, container, '/new/secret');
  expect(await readTar(archive!)).toEqual([{ name: 'secret', content: 'password' }]);
  expect(await engine.readFile(ctx, container, '/none')).toBeNull();
});
