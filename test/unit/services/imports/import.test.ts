/** Imports on a host in memory. The project `shop` has the local volumes `shop_db` and `shop_files`. */
import { extname } from 'node:path';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { MissingSourceError } from '../../../../src/dataplane/jobs/jobs.js';
import { reserveOf } from '../../../../src/dataplane/pools/pool-space.js';
import { AppError } from '../../../../src/errors.js';
import type { Directories } from '../../../../src/services/imports/directories.js';
import type { BegunImport, VolumeImportRequest } from '../../../../src/services/imports/imports.js';
import { chooseSize, localSource } from '../../../../src/services/imports/plan.js';
import type { FailPoint } from '../../../../src/lib/fail-points.js';
import { asObject } from '../../../../src/lib/json.js';
import { directoryOf, ImportHost } from '../../../fakes/services/imports/import-host.js';
import { DISK_BYTES } from '../../../fakes/pool.js';
import { HIDING_PLACE } from '../../../fakes/services/imports/directories.js';
import { ctx } from '../../../fakes/volume-host.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';

const GIB = 2 ** 30;
const COMPOSE = 'com.docker.compose';
const Labels = { [`${COMPOSE}.project`]: 'shop' };

async function addContainer(host: ImportHost, name: string, HostConfig: object, labels: object = Labels) {
  await host.engine.create(ctx, 'containers', name, { Image: 'app', Labels: labels, HostConfig });
}

/** `db` and its `sidecar` run, `job` does not, and `web` runs without a volume. */
async function start(): Promise<ImportHost> {
  const host = await ImportHost.start();
  const { engine } = host;
  engine.images.set('sha256:1', {});
  engine.tags.set('app', 'sha256:1').set('sha256:1', 'sha256:1');
  for (const key of ['db', 'files']) {
    const labels = { ...Labels, [`${COMPOSE}.volume`]: key, [`${COMPOSE}.config-hash`]: 'abc' };
    await engine.create(ctx, 'volumes', `shop_${key}`, { Driver: 'local', Labels: labels });
    engine.directories.set(directoryOf(`shop_${key}`), key);
  }
  await addContainer(host, 'db', { Binds: ['shop_db:/data'], RestartPolicy: { Name: 'always' } });
  await addContainer(host, 'sidecar', { NetworkMode: `container:${engine.containers.get('db')!.id}` });
  await addContainer(host, 'job', { Binds: ['shop_files:/data'] });
  await addContainer(host, 'web', {});
  for (const name of ['db', 'sidecar', 'web']) await engine.startContainer(ctx, name);
  engine.changes.length = 0;
  return host;
}

const importShop = (host: ImportHost) =>
  host.call(async (imports) => {
    const all = await host.engine.list(ctx, 'volumes');
    const sources = all
      .filter(({ Name }) => /^shop_(db|files)$/.test(Name))
      .map((one) => localSource(one, all));
    const plan = { sources, project: 'shop', options: {}, recreate: false, copiedPaths: {} };
    await imports.check(ctx, plan);
    return { operation: (await imports.begin(ctx, 'shop', plan)).id, originals: [], warnings: [] };
  });

const importVolume = (host: ImportHost, request: Partial<VolumeImportRequest>) =>
  host.call((imports) =>
    imports.importVolume(ctx, { volume: 'shop_db', options: {}, recreate: true, ...request }),
  );

const end = async (host: ImportHost, begun: Promise<BegunImport>) =>
  host.ended({ id: (await begun).operation });

/** The project's list of originals is meant to stay. */
const leftFiles = ({ hosts }: ImportHost) =>
  hosts.one.leftFiles().filter((file) => file !== 'projects/shop/originals.json');

function expectContainers(host: ImportHost, locals: readonly string[]): void {
  const { engine } = host;
  const states = Object.fromEntries(Array.from(engine.containers, ([name, one]) => [name, one.isRunning]));
  expect(states).toEqual({ db: true, sidecar: true, job: false, web: true });
  const hostConfigOf = (name: string) => asObject(engine.containers.get(name)!.spec.HostConfig);
  expect(hostConfigOf('db')['RestartPolicy']).toEqual({ Name: 'always' });
  expect(hostConfigOf('sidecar')['NetworkMode']).toBe(`container:${engine.containers.get('db')!.id}`);
  expect([...engine.localsOf('db'), ...engine.localsOf('job')]).toEqual(locals);
  expect(leftFiles(host)).toEqual([]);
}

