/** What the plan says about the files that containers have outside of their mounts. */
import { expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { describeUnmountedData } from '../../../../../src/services/projects/protection/unmounted-data.js';
import { MemoryEngine } from '../../../../fakes/memory-engine.js';
import { ctx } from '../../../../fakes/volume-host.js';

const MIB = 2 ** 20;
type Files = Record<string, number>;

async function engineWith(containers: Record<string, Files>): Promise<MemoryEngine> {
  const engine = new MemoryEngine();
  engine.images.set('app', {});
  for (const [name, files] of Object.entries(containers)) {
    await engine.create(ctx, 'containers', name, {
      Image: 'app',
      HostConfig: { Binds: ['/srv/a:/mounted.db'] },
    });
    await engine.startContainer(ctx, name);
    engine.containers.get(name)!.written = new Map(Object.entries(files));
  }
  return engine;
}

async function linesOf(engine: MemoryEngine): Promise<string[]> {
  const facts = await describeUnmountedData(ctx, engine, [...engine.containers.values()]);
  return facts.map(([name, value]) => `${name}: ${value}`);
}

const many = (directory: string, length: number, bytes: number): Files =>
  Object.fromEntries(Array.from({ length }, (_, index) => [`${directory}/${String(index)}`, bytes]));

it('names databases first, then large directories', async () => {
  const engine = await engineWith({
    other: { '/etc/pihole/gravity.db': MIB },
    app: {
      '/var/lib/app/a/b': 30 * MIB,
      '/var/lib/app/c': MIB,
      '/data/db/app.sqlite3': 4096,
      '/small/a': MIB,
    },
  });
  expect(await linesOf(engine)).toEqual([
    'unprotected: /etc/pihole (about 1 MiB, with the database gravity.db) in container other. No backup has this, and the next update deletes it: give it a mount',
    'unprotected: /data (about 4 KiB, with the database db/app.sqlite3), /var/lib/app (about 31 MiB) in container app. No backup has this, and the next update deletes it: give it a mount',
  ]);
});

it.each([
  '/tmp/upload.db',
  '/var/cache/nginx/one',
  '/root/.cache/pip/one',
  '/var/log/app/access',
  '/app/debug.log',
  '/run/app.pid',
  '/etc/postfix/virtual.db',
  '/usr/local/lib/python3/one.so',
  '/app/node_modules/one',
  '/app/of-the-image',
])('says nothing about a large %s', async (path) => {
  const engine = await engineWith({ app: { [path]: 500 * MIB, '/app/settings.json': 100 } });
  engine.imagePaths.add('/app').add('/app/of-the-image');
  expect(await linesOf(engine)).toEqual([]);
});

it('tells many large files from many small ones with few requests', async () => {
  const files = {
    ...many('/tmp', 100, 5 * MIB),
    ...many('/uploads', 1024, MIB),
    ...many('/sessions', 5000, 10),
  };
  const engine = await engineWith({ app: files });
  const measured = vi.spyOn(engine, 'fileBytes');
  expect(await linesOf(engine)).toEqual([expect.stringContaining('unprotected: /uploads (about 1 GiB) in ')]);
  expect(measured).toHaveBeenCalledTimes(40);
});

it('finds one large file among many small ones, and measures no file of a stopped container', async () => {
  const engine = await engineWith({ app: { ...many('/data', 1000, 0), '/data/large': 50 * MIB } });
  const lines = [expect.stringContaining('/data (about 50 MiB)') as string];
  expect(await linesOf(engine)).toEqual(lines);
  await engine.stopContainer(ctx, 'app');
  const measured = vi.spyOn(engine, 'fileBytes');
  expect(await linesOf(engine)).toEqual(lines);
  expect(measured).not.toHaveBeenCalled();
});

it('has few lines for many containers and directories', async () => {
  const files = Object.fromEntries(['a', 'b', 'c', 'd', 'e'].map((name) => [`/${name}/file`, 20 * MIB]));
  const lines = await linesOf(await engineWith({ a: files, b: files, c: files, d: files, e: files }));
  expect(lines).toHaveLength(4);
  expect(lines[0]).toContain('/c (about 20 MiB) and 2 more in container a');
  expect(lines[3]).toBe('unprotected: also data in d, e: "docker diff" lists it');
});

it('names the data of the others if Docker does not list the changes of a container', async () => {
  const engine = await engineWith({ app: {}, other: { '/srv/app.db': 1 } });
  vi.spyOn(engine, 'changedPaths').mockRejectedValueOnce(new AppError('unavailable', 'too many'));
  expect(await linesOf(engine)).toEqual([expect.stringContaining('in container other')]);
});
