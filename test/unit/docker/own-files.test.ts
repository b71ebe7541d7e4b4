/** Which files of a container go to its successor. */
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { expect, it, vi } from 'vitest';
import { TooManyChangesError } from '../../../src/docker/container-layer.js';
import { checkOwnFiles, readOwnFiles, writeOwnFiles } from '../../../src/docker/own-files.js';
import { readFilesAndLinks, type TarFile, type TarLink, writeTar } from '../../../src/docker/tar.js';
import { MemoryEngine } from '../../fakes/memory-engine.js';
import { ctx } from '../../fakes/volume-host.js';

const LONG = `srv/${'é'.repeat(100)}/${'n'.repeat(200)}`;

async function engineWith(changed: readonly string[], exported: Buffer = writeTar([])) {
  const engine = new MemoryEngine();
  engine.images.set('app', {});
  const HostConfig = { Binds: ['/srv/a:/var/www/site', '/srv/b:/data'] };
  await engine.create(ctx, 'containers', 'app', { Image: 'app', HostConfig });
  const container = engine.containers.get('app')!;
  container.written = new Map(changed.map((name) => [`/${name}`, 1]));
  // No chunk ends where a block does.
  const chunks = Array.from({ length: Math.ceil(exported.length / 333) }, (_, index) =>
    exported.subarray(333 * index, 333 * (index + 1)),
  );
  vi.spyOn(engine, 'exportFiles').mockResolvedValue(Readable.from(chunks));
  return { container, engine, read: () => readOwnFiles(ctx, engine, container.id) };
}

it('takes what has changed, but neither the image nor a mountpoint behind a link', async () => {
  const own: (TarFile | TarLink)[] = [
    { name: 'app/app.db-wal', content: 'rows'.repeat(300) },
    { name: LONG, content: 'long' },
    { name: 'app/current', target: LONG },
    { name: 'app/empty', content: '' },
  ];
  const mountpoints = ['data', 'srv/www/site'].map((name) => ({ name, content: '' }));
  const image = [
    { name: 'bin/sh', content: 'x'.repeat(2000) },
    { name: 'var/www', target: '../srv/www' },
  ];
  const changed = [...own, ...mountpoints].map(({ name }) => name);
  const { engine, read } = await engineWith([], writeTar([...mountpoints, ...image, ...own]));
  vi.spyOn(engine, 'changedPaths').mockResolvedValue(
    changed.map((name) => ({ path: `/${name}`, isAdded: true })),
  );
  expect(await readFilesAndLinks(await buffer((await read())!))).toEqual(own);
});

it('reads nothing for what each start leaves', async () => {
  const { read } = await engineWith(['run/app.pid', 'var/run/app', 'tmp', 'usr/sbin/docker-init']);
  expect(await read()).toBeNull();
});

it.each([700, 1024])('rejects an export that ends after %i bytes', async (bytes) => {
  const { read } = await engineWith(['a'], writeTar([{ name: 'a', content: 'a' }]).subarray(0, bytes));
  await expect(buffer((await read())!)).rejects.toThrow('incomplete archive');
});

it.each([{ isRunning: true }, { finishedAt: '2026-01-01T00:00:00Z' }])(
  'leaves the files of a successor that has run: %o',
  async (state) => {
    const { container, engine } = await engineWith([]);
    Object.assign(container, state);
    const older = Readable.from([writeTar([{ name: 'a', content: 'a' }])]);
    await writeOwnFiles(ctx, engine, 'app', () => Promise.resolve(older));
    expect(container.written).toEqual(new Map());
  },
);

it('refuses too many files as it does too many bytes', async () => {
  const { container, engine } = await engineWith(['a']);
  expect(await checkOwnFiles(ctx, engine, container)).toEqual({});
  vi.spyOn(engine, 'changedPaths').mockRejectedValue(new TooManyChangesError('app'));
  expect((await checkOwnFiles(ctx, engine, container)).excess).toContain('container app has very many files');
});

it('names the files of the image that a container has deleted, but no temporary ones', async () => {
  const { container, engine, read } = await engineWith([]);
  container.deleted = ['/srv/install.php', '/tmp/build', '/var/cache/apt', '/etc/nginx/conf.d/default.conf'];
  const { warning } = await checkOwnFiles(ctx, engine, container);
  expect(warning).toContain('successor: /srv/install.php, /etc/nginx/conf.d/default.conf (');
  expect(await read()).toBeNull();
});
