/** Docker passes the suite of the fake engine, and serves the requests for which there is no fake. */
import { createConnection } from 'node:net';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiProxy } from '../../../src/cluster/docker-api/api-proxy.js';
import { copyImage } from '../../../src/cluster/docker-api/image-copy.js';
import type { EngineHost } from '../../../src/cluster/engines/engines.js';
import { openEngine } from '../../../src/docker/engine-call.js';
import { HostFiles } from '../../../src/docker/host-files.js';
import { HttpDockerClient } from '../../../src/docker/http-client.js';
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