async function expectImported(host: ImportHost, db = 'db'): Promise<void> {
  expect(await host.contentOf('shop_db')).toEqual(db);
  expect(await host.contentOf('shop_files')).toBe('files');
  expect(Object.fromEntries(host.engine.directories)).toEqual({
    [directoryOf('shop_db-original')]: db,
    [directoryOf('shop_files-original')]: 'files',
  });
  const { populating, reservation } = (await host.read('shop_db'))!;
  expect(populating).toBeUndefined();
  expect(reservation).toBeUndefined();
  expectContainers(host, []);
}

async function expectUnchanged(host: ImportHost): Promise<void> {
  expect(await host.read('shop_db')).toBeNull();
  expect(await host.read('shop_files')).toBeNull();
  expect([...host.engine.volumes.keys()]).toEqual(['shop_db', 'shop_files']);
  expect(Object.fromEntries(host.engine.directories)).toEqual({
    [directoryOf('shop_db')]: 'db',
    [directoryOf('shop_files')]: 'files',
  });
  expectContainers(host, ['shop_db', 'shop_files']);
}

/** Calls `act` once, after that job has run so often. */
function after(
  host: ImportHost,
  job: keyof Directories,
  count: number,
  act: () => Promise<unknown> | undefined,
): void {
  let seen = 0;
  host.afterJob = (ended) => (ended === job && ++seen === count ? act() : undefined);
}

const fail = () => Promise.reject(new AppError('conflict', 'the job has failed'));

it('imports several volumes, and touches only the containers that need them', async () => {
  const host = await start();
  expect(await end(host, importShop(host))).toMatchObject({ state: 'succeeded' });
  await expectImported(host);
  expect(host.engine.changes.filter((change) => change.includes('web'))).toEqual([]);
  expect(host.registered.get('shop_db')).toEqual({
    labels: { ...Labels, [`${COMPOSE}.volume`]: 'db' },
    options: {},
  });
});

it('frees an imported volume that no running container has, without waiting for a check', async () => {
  const host = await start();
  expect(await end(host, importShop(host))).toMatchObject({ state: 'succeeded' });
  const { records } = host.plugin('one').deps;
  await expect.poll(() => records.usedBy(records.volume('shop_files')!)).toBeUndefined();
});

it('keeps the own files of each replaced container, and refuses large ones before anything stops', async () => {
  const host = await start();
  const containerOf = (name: string) => host.engine.containers.get(name)!;
  containerOf('sidecar').written = new Map([['/tmp/film', 2 * GIB]]);
  await expect(importVolume(host, {})).rejects.toThrow('container sidecar has 2 GiB outside of its mounts');
  expect(host.engine.changes).toEqual([]);
  const own = (name: string) => ({ written: new Map([[`/${name}.log`, 5]]), deleted: [`/${name}-setup`] });
  const ids = ['db', 'sidecar'].map((name) => Object.assign(containerOf(name), own(name)).id);
  expect(await end(host, importVolume(host, {}))).toMatchObject({ state: 'succeeded' });
  for (const name of ['db', 'sidecar']) {
    expect(ids).not.toContain(containerOf(name).id);
    expect(containerOf(name)).toMatchObject(own(name));
  }
});

