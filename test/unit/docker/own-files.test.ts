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

const deletionOf = (path: string) => ({ path, isAdded: false, isDeleted: true });

/** Returns what a successor has deleted. It has these symbolic links, and the mounts of `engineWith`. */
async function deletedInSuccessor(deleted: readonly string[], links: Readonly<Record<string, string>> = {}) {
  const [old, { container, engine }] = [await engineWith([]), await engineWith([])];
  // Without the mountpoints of the old container, only the check in the successor protects its mounts.
  vi.spyOn(old.engine, 'changedPaths').mockResolvedValue(deleted.map(deletionOf));
  vi.spyOn(engine, 'fileBytes').mockImplementation((_ctx, _id, path) =>
    Promise.resolve(links[path]?.length ?? 0),
  );
  vi.spyOn(engine, 'readFile').mockImplementation((_ctx, _id, path) => {
    const target = container.deleted?.includes(path) ? undefined : links[path];
    return Promise.resolve(target === undefined ? null : writeTar([{ name: 'link', target }]));
  });
  await writeOwnFiles(ctx, engine, 'app', old.read);
  expect(container.written).toEqual(new Map());
  return container.deleted;
}

it('deletes in the successor what the container has deleted', async () => {
  const deleted = ['/first-run', `/${LONG}`, '/var/www/install', '/data2', '/a\nb', '/enabled'];
  expect(await deletedInSuccessor(deleted, { '/enabled': '/data' })).toEqual(deleted);
});

it('deletes nothing behind a link, in a mount, or on the way to one', async () => {
  const links = { '/var/www': '../opt/current', '/opt/current': '/srv/www', '/etc/app': '/usr' };
  const unsafe = ['/data', '/data/a', '/var', '/opt/current', '/srv', '/srv/www/site/a', '/etc/app/a'];
  expect(await deletedInSuccessor([...unsafe, '/srv/www/install'], links)).toEqual(['/srv/www/install']);
});

it('spends no request on temporary files and caches', async () => {
  const { container, read } = await engineWith([]);
  container.deleted = ['/tmp/build', '/run/lock', '/var/cache/apt'];
  expect(await read()).toBeNull();
});

it('deletes no path that has own files', async () => {
  const files = ['app/a/b', 'config'];
  const old = await engineWith([], writeTar(files.map((name) => ({ name, content: 'own' }))));
  vi.spyOn(old.engine, 'changedPaths').mockResolvedValue([
    ...['/app', '/app/a', '/config', '/conf', '/app/a/old'].map(deletionOf),
    ...files.map((name) => ({ path: `/${name}`, isAdded: true })),
  ]);
  const { container, engine } = await engineWith([]);
  await writeOwnFiles(ctx, engine, 'app', old.read);
  expect(container.deleted).toEqual(['/conf', '/app/a/old']);
  expect(await checkOwnFiles(ctx, old.engine, old.container)).toEqual({});
});

/** Prepares a successor that has to delete /a, /b and /c. */
async function successorWithDeletions() {
  const [old, { container, engine }] = [await engineWith([]), await engineWith([])];
  old.container.deleted = ['/a', '/b', '/c'];
  const warn = vi.fn<(warning: string) => void>();
  const write = (caller = ctx) => writeOwnFiles(caller, engine, 'app', old.read, warn);
  const importFiles = engine.importFiles.bind(engine);
  const failSecondDeletion = () =>
    vi
      .spyOn(engine, 'importFiles')
      .mockImplementationOnce(importFiles)
      .mockImplementationOnce(importFiles)
      .mockRejectedValueOnce(new Error('unknown'));
  return { container, engine, failSecondDeletion, warn, write };
}

it('goes on after an unknown error if the file is gone', async () => {
  const { container, failSecondDeletion, warn, write } = await successorWithDeletions();
  failSecondDeletion();
  expect(await write()).toBe(true);
  expect(container.deleted).toEqual(['/a', '/c']);
  expect(warn).not.toHaveBeenCalled();
});

it('stops at the first failed deletion, and names the files that come back', async () => {
  const { container, engine, failSecondDeletion, warn, write } = await successorWithDeletions();
  failSecondDeletion();
  vi.spyOn(engine, 'readFile').mockResolvedValue(writeTar([{ name: 'b', content: '' }]));
  expect(await write()).toBe(true);
  expect(container.deleted).toEqual(['/a']);
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('come back: /b, /c ('));
});

it('deletes nothing after a failed probe, and fails only after an abort', async () => {
  const { container, engine, warn, write } = await successorWithDeletions();
  vi.spyOn(engine, 'fileBytes').mockRejectedValue(new Error('no answer'));
  expect(await write()).toBe(true);
  expect(container.deleted).toBeUndefined();
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('come back: /a, /b, /c ('));
  await expect(write({ ...ctx, signal: AbortSignal.abort() })).rejects.toThrow('no answer');
});

it('leaves alone a container that takes the name meanwhile', async () => {
  const { container, engine, write } = await successorWithDeletions();
  const inspected = await engine.inspect(ctx, 'containers', 'app');
  Object.assign(container, { name: 'renamed' });
  engine.containers.delete('app');
  engine.containers.set('renamed', container);
  await engine.create(ctx, 'containers', 'app', { Image: 'app', HostConfig: { Binds: ['/srv/a:/a'] } });
  vi.spyOn(engine, 'inspect').mockResolvedValueOnce(inspected);
  await write();
  expect(engine.changes).not.toContain('import files into app');
  expect(container.deleted).toEqual(['/a', '/b', '/c']);
});

it('names the deleted files that come back, but no temporary ones', async () => {
  const { container, engine } = await engineWith([]);
  const most = Array.from({ length: 100 }, (_, index) => `/srv/${String(index)}`);
  container.deleted = ['/tmp/build', '/var/cache/apt', ...most];
  expect(await checkOwnFiles(ctx, engine, container)).toEqual({});
  container.deleted = ['/caf\uFFFD', ...container.deleted, '/install.php'];
  const { warning } = await checkOwnFiles(ctx, engine, container);
  expect(warning).toContain('successor: /caf\uFFFD, /install.php (');
  expect(await deletedInSuccessor(container.deleted)).toEqual(most);
});
