/** `project prune` deletes what `project protect` has set aside on this host, and nothing else. */
import { expect, it, vi } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { CommandContext } from '../../../../../src/cli/command.js';
import type { UserDisk } from '../../../../../src/dataplane/user-files/disk.js';
import { AppError } from '../../../../../src/errors.js';
import type { FailPoint } from '../../../../../src/lib/fail-points.js';
import { inspectProject } from '../../../../../src/services/projects/cli/inspect.js';
import { pruneProject } from '../../../../../src/services/projects/cli/originals.js';
import { listDirectories } from '../../../../../src/services/projects/inspection.js';
import {
  protectionRoutes,
  pruneRoutes,
} from '../../../../../src/services/projects/protection/admin-routes.js';
import { HIDING_PLACE } from '../../../../fakes/services/imports/directories.js';
import { directoryOf, type ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  beginProtection,
  dataOf,
  DIRECTORY,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const PLACES = { keep: ['app:/index'] };
const VOLUME = 'wiki_cache-original';

async function start(): Promise<ImportHost> {
  const host = await startWiki();
  host.engine.directories.set(HIDING_PLACE, '');
  vi.spyOn(host.disk, 'kindOf').mockImplementation((_ctx, file) =>
    Promise.resolve(host.engine.directories.has(file) ? 'directory' : 'missing'),
  );
  vi.spyOn(host.disk, 'isMissing').mockImplementation((file) =>
    Promise.resolve(!host.engine.directories.has(file)),
  );
  return host;
}

function hiddenOn({ engine }: ImportHost): string[] {
  return [...engine.directories.keys()].filter((one) => one.startsWith(`${HIDING_PLACE}/`));
}

/** Also returns the path of the original of `./data`. The other one stays a local volume. */
async function startProtected(): Promise<[ImportHost, string]> {
  const host = await start();
  vi.spyOn(host.protections.originals, 'hide').mockResolvedValueOnce();
  expect(await protect(host, PLACES)).toMatchObject({ state: 'succeeded' });
  return [host, hiddenOn(host)[0]!];
}

const listOn = (host: ImportHost, project = 'wiki') => host.protections.originals.list(ctx, project);
const namesOn = async (host: ImportHost) => (await listOn(host)).map(({ name }) => name).toSorted();

/** Runs the command against the routes, and answers its question. */
async function prune(host: ImportHost, answer = 'y', beforeAnswer: () => unknown = () => undefined) {
  const routes = [...protectionRoutes(ctx, host.protections), ...pruneRoutes(ctx, host.protections)];
  const admin = adminClientOf(({ input, path }) =>
    Promise.resolve(routes.find((one) => one.path === path)!.handle(input as never)),
  );
  let asked = '';
  const readLine = () => Promise.resolve(beforeAnswer()).then(() => answer);
  const context = stub<CommandContext>({
    admin,
    input: stub({ isTerminal: true, readLine }),
    printError: (text) => void (asked += text),
  });
  const output = await pruneProject({ names: ['wiki'], options: { yes: false } }, context);
  return { ...output, asked };
}

it('lists the originals, asks, deletes them, and says what it has freed', async () => {
  const [host, hidden] = await startProtected();
  const data = await dataOf(host);
  expect(await listOn(host, 'shop')).toEqual([]);
  await expect(prune(host, 'n')).rejects.toThrow('nothing was deleted');
  expect(await namesOn(host)).toEqual([hidden, VOLUME]);

  const { asked, exitCode, text } = await prune(host);
  expect(asked).toMatch(new RegExp(`^${hidden} +4 bytes +\\d{4}-\\d\\d-\\d\\d$`, 'm'));
  expect(asked).toContain('Delete 2 originals for good?');
  expect([text, exitCode]).toEqual(['deleted 2 originals, and freed 9 bytes\n', 0]);
  expect([hiddenOn(host), host.engine.volumes.has(VOLUME)]).toEqual([[], false]);
  expect(await dataOf(host)).toEqual(data);
  expect(await prune(host)).toMatchObject({
    asked: '',
    notes: ['this host has no originals of project wiki'],
  });
});

furtherTest('names the command once at the end of protect', async () => {
  const { remarks } = (await protect(await start(), PLACES))!;
  expect(remarks).toEqual([expect.stringMatching(/project prune wiki$/), expect.stringMatching(/^took/)]);
});

it.each<FailPoint>(
  sampleOf(['after import has removed the local volume', 'after import: replacing the volumes']),
)('lists each original once after a crash %s, but not before the import has ended', async (point) => {
  const host = await start();
  host.hosts.one.atPoint = (reached) => reached === point;
  const during: string[][] = [];
  host.hosts.one.duringPoint = async (reached) => {
    if (reached === 'after import: opening the volumes') during.push(await namesOn(host));
  };
  const id = (await beginProtection(host, PLACES))!;
  await host.restart('one');
  await host.ended({ id });
  expect(during).toEqual([[]]);
  expect(await namesOn(host)).toEqual(hiddenOn(host).toSorted());
  expect(hiddenOn(host)).toHaveLength(2);
});

it.each(sampleOf(['hide', 'inspect']))(
  "takes an original out of Docker's volumes, also after a failure of the job %s, unless a container has it",
  async (failing) => {
    const [host] = await startProtected();
    const hide = () => host.protections.originals.hide(ctx, 'wiki');
    await addService(host, 'reader', [`${VOLUME}:/old`]);
    await hide();
    expect(await host.protections.originals.describeUnhidden(ctx, 'wiki')).toEqual([
      expect.stringContaining(VOLUME),
    ]);
    host.engine.containers.delete('reader');
    host.afterJob = (job) => (job === failing ? Promise.reject(new AppError('conflict', 'no')) : undefined);
    await expect(hide()).rejects.toThrow('no');
    host.afterJob = () => undefined;
    await hide();
    expect((await namesOn(host)).map((name) => host.engine.directories.get(name))).toEqual(['cache', 'data']);
    expect(host.engine.volumes.has(VOLUME)).toBe(false);
  },
);

it('lists nothing of an import that was undone', async () => {
  const host = await start();
  host.afterJob = (job) => (job === 'hide' ? Promise.reject(new AppError('conflict', 'no')) : undefined);
  expect(await protect(host, PLACES)).toMatchObject({ state: 'failed' });
  expect(await host.tracking.store.originals('wiki')).toEqual([]);
});

furtherTest('finds them, also by the directory, after the host has forgotten the project', async () => {
  const [host, hidden] = await startProtected();
  host.engine.containers.clear();
  await host.tracking.store.forget('wiki');
  expect(await listDirectories(ctx, host.projects.deps)).toEqual([{ name: 'wiki', directory: DIRECTORY }]);
  expect(await namesOn(host)).toEqual([hidden, VOLUME]);
  await prune(host);
  expect(await listDirectories(ctx, host.projects.deps)).toEqual([]);
});

it('forgets what the user has deleted, and takes no other volume with that name for it', async () => {
  const [host, hidden] = await startProtected();
  host.engine.directories.delete(hidden);
  await host.engine.remove(ctx, 'volumes', VOLUME);
  await host.engine.create(ctx, 'volumes', VOLUME, { Driver: 'local' });
  expect(await namesOn(host)).toEqual([]);
  expect(await host.tracking.store.originals('wiki')).toEqual([]);
});

furtherTest('lists a directory again when its disk is back', async () => {
  const [host, hidden] = await startProtected();
  for (const directory of [hidden, HIDING_PLACE]) host.engine.directories.delete(directory);
  expect(await namesOn(host)).toEqual([VOLUME]);
  host.engine.directories.set(hidden, 'data');
  expect(await namesOn(host)).toEqual([hidden, VOLUME]);
});

it('keeps an original whose disk does not answer in the list, and deletes the other one', async () => {
  const [host, hidden] = await startProtected();
  vi.spyOn<UserDisk, 'targetOf'>(host.disk, 'targetOf').mockResolvedValue(null);
  await host.protections.originals.prune(ctx, 'wiki', [VOLUME]);
  host.afterJob = () => Promise.reject(new AppError('unavailable', 'no answer'));
  expect(await prune(host)).toMatchObject({ exitCode: 1, notes: ['no answer'] });
  expect(await namesOn(host)).toEqual([hidden]);
});

it('follows no link that has appeared since the question', async () => {
  const [host, hidden] = await startProtected();
  const { text } = await prune(host, 'y', () => host.disk.links.set(HIDING_PLACE, '/srv/elsewhere'));
  expect([text, hiddenOn(host)]).toEqual(['deleted 1 original, and freed 5 bytes\n', [hidden]]);
});

it('keeps an original that a container begins to use before its turn', async () => {
  const [host, hidden] = await startProtected();
  host.beforeSeries = () => addService(host, 'rescuer', [`${hidden}:/old`]);
  expect(await prune(host)).toMatchObject({ notes: [expect.stringContaining('is in use by rescuer')] });
  expect(await namesOn(host)).toEqual([hidden]);
});

it('deletes each original alone if their shared container does not start', async () => {
  const [host] = await startProtected();
  host.beforeSeries = () => Promise.reject(new AppError('unavailable', 'a disk does not answer'));
  await prune(host);
  expect(await namesOn(host)).toEqual([]);
});

it('deletes only what the user has seen', async () => {
  const [host, hidden] = await startProtected();
  await host.protections.originals.prune(ctx, 'wiki', [VOLUME, `${DIRECTORY}/data`]);
  expect(await namesOn(host)).toEqual([hidden]);
});

type Blocker = (host: ImportHost, source: string, directory: string) => unknown;

it.each<[string, Blocker]>([
  ['is in use by reader', (host, source) => addService(host, 'reader', [`${source}:/old`])],
  ['has other file systems in it', ({ engine }, _source, directory) => engine.mounts.set(directory, ['nas'])],
  ['is no longer the directory', ({ engine }, _source, directory) => engine.identities.set(directory, 'new')],
])('keeps an original that %s, and deletes the other one', async (cause, obstruct) => {
  for (const isVolume of [true, false]) {
    const [host, hidden] = await startProtected();
    const name = isVolume ? VOLUME : hidden;
    await obstruct(host, name, isVolume ? directoryOf(VOLUME) : hidden);
    expect(await prune(host)).toMatchObject({
      exitCode: 1,
      notes: [expect.stringContaining(`${name} ${cause}`)],
    });
    expect(await namesOn(host)).toEqual([name]);
  }
});

it('warns if the volume that has replaced an original is gone, also if a new one has its name', async () => {
  const [host] = await startProtected();
  host.engine.containers.clear();
  await host.removeVolume('wiki_cache');
  const risky = async () => (await listOn(host)).flatMap((one) => (one.mayBeOnlyCopy ? one.name : []));
  expect(await risky()).toEqual([VOLUME]);
  await host.create('one', 'wiki_cache', '');
  expect(await risky()).toEqual([VOLUME]);
  const { asked } = await prune(host);
  expect(asked).toContain(`warning: ${VOLUME} may be the only copy of its data, because volume wiki_cache`);
  expect(asked).toContain('and possibly the only copy of some data?');
});

furtherTest('lists them without a warning after unprotect', async () => {
  const [host] = await startProtected();
  host.allowRemovals();
  const id = await host.on('one', () => host.protections.unprotect(ctx, 'wiki'));
  expect(await host.ended({ id })).toMatchObject({ state: 'succeeded' });
  expect((await listOn(host)).map(({ mayBeOnlyCopy }) => mayBeOnlyCopy)).toEqual([false, false]);
  await prune(host);
  expect(await dataOf(host)).toMatchObject({
    '/data': [`${DIRECTORY}/data`, 'data'],
    '/cache': ['local wiki_cache', 'cache'],
  });
});

furtherTest('inspect on the old host shows the originals that the moved project has left there', async () => {
  const [host, hidden] = await startProtected();
  const originals = await listOn(host);
  const none = { files: [], facts: [], places: [], gaps: [], problems: [], notes: [] };
  const inspection = { ...none, name: 'wiki', host: 'two', home: { host: 'two', directory: DIRECTORY } };
  const onOldHost: Record<string, unknown> = {
    '/v1/project-hosts/:name': { node: 'two', self: 'one' },
    '/v1/projects/originals': { originals },
    '/v1/project-requests': { ...inspection, originals: [] },
  };
  const admin = adminClientOf(({ path }) => Promise.resolve(onOldHost[path]));
  const output = await inspectProject({ names: ['wiki'], options: {} }, stub<CommandContext>({ admin }));
  expect(output.document).toMatchObject({ originals });
  expect(output.text).toContain(hidden);
  expect(output.notes).toEqual([
    expect.stringMatching(/^host \S+ keeps 2 originals of 9 bytes: .*prune wiki/),
  ]);
});