it('names the containers, the original and the warnings in a preview, and changes nothing', async () => {
  const host = await start();
  const request = { volume: 'shop_db', options: {}, recreate: true };
  await addContainer(host, 'backup', { Binds: [`${join(directoryOf('shop_db'), '../..')}:/in:ro`] });
  host.engine.containers.get('db')!.deleted = ['/caf\uFFFD.php'];
  host.engine.changes.length = 0;
  expect(await host.call((imports) => imports.previewVolume(ctx, request))).toEqual({
    containers: ['db', 'sidecar'],
    originals: ['shop_db-original'],
    warnings: [
      expect.stringContaining('Give your job -v shop_db:'),
      expect.stringMatching(/read Docker's directory of volumes.*: backup$/),
      expect.stringMatching(/^container db has deleted .*: \/caf.\.php /),
    ],
  });
  expect([host.engine.changes, await host.operations()]).toEqual([[], []]);
});

it("takes the original of a single volume out of Docker's volumes, and its name leads there", async () => {
  const host = await start();
  const { id, remarks } = await end(host, importVolume(host, {}));
  const hidden = `${HIDING_PLACE}/shop_db-original-${id}`;
  expect(Object.fromEntries(host.engine.directories)).toEqual({
    [hidden]: 'db',
    [directoryOf('shop_db-original')]: '',
    [directoryOf('shop_files')]: 'files',
  });
  expect(host.engine.volumes.get('shop_db-original')).toMatchObject({
    DriverOpts: { type: 'none', o: 'bind', device: hidden },
  });
  expect(remarks.at(-1)).toContain(`docker volume rm shop_db-original && sudo rm -r ${hidden}`);
});

it('keeps the labels of a volume, and leaves them out of the record of its operation', async () => {
  const host = await start();
  const labels = { DB_PASS: 'hunter2' };
  await host.engine.create(ctx, 'volumes', 'notes', { Driver: 'local', Labels: labels });
  host.engine.directories.set(directoryOf('notes'), 'notes');
  const record = await end(host, importVolume(host, { volume: 'notes' }));
  expect(record).toMatchObject({ state: 'succeeded' });
  expect(host.registered.get('notes')?.labels).toEqual(labels);
  expect(JSON.stringify(record)).not.toContain('hunter2');
});

it('keeps the image of a container whose tag has moved', async () => {
  const host = await start();
  host.engine.images.set('sha256:2', {});
  host.engine.tags.set('app', 'sha256:2');
  await end(host, importShop(host));
  expect(host.engine.containers.get('db')?.imageId).toBe('sha256:1');
  expect(host.engine.tags.get('app')).toBe('sha256:2');
});

it('imports a directory, and a volume that is bound to one, and leaves that where it is', async () => {
  const host = await start();
  host.engine.directories.set('/srv/a', 'a').set('/srv/b', 'b');
  await host.engine.create(ctx, 'volumes', 'bound', {
    Options: { type: 'none', o: 'rw,bind', device: '/srv/b' },
  });
  await end(host, importVolume(host, { volume: 'uploads', from: '/srv/a', options: { size: '1G' } }));
  const { remarks } = await end(host, importVolume(host, { volume: 'bound' }));
  expect(remarks.join('; ')).toMatch(/^volume bound has a size of .*, and its original is kept in \/srv\/b$/);
  expect(await host.contentOf('uploads')).toBe('a');
  expect(await host.contentOf('bound')).toBe('b');
  expect((await host.read('uploads'))?.wantedBytes).toEqual(GIB);
  expect(host.engine.volumes.has('bound')).toBe(false);
  expect(host.engine.directories.get('/srv/a')).toBe('a');
  expect(host.engine.directories.get('/srv/b')).toBe('b');
});

it('refuses a wrong request, and changes nothing', async () => {
  const host = await start();
  await host.engine.create(ctx, 'volumes', 'nfs', { Options: { type: 'nfs', device: ':/export' } });
  await addContainer(host, 'stranger', { Binds: ['shop_db:/data'] }, {});
  await addContainer(host, 'once', { Binds: ['shop_files:/data'], AutoRemove: true });
  await host.create('two', 'taken', 'other');
  host.engine.changes.length = 0;
  const refusals: [Partial<VolumeImportRequest>, string][] = [
    [{ recreate: false }, 'even a stopped one: db, stranger, sidecar. Use --recreate'],
    [{ volume: 'shop_files' }, 'container once was started with --rm'],
    [{ volume: 'missing' }, 'host one has no local volume missing'],
    [{ volume: 'nfs' }, 'import the directory with --from'],
    [{ volume: 'taken', from: '/srv' }, 'volume taken already exists'],
    [{ from: '/srv' }, 'volume shop_db already exists'],
    [{ volume: '../x', from: '/srv' }, 'is not allowed'],
    [{ options: { uid: '5' } }, 'leave the option uid out'],
    [{ options: { node: 'two' } }, 'leave the option node out'],
    [{ options: { fs: 'fat' } }, 'fat'],
  ];
  for (const [request, text] of refusals) await expect(importVolume(host, request)).rejects.toThrow(text);
  host.engine.containers.delete('once');
  await expect(importShop(host)).rejects.toThrow('remove stranger first');
  expect(await host.operations()).toEqual([]);
  expect(host.engine.changes).toEqual([]);
});

it.each([
  ['the first copy', 'copy', 1],
  ['the comparison', 'compare', 2],
] as const)('has what a container writes after %s', async (_when, job, count) => {
  const host = await start();
  after(host, job, count, () => {
    host.engine.directories.set(directoryOf('shop_db'), 'newer');
    return host.engine.startContainer(ctx, 'db');
  });
  await end(host, importShop(host));
  await expectImported(host, 'newer');
});

furtherTest('has a change that keeps the size and the time of its file', async () => {
  const host = await start();
  after(host, 'copy', 1, () => void host.engine.directories.set(directoryOf('shop_db'), 'DB'));
  await end(host, importShop(host));
  await expectImported(host, 'DB');
});

furtherTest(
  'has what a container writes while it stops, also if it has started just before the rename',
  async () => {
    const host = await start();
    const { engine } = host;
    after(host, 'setAside', 1, () => {
      engine.containers.get('db')!.isRunning = true;
      engine.onChange = (change) => {
        if (change.startsWith('stop') && engine.containers.get('db')?.isRunning === true)
          engine.directories.set(directoryOf('shop_db-original'), 'last words');
      };
      return undefined;
    });
    await end(host, importShop(host));
    await expectImported(host, 'last words');
  },
);

it('syncs the removal of the local volumes before containers can use the new ones', async () => {
  const host = await start();
  let seen: unknown;
  after(host, 'syncVolumes', 1, async () => {
    seen = {
      hasLocal: host.engine.volumes.has('shop_files'),
      isClosed: 'populating' in (await host.read('shop_db'))!,
    };
  });
  await end(host, importShop(host));
  expect(seen).toEqual({ hasLocal: false, isClosed: true });
});

it('never moves the original into a volume that somebody else has created with its name', async () => {
  const host = await start();
  const { engine } = host;
  after(host, 'copy', 1, () => engine.create(ctx, 'volumes', 'shop_db-original', { Driver: 'local' }));
  expect((await end(host, importShop(host))).error).toContain('another volume has it now');
  expect(engine.directories.get(directoryOf('shop_db'))).toBe('db');
  expect(engine.volumes.has('shop_db-original')).toBe(true);
});

it('keeps the copy if the directory of the original vanishes while it is aside', async () => {
  const host = await start();
  after(host, 'setAside', 2, () => void host.engine.directories.delete(directoryOf('shop_db-original')));
  const { id, remarks } = await end(host, importShop(host));
  expect(remarks.join('; ')).toContain('the original of shop_db was removed');
  expect(await host.contentOf(`shop_db-unverified-${id}`)).toBe('db');
});

it('goes on after the engine has not seen the mount of a copy, and does not blame the original', async () => {
  const host = await start();
  let refusals = 0;
  host.beforeJob = (_job, pair) => {
    if (pair && refusals++ === 0) throw new MissingSourceError(pair.to);
  };
  expect(await end(host, importShop(host))).toMatchObject({ state: 'succeeded' });
  expect(refusals).toBeGreaterThan(1);
  await expectImported(host);
});

it('fails if the files keep changing', async () => {
  const host = await start();
  host.engine.directories.set('/srv/log', '');
  host.afterJob = () =>
    void host.engine.directories.set('/srv/log', `${host.engine.directories.get('/srv/log')!}x`);
  const { error } = await end(host, importVolume(host, { volume: 'log', from: '/srv/log' }));
  expect(error).toEqual(expect.stringContaining('still differs from its copy'));
  expect(await host.read('log')).toBeNull();
});

it.each(
  sampleOf([
    ['compare', 4],
    ['copy', 2],
    ['compare', 2],
    ['setAside', 1],
  ] as const),
)('leaves everything as it was if %s number %i fails', async (job, count) => {
  const host = await start();
  const { id } = host.engine.containers.get('db')!;
  after(host, job, count, fail);
  expect(await end(host, importShop(host))).toMatchObject({ state: 'failed', remarks: [] });
  await expectUnchanged(host);
  expect(host.engine.containers.get('db')?.id).toBe(id);
});

it('keeps the copy if a prune takes the original', async () => {
  const host = await start();
  after(host, 'setAside', 2, () => host.engine.remove(ctx, 'volumes', 'shop_files-original'));
  const { id, state, remarks } = await end(host, importShop(host));
  expect(state).toBe('failed');
  expect(remarks.join('; ')).toEqual(expect.stringContaining('the original of shop_files was removed'));
  await host.run('one', 'reader', `shop_files-unverified-${id}`);
  expect(await host.contentOf(`shop_files-unverified-${id}`)).toBe('files');
  expect(await host.read('shop_db')).toBeNull();
});

it('lets no prune take the original between two jobs', async () => {
  const host = await start();
  const { engine } = host;
  engine.containers.delete('job');
  host.afterJob = () => {
    engine.pruneAll();
    return undefined;
  };
  expect(await end(host, importShop(host))).toMatchObject({ state: 'succeeded' });
  await addContainer(host, 'job', {});
  await expectImported(host);
});

it.each([
  ['before the comparison', 'after a container has stopped'],
  ['after a container has run again', 'after import: preparing the switch'],
] as const)('starts nothing on the copy if the original is removed by force %s', async (when, point) => {
  const host = await start();
  const { engine } = host;
  if (when.startsWith('after')) after(host, 'compare', 2, () => engine.startContainer(ctx, 'db'));
  const { id, state, remarks } = await interrupt(host, point, () => {
    for (const name of ['db', 'sidecar']) engine.containers.delete(name);
    engine.volumes.delete('shop_db');
    engine.directories.delete(directoryOf('shop_db'));
  });
  expect(state).toBe('failed');
  expect(remarks.join('; ')).toContain(`so it is now the volume shop_db-unverified-${id}`);
  expect(remarks.join('; ')).toContain('the plugin does not start db');
  expect({ named: await host.read('shop_db'), users: engine.usersOf('shop_db', true) }).toEqual({
    named: null,
    users: [],
  });
  expect(await host.contentOf(`shop_db-unverified-${id}`)).toBe('db');
});

it('keeps the configuration of a container that it cannot create, and starts the others', async () => {
  const host = await start();
  host.engine.failing = 'create job';
  const { error } = await end(host, importShop(host));
  expect(error).toMatch(
    /^the data is imported. But container job does not run: cannot create job.* configuration is in \/var\/lib\/openebs\//,
  );
  expect(host.engine.usersOf('shop_db')).toEqual(['db']);
  expect(await host.contentOf('shop_files')).toBe('files');
  // The record, and the own files of the three containers that were replaced.
  expect(
    leftFiles(host)
      .map((file) => extname(file))
      .toSorted(),
  ).toEqual(['.json', '.tar', '.tar', '.tar']);
});

async function dieAt(host: ImportHost, point: FailPoint): Promise<string> {
  host.hosts.one.atPoint = (reached) => reached === point;
  const begun = await importShop(host);
  await host.restart('one');
  return (await host.ended({ id: begun.operation })).state;
}

it.each(
  sampleOf<FailPoint>([
    'after populating has created its volume',
    'after import: copying the files',
    'after a container has stopped',
    'after import has created a volume for the original',
    'after import has set the original aside',
    'after import has removed a container',
    'after import has removed the local volume',
    'before populating opens its volume',
    'after import: replacing the volumes',
    'after a container was recreated',
    'after a container has started',
    'after import: finishing',
  ]),
)('finishes after a crash %s', async (point) => {
  const host = await start();
  expect(await dieAt(host, point)).toBe('succeeded');
  await expectImported(host);
});

it.each(sampleOf<FailPoint>(['after import has put the original back', 'after populating was undone']))(
  'undoes a failure after a crash %s',
  async (point) => {
    const host = await start();
    after(host, 'compare', 4, fail);
    expect(await dieAt(host, point)).toBe('failed');
    await expectUnchanged(host);
  },
);

/** Lets the plugin die at a point, and starts it again after `act`. Returns the ended import. */
async function interrupt(host: ImportHost, point: FailPoint, act: () => unknown) {
  host.hosts.one.atPoint = (reached) => reached === point;
  const begun = await importShop(host);
  await host.plugin('one').died;
  await act();
  await host.restart('one');
  return host.ended({ id: begun.operation });
}

const removeOriginal = ({ engine }: ImportHost) => engine.remove(ctx, 'volumes', 'shop_db-original');

it.each(
  sampleOf<[string, (host: ImportHost) => unknown]>([
    ['nothing', () => undefined],
    ['a volume with its name', ({ engine }) => engine.create(ctx, 'volumes', 'shop_db-original', {})],
    [
      'an empty directory in its old place',
      ({ engine }) => {
        engine.putAnother(directoryOf('shop_db'), '');
      },
    ],
  ]),
)('keeps the copy if a repeated step finds %s instead of the original', async (_what, act) => {
  const host = await start();
  const { id, state, remarks } = await interrupt(
    host,
    'after import has set the original aside',
    async () => {
      await removeOriginal(host);
      await act(host);
    },
  );
  expect(state).toBe('failed');
  expect(await host.contentOf(`shop_db-unverified-${id}`)).toBe('db');
  expect(remarks.join('; ')).toContain('the original of shop_db was removed');
});

it('does not trust a copy that lacks changes since its comparison, if the original is removed', async () => {
  const host = await start();
  const { id, remarks } = await interrupt(host, 'after import has set the original aside', () => {
    // A container that ran for a moment has written this just before the rename.
    for (const name of ['shop_db', 'shop_db-original'].filter((one) =>
      host.engine.directories.has(directoryOf(one)),
    ))
      host.engine.directories.set(directoryOf(name), 'written since');
    return removeOriginal(host);
  });
  expect(remarks.join('; ')).toContain(`so it is now the volume shop_db-unverified-${id}`);
  expect(await host.read('shop_db')).toBeNull();
  expect(host.engine.usersOf('shop_db')).toEqual([]);
});

it('does not copy what a slow prune has left of the original', async () => {
  const host = await start();
  const { engine } = host;
  after(host, 'setAside', 2, () => {
    engine.directories.set(directoryOf('shop_db-original'), 'd');
    // An inspection of the volume would wait for the end of the prune, and then find nothing.
    engine.volumes.delete('shop_db-original');
    return undefined;
  });
  const { id, state } = await end(host, importShop(host));
  expect(state).toBe('failed');
  expect(await host.contentOf(`shop_db-unverified-${id}`)).toBe('db');
});

it('goes on, and says so, if the original is removed after the point of no return', async () => {
  const host = await start();
  const { remarks } = await interrupt(host, 'after import has removed a container', () =>
    removeOriginal(host),
  );
  expect(remarks.join('; ')).toMatch(
    /^volume shop_db has a size of [^;]*, and its original was removed meanwhile;/,
  );
  expect(await host.contentOf('shop_db')).toBe('db');
  expectContainers(host, []);
});

it('never advises a command that would remove the local volume', async () => {
  const host = await start();
  await host.create('two', 'shop_files', 'other');
  await expect(importShop(host)).rejects.toThrow(
    `To keep both, stop the containers of the local one, and run "docker openebs volume import NEW_NAME --from ${directoryOf('shop_files')}"`,
  );
  let refusal: unknown;
  after(host, 'copy', 1, () => host.run('one', 'early', 'shop_db').catch((err: unknown) => (refusal = err)));
  await end(host, importVolume(host, {}));
  expect(String(refusal)).toContain('run "docker openebs volume rm shop_db"');
});

it.each(sampleOf<FailPoint>(['after import: measuring the files', 'after import: copying the files']))(
  'fails if the source is no longer mounted after a restart %s',
  async (point) => {
    const host = await start();
    host.engine.putAnother('/mnt/nas', 'photos');
    host.hosts.one.atPoint = (reached) => reached === point;
    const begun = await importVolume(host, { volume: 'photos', from: '/mnt/nas' });
    await host.plugin('one').died;
    host.engine.putAnother('/mnt/nas', '');
    await host.restart('one');
    expect((await host.ended({ id: begun.operation })).error).toContain('mount its file system again');
    expect(await host.read('photos')).toBeNull();
  },
);

it('refuses a local volume with another file system in it', async () => {
  const host = await start();
  host.engine.mounts.set(directoryOf('shop_files'), ['nas']);
  expect((await end(host, importShop(host))).error).toContain(`unmount "${directoryOf('shop_files')}/nas"`);
  await expectUnchanged(host);
});

it.each(sampleOf(['succeeded', 'failed']))(
  'brings back running containers and networks that a prune took, when it has %s',
  async (state) => {
    const host = await start();
    const { engine } = host;
    await engine.create(ctx, 'networks', 'back', { Driver: 'bridge' });
    await engine.connect(ctx, 'back', 'db', {});
    after(host, 'compare', 2, () => {
      for (const name of ['db', 'sidecar', 'job']) engine.containers.delete(name);
      engine.networks.clear();
      return state === 'failed' ? fail() : undefined;
    });
    expect((await end(host, importShop(host))).state).toBe(state);
    expect(engine.containers.has('job')).toBe(false);
    expect([...engine.containers.get('db')!.networks.keys()]).toEqual(['back']);
    await addContainer(host, 'job', {});
    expectContainers(host, state === 'failed' ? ['shop_db'] : []);
  },
);

it('frees its space and starts the containers if no job can start', async () => {
  const host = await start();
  after(host, 'compare', 2, () => {
    host.beforeJob = () => {
      throw new AppError('internal', 'no space left on device');
    };
    return undefined;
  });
  expect(await end(host, importShop(host))).toMatchObject({ state: 'failed', remarks: [] });
  await expectUnchanged(host);
});

it('tries again to put an original back', async () => {
  const host = await start();
  after(host, 'compare', 4, fail);
  let attempts = 0;
  host.beforeJob = (job) => {
    if (job === 'putBack' && ++attempts === 1) throw new AppError('internal', 'no space left on device');
  };
  expect(await end(host, importShop(host))).toMatchObject({ state: 'failed', remarks: [] });
  await expectUnchanged(host);
});

it('keeps the files of a local volume that Docker has created while the plugin was down', async () => {
  const host = await start();
  const { engine } = host;
  const { remarks } = await interrupt(host, 'after import has removed the local volume', async () => {
    await engine.create(ctx, 'volumes', 'shop_db', { Driver: 'local' });
    engine.directories.set(directoryOf('shop_db'), 'late');
    await addContainer(host, 'stranger', { Binds: ['shop_db:/data'] }, {});
    await engine.startContainer(ctx, 'stranger');
  });
  expect(remarks.join('; ')).toContain('the local volume shop_db-meanwhile has what containers wrote');
  const kept = ['original', 'meanwhile'].map((one) => engine.directories.get(directoryOf(`shop_db-${one}`)));
  expect([await host.contentOf('shop_db'), ...kept]).toEqual(['db', 'db', 'late']);
  expect(engine.usersOf('shop_db').toSorted()).toEqual(['db', 'stranger']);
  expect(engine.localsOf('stranger')).toEqual([]);
});

async function addBoundVolume({ engine }: ImportHost, name: string, device: string): Promise<void> {
  await engine.create(ctx, 'volumes', name, { Options: { type: 'none', o: 'bind', device } });
}

it('starts the containers with a remark if it cannot copy the last changes of a bound directory', async () => {
  const host = await start();
  const { engine } = host;
  engine.directories.set('/srv/log', 'a');
  await addBoundVolume(host, 'log', '/srv/log');
  await addContainer(host, 'reader', { Binds: ['log:/data'] });
  await engine.startContainer(ctx, 'reader');
  host.beforeJob = () => {
    if (!engine.containers.has('reader'))
      engine.directories.set('/srv/log', `${engine.directories.get('/srv/log')!}x`);
  };
  const { remarks } = await end(host, importVolume(host, { volume: 'log' }));
  expect(remarks.join('; ')).toContain('volume log may lack the last changes in /srv/log');
  expect(engine.usersOf('log')).toEqual(['reader']);
  expect(engine.localsOf('reader')).toEqual([]);
});

it('copies nothing if the pool has no room for all volumes together', async () => {
  const host = await start();
  const jobs: string[] = [];
  host.beforeJob = (job) => void jobs.push(job);
  const free = reserveOf({ sizeBytes: DISK_BYTES }) + 'files'.length;
  host.hosts.one.plane.world.otherBytes = DISK_BYTES - free;
  expect((await end(host, importShop(host))).error).toContain('has room for 5');
  expect(jobs).not.toContain('copy');
  await expectUnchanged(host);
});

it('copies nothing if the given schedule would take no snapshot of the files', async () => {
  const host = await start();
  const estimate = vi
    .spyOn(host.hosts.one.plane.pool, 'estimateSnapshot')
    .mockResolvedValue({ isInstant: false, copyBytes: GIB, holdMs: 5000 });
  const { error } = await end(host, importVolume(host, { options: { snapshots: 'daily:7' } }));
  expect(error).toContain('a schedule would take no snapshot of volume shop_db');
  expect(estimate).toHaveBeenCalledWith('db'.length);
  await expectUnchanged(host);
});

it('refuses a directory that containers write to through its parent or a bound volume', async () => {
  const host = await start();
  await addBoundVolume(host, 'bound', '/srv/app/uploads');
  const binds = {
    parent: '/srv/app:/app',
    through: 'bound:/data',
    reader: '/srv/app:/app:ro',
    neighbour: '/srv/app/up:/app',
    monitor: '/:/host',
  };
  for (const [name, bind] of Object.entries(binds)) {
    await addContainer(host, name, { Binds: [bind] });
    await host.engine.startContainer(ctx, name);
  }
  await expect(importVolume(host, { volume: 'uploads', from: '/srv/app/uploads' })).rejects.toThrow(
    /in use by parent(,| and) through: stop/,
  );
});

it('chooses a size with room for as many bytes and files again', () => {
  const sizeOf = (bytes: number, files: number) =>
    Number(chooseSize('db', { bytes, files }, undefined, 10 * GIB)) / GIB;
  expect(sizeOf(GIB, 1)).toBe(10);
  expect(sizeOf(20.1 * GIB, 1)).toBe(51);
  expect(sizeOf(GIB, 2 ** 20)).toBe(32);
  expect(() => chooseSize('db', { bytes: 2 * GIB, files: 1 }, '1G', GIB)).toThrow(
    'take 2 GiB: choose a larger size',
  );
});

it('refuses a local volume that Docker keeps in an unknown layout', async () => {
  const host = await start();
  host.engine.mountpointOf = (name) => `/docker/volumes/v2/${name}`;
  await expect(importShop(host)).rejects.toThrow('a layout that the plugin does not know');
  expect(host.engine.changes).toEqual([]);
});

it('leaves the original where it is if Docker keeps new volumes in another layout', async () => {
  const host = await start();
  host.engine.mountpointOf = (name) =>
    name.endsWith('-original') ? `/docker/v2/${name}` : directoryOf(name);
  expect(JSON.stringify(await end(host, importShop(host)))).toContain('stays where it is');
  expect(host.engine.directories.get(directoryOf('shop_db'))).toBe('db');
  expectContainers(host, ['shop_db', 'shop_files']);
});

it('inspects a container that has nothing to do with the import only once', async () => {
  const host = await start();
  host.engine.directories.set('/srv/app/uploads', 'photos');
  await addContainer(host, 'other', { Binds: ['/srv/other:/data'] });
  await host.engine.startContainer(ctx, 'other');
  const { Id } = (await host.engine.inspect(ctx, 'containers', 'other'))!;
  const inspect = vi.spyOn(host.engine, 'inspect');
  const begun = importVolume(host, { volume: 'uploads', from: '/srv/app/uploads' });
  expect(await end(host, begun)).toMatchObject({ state: 'succeeded' });
  expect(inspect.mock.calls.filter(([, , key]) => key === Id)).toHaveLength(1);
});

it("refuses a volume's directory that a container writes to, also if the list lacks that source", async () => {
  const host = await start();
  const list = host.engine.list.bind(host.engine);
  vi.spyOn(host.engine, 'list').mockImplementation(async (...call) => {
    const found = await list(...call);
    const json = JSON.stringify(found).replaceAll(/"Source":"[^"]*\/_data"/g, '"Source":""');
    return JSON.parse(json) as typeof found;
  });
  await expect(importVolume(host, { volume: 'copy', from: directoryOf('shop_db') })).rejects.toThrow(
    'is in use by db',
  );
});
