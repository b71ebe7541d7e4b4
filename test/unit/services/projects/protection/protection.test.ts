/** `project protect` and `project unprotect` on a host in memory. */
import { expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import type { ProjectRecord } from '../../../../../src/services/projects/hosts/records.js';
import type { Scan } from '../../../../../src/services/projects/places/scan.js';
import type { ProtectRequest } from '../../../../../src/services/projects/protection/planner.js';
import { HIDING_PLACE } from '../../../../fakes/services/imports/directories.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  ANONYMOUS,
  dataOf,
  DIRECTORY,
  planOf,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { stub } from '../../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../../support/exhaustive.js';

const DATA = `${DIRECTORY}/data`;
const plain = {
  '/data': [DATA, 'data'],
  '/cache': ['local wiki_cache', 'cache'],
  '/index': [`local ${ANONYMOUS}`, 'index'],
};
const converted = {
  '/data': ['wiki_data', 'data'],
  '/cache': ['wiki_cache', 'cache'],
  '/index': [ANONYMOUS, 'index'],
};

async function unprotect(host: ImportHost) {
  host.allowRemovals();
  return host.ended({ id: await host.on('one', () => host.protections.unprotect(ctx, 'wiki')) });
}

const reasonFor = async (host: ImportHost, source: string, changes: Partial<ProtectRequest> = {}) =>
  (await planOf(host, changes)).places.find(({ place }) => place.source === source)?.reason;

const idOf = (host: ImportHost, container: string) => host.engine.containers.get(container)?.id;
const originalsOf = ({ engine }: ImportHost) =>
  [...engine.directories].flatMap(([path, content]) => (path.startsWith(HIDING_PLACE) ? content : []));

async function expectGaps(host: ImportHost, ...gaps: string[]): Promise<void> {
  await host.tracking.tracker.inspect(ctx, 'wiki', { scans: true });
  await eventually(() => {
    const found = host.tracking.reports.all().map((report) => report.gaps.map(({ what }) => what));
    expect(found).toEqual([gaps.map((gap) => expect.stringContaining(gap) as string)]);
  });
}

it('converts a directory, a named and an anonymous volume, and then has nothing new', async () => {
  const host = await startWiki();
  const files = new Map(host.disk.files);
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(await dataOf(host)).toEqual(converted);
  expect(host.engine.containers.get('app')).toMatchObject({
    isRunning: true,
    spec: { HostConfig: { RestartPolicy: { Name: 'always' } } },
  });
  expect(originalsOf(host).toSorted()).toEqual(['cache', 'data', 'index']);
  expect([...host.engine.volumes.keys()]).toEqual([]);
  expect(host.disk.files).toEqual(files);
  expect(await planOf(host)).toMatchObject({ isNew: false, stopped: [], recreated: [] });
  await expectGaps(host);
});

furtherTest('creates only the containers with a local volume again, there and back', async () => {
  const host = await startWiki();
  await addService(host, 'worker', [`${DATA}:/work`]);
  expect(await planOf(host)).toMatchObject({ stopped: ['app', 'worker'], recreated: ['app'] });
  for (const change of [protect, unprotect]) {
    const [app, worker] = [idOf(host, 'app'), idOf(host, 'worker')];
    expect(await change(host)).toMatchObject({ state: 'succeeded' });
    expect(idOf(host, 'app')).not.toBe(app);
    expect(host.engine.containers.get('worker')).toMatchObject({
      id: worker,
      isRunning: true,
      spec: { HostConfig: { RestartPolicy: { Name: 'always' } } },
    });
  }
});

it('converts only the new service when it runs again', async () => {
  const host = await startWiki();
  await protect(host);
  host.engine.directories.set(`${DIRECTORY}/db/data`, 'rows');
  await addService(host, 'db', [`${DIRECTORY}/db/data:/var/lib/db`]);
  host.engine.changes.length = 0;
  await protect(host);
  expect(await dataOf(host, 'db')).toEqual({ '/var/lib/db': ['wiki_db_data', 'rows'] });
  expect(host.engine.changes.filter((change) => change.endsWith(' app'))).toEqual([]);
});

furtherTest('has nothing to do for a new service with a directory that it has converted', async () => {
  const host = await startWiki();
  await protect(host);
  await addService(host, 'worker', [`${DATA}/jobs:/work`]);
  const { isNew, places } = await planOf(host);
  expect(isNew).toBe(false);
  expect(places.find(({ place }) => place.key === DATA)?.place).toMatchObject({
    kind: 'volume',
    source: 'wiki_data',
    mounts: [{ service: 'app' }, { service: 'worker' }],
  });
  await expectGaps(host);
});

const compose = (host: ImportHost, services: object) =>
  host.disk.files.set(`${DIRECTORY}/compose.yaml`, JSON.stringify({ services }));

it('backs up what only services without a container write', async () => {
  const host = await startWiki();
  compose(host, {
    app: { volumes: [{ type: 'bind', source: './data', target: '/data/' }] },
    base: { profiles: ['tools'], volumes: ['./data:/in:ro'] },
    dump: { profiles: ['tools'], extends: 'base', volumes: ['./dumps:/out', '/mnt/media:/media:ro'] },
  });
  const { places } = await planOf(host);
  expect(places.map(({ place }) => place.source)).not.toContain('/mnt/media');
  expect(await reasonFor(host, `${DIRECTORY}/dumps`)).toBe('no container mounts it now');
  await protect(host);
  await expectGaps(host);
});

furtherTest('mounts a volume that was restored under the name at its path when it runs again', async () => {
  const host = await startWiki();
  await protect(host, { keep: ['cache', 'app:/index'] });
  await host.engine.stopContainer(ctx, 'app');
  const [lost] = host.plugin('one').pathMounts.all();
  await host.on('one', ({ pathMounts }) => pathMounts.remove(ctx, 'wiki_data'));
  await host.removeVolume('wiki_data');
  await host.on('one', ({ pathMounts }) => pathMounts.add(ctx, lost!));
  await host.create('one', 'wiki_data', 'restored');
  expect(await dataOf(host)).toMatchObject({ '/data': [DATA, ''] });
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  await eventually(async () => {
    expect(await dataOf(host)).toMatchObject({ '/data': ['wiki_data', 'restored'] });
  });
  expect(await protect(host)).toBeNull();
});

it('leaves a link, a directory that is used through one, and a build context', async () => {
  const host = await startWiki();
  host.disk.links.set(`${DIRECTORY}/linked`, '/mnt/big/wiki').set('/srv/alias', DIRECTORY);
  for (const name of ['linked', 'api']) host.scans.set(`${DIRECTORY}/${name}`, {});
  await addService(host, 'other', [`${DIRECTORY}/linked:/x`, '/srv/alias/data:/y', `${DIRECTORY}/api:/app`]);
  host.disk.files.set(`${DIRECTORY}/compose.yaml`, 'services: { app: {}, other: { build: ./api } }');
  expect(await reasonFor(host, `${DIRECTORY}/linked`)).toBe('it is a symbolic link to /mnt/big/wiki');
  expect(await reasonFor(host, DATA)).toBe('the project also uses /srv/alias/data');
  expect(await reasonFor(host, `${DIRECTORY}/api`)).toBe('it has files of the project');
});

it('does not follow a project that root has only looked at', async () => {
  const host = await startWiki();
  await planOf(host);
  expect(await host.tracking.tracker.inspect(ctx, 'wiki')).toBeNull();
});

it.each<[string, Partial<Scan>, string | null]>([
  ['/srv/wiki/library', {}, 'other programs may use it, by its name'],
  ['/srv/wiki/library', { database: 'metadata.db' }, 'other programs may use it, by its name'],
  ['/srv/wiki/conf.d', {}, 'you may edit its files'],
  ['/srv/wiki/configuration', {}, 'you may edit its files'],
  ['/srv/wiki/mail/conf/postfix', {}, 'you may edit its files'],
  ['/srv/wiki/hooks/postfix', { files: 0 }, 'you may edit its files'],
  ['/srv/wiki/config/app', { database: 'app.db' }, null],
  ['/srv/wiki/config', { database: 'app.db' }, null],
  ['/srv/wiki/blobs', { files: 50_000 }, 'it has more than 50,000 files'],
  ['/srv/wiki/blobs', { bytes: 2 ** 40 }, 'it has more than 20 GiB'],
  ['/srv/wiki/postgres', { bytes: 2 ** 40, database: 'PG_VERSION' }, null],
  ['/mnt/nas/state', { isMounted: true }, 'it is a disk or a share, or has one in it'],
  [
    '/srv/wiki/state',
    { type: 'untrusted link' },
    'its path has a symbolic link that a container may have made',
  ],
  ['/srv/wiki/acme.json', { type: 'file' }, 'it is a single file'],
  ['/srv/wiki/data/thumbnails', {}, `the project also uses ${DATA}`],
  ['/etc/letsencrypt', {}, 'it is outside of the project, so its host may use it'],
  ['/home/wiki/.ssh', {}, 'it is outside of the project, so its host may use it'],
  ['/librarian/wiki', {}, null],
  ['/run/media/disk/wiki', {}, null],
  ['/usr/src/wiki/db', { database: 'PG_VERSION' }, null],
  ['/srv/wiki', {}, 'it has files of the project'],
])('decides about %s with %j', async (source, scan, reason) => {
  const host = await startWiki();
  host.scans.set(source, scan);
  await addService(host, 'other', [`${source}:/x`]);
  const planned = (await planOf(host)).places.find(({ place }) => place.source === source);
  expect(planned).toMatchObject({ place: { kind: 'directory' }, reason });
});

it('leaves a directory that a container has among its settings', async () => {
  const host = await startWiki();
  host.scans.set(`${DIRECTORY}/proxy`, {});
  await addService(host, 'other', [`${DIRECTORY}/proxy:/etc/caddy`]);
  expect(await reasonFor(host, `${DIRECTORY}/proxy`)).toBe('you may edit its files');
});

it('leaves a directory that another project uses, but only restarts a manager of all projects', async () => {
  const host = await startWiki();
  await host.engine.create(ctx, 'containers', 'dockge', {
    Image: 'app',
    HostConfig: { Binds: ['/srv:/srv'] },
  });
  await host.engine.startContainer(ctx, 'dockge');
  expect(await reasonFor(host, DATA)).toBeNull();
  expect((await planOf(host)).restarted).toEqual(['dockge']);
  await host.engine.create(ctx, 'containers', 'samba', {
    Image: 'app',
    HostConfig: { Binds: [`${DATA}/inbox:/share`] },
  });
  expect(await reasonFor(host, DATA)).toBe('container samba uses it too');
  await expect(planOf(host, { convert: ['data'] })).rejects.toThrow(
    `${DATA} cannot become a volume, because container samba`,
  );
});

it.each<[string, Record<string, string>, Record<string, string>]>(
  sampleOf([
    ['has an override file', {}, { [`${DIRECTORY}/compose.override.yaml`]: 'services: {}' }],
    [
      'names its files',
      { 'com.docker.compose.project.config_files': `${DIRECTORY}/prod.yaml` },
      { [`${DIRECTORY}/prod.yaml`]: 'services: { app: {} }' },
    ],
    ['sets COMPOSE_FILE', {}, { [`${DIRECTORY}/.env`]: 'COMPOSE_FILE=compose.yaml' }],
    ['Compose 1 has started', { 'com.docker.compose.version': '1.29.2' }, {}],
  ]),
)('converts the directories of a project that %s', async (_title, labels, files) => {
  const host = await startWiki(labels);
  for (const [file, text] of Object.entries(files)) host.disk.files.set(file, text);
  await protect(host);
  expect(await dataOf(host)).toEqual(converted);
});

it('remembers what the user keeps and leaves out, and rejects bad input without a change', async () => {
  const host = await startWiki();
  for (const bad of [
    { keep: ['nothing'] },
    { keep: ['data'], exclude: ['app:/data'] },
    { options: { snapshots: 'often' } },
    { options: { colour: 'red' } },
  ])
    await expect(protect(host, bad)).rejects.toMatchObject({ code: 'invalid_argument' });
  expect((await host.tracking.store.findState('wiki'))?.protection).toBeUndefined();
  await protect(host, { keep: ['./data'], exclude: ['cache'], options: { snapshots: 'daily:3' } });
  const { isNew, protection } = await planOf(host);
  expect({ isNew, ...protection }).toMatchObject({
    isNew: false,
    kept: [DATA],
    excluded: ['wiki_cache'],
    options: { snapshots: 'daily:3' },
  });
  expect(await dataOf(host)).toEqual({ ...plain, '/index': converted['/index'] });
});

it.each([
  ['./data', DATA],
  ['cache', 'wiki_cache'],
])('converts %s although an earlier protect has left it out', async (name, key) => {
  const host = await startWiki();
  await protect(host, { exclude: [name] });
  expect(await protect(host, { convert: [name] })).toMatchObject({ state: 'succeeded' });
  const { converted, excluded } = (await planOf(host)).protection;
  expect([converted.includes(key), excluded]).toEqual([true, []]);
});

const WRONG_OPTIONS = [
  [{ backups: 'hourly:24' }, 'there is no option "backups"'],
  [{ update: '3' }, 'did you mean updates?'],
  [{ updates: '0' }, 'invalid option updates'],
  [{ fs: 'zfs' }, 'option fs: "zfs" is not allowed'],
  [{ size: '1' }, 'did you mean 1G?'],
  [{ autogrow: '1e9' }, 'option autogrow'],
  [{ uid: '1' }, 'leave the option uid out'],
] as const;

it('rejects wrong options of a protected project before it scans that', async () => {
  const host = await startWiki();
  await protect(host);
  const inspect = vi.spyOn(host.tracking.tracker, 'inspect');
  for (const [options, text] of WRONG_OPTIONS) await expect(planOf(host, { options })).rejects.toThrow(text);
  expect(inspect).not.toHaveBeenCalled();
});

it('rejects an option of volumes that would have no effect, but not a repeated command', async () => {
  const host = await startWiki();
  const options = { size: '400M', fs: 'ext4' };
  await protect(host, { options, keep: ['./data'] });
  expect(await protect(host, { options })).toBeNull();
  await expect(protect(host, { options: { size: '500M', updates: '3' } })).rejects.toThrow(
    /applies only to new volumes.*volume wiki_cache: size is 400 MiB, requested 500 MiB.*volume resize/s,
  );
  expect((await planOf(host)).protection.options).not.toHaveProperty('updates');
  const converting = { options: { size: '500M' }, convert: ['./data'] };
  expect(await protect(host, converting)).toMatchObject({ state: 'succeeded' });
  expect(await protect(host, converting)).toBeNull();
});

it('converts nothing that the user has not seen in the plan', async () => {
  const host = await startWiki();
  const request = { project: 'wiki', keep: [], convert: [], exclude: [], options: {} };
  await expect(host.protections.protect(ctx, request, [DATA])).rejects.toThrow(
    'has changed since its plan was shown',
  );
});

it('puts the directory back if the last comparison fails, and says that nothing is protected', async () => {
  const host = await startWiki();
  let isHidden = false;
  host.afterJob = (job) => {
    isHidden ||= job === 'hide';
    return isHidden && job === 'compare'
      ? Promise.reject(new AppError('conflict', 'the disk has failed'))
      : undefined;
  };
  expect(await protect(host)).toMatchObject({ state: 'failed', remarks: ['project wiki is not protected'] });
  expect((await host.tracking.store.findState('wiki'))?.protection).toBeUndefined();
  expect(await dataOf(host)).toEqual(plain);
  expect([...host.engine.guards, ...host.plugin('one').pathMounts.all(), ...originalsOf(host)]).toEqual([]);
  expect(host.engine.containers.get('app')?.isRunning).toBe(true);
});

it('goes back to plain Docker with the present data', async () => {
  const host = await startWiki();
  await protect(host);
  expect((await host.protections.planRemoval(ctx, 'wiki')).copiedPaths).toEqual({ app: [] });
  for (const volume of ['wiki_data', 'wiki_cache', ANONYMOUS])
    host.world.contents.set((await host.read(volume))!.id, `new ${volume}`);
  expect(await unprotect(host)).toMatchObject({ state: 'succeeded' });
  expect(await dataOf(host)).toEqual({
    '/data': [DATA, 'new wiki_data'],
    '/cache': ['local wiki_cache', 'new wiki_cache'],
    '/index': [`local ${ANONYMOUS}`, `new ${ANONYMOUS}`],
  });
  expect(host.engine.containers.get('app')?.isRunning).toBe(true);
  expect(await host.read('wiki_data')).toBeNull();
  expect([...host.engine.guards, ...host.plugin('one').pathMounts.all()]).toEqual([]);
  await expect(unprotect(host)).rejects.toThrow('project wiki is not protected');
});

it.each(
  sampleOf([
    ['has reserved', false],
    ['uploads, and no longer reserves', true],
  ]),
)('waits with the way back for an operation that %s a volume', async (_what, isReleased) => {
  const host = await startWiki();
  await protect(host);
  host.allowRemovals();
  const [working, end] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  host.duringMove = async (operation) => {
    if (isReleased) await operation.release(ctx);
    working.resolve(undefined);
    await end.promise;
    await operation.reserve(ctx);
  };
  const other = await host.on('one', () =>
    host.projects.deps.moves.begin(ctx, { volume: 'wiki_data', restart: true }),
  );
  await working.promise;
  const id = await host.on('one', () => host.protections.unprotect(ctx, 'wiki'));
  await eventually(async () => {
    const { progress } = (await host.operations()).find((one) => one.id === id)!;
    expect(progress?.activity).toContain('waiting for the move of wiki_data');
  });
  expect(await dataOf(host)).toEqual(converted);
  end.resolve(undefined);
  expect([await host.ended(other!), await host.ended({ id })]).toMatchObject([
    { state: 'succeeded' },
    { state: 'succeeded' },
  ]);
  expect(await dataOf(host)).toEqual(plain);
});

it('mounts the volume at its path again if the way back fails', async () => {
  const host = await startWiki();
  await protect(host);
  host.afterJob = (job) =>
    job === 'compare' ? Promise.reject(new AppError('conflict', 'the disk has failed')) : undefined;
  expect(await unprotect(host)).toMatchObject({ state: 'failed' });
  expect(await dataOf(host)).toEqual(converted);
  expect(host.engine.containers.get('app')?.isRunning).toBe(true);
  expect([...host.engine.directories.keys()].filter((name) => name.includes('from-openebs'))).toEqual([]);
});

it('gives each of two directories with one name its own volume, and keeps both originals', async () => {
  const host = await startWiki();
  host.engine.directories.set(`${DIRECTORY}/db/data`, 'rows');
  await addService(host, 'db', [`${DIRECTORY}/db/data:/rows`]);
  await host.engine.create(ctx, 'containers', 'shipper', {
    Image: 'app',
    HostConfig: { Binds: ['wiki_cache:/cache'] },
  });
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  const { '/data': data, '/cache': cache } = await dataOf(host);
  const { '/rows': rows } = await dataOf(host, 'db');
  expect([data?.[1], rows?.[1], cache]).toEqual(['data', 'rows', plain['/cache']]);
  expect(originalsOf(host).toSorted()).toEqual(['data', 'index', 'rows']);
});

it('also names the containers that it replaces because they use the network of another', async () => {
  const host = await startWiki();
  await addService(host, 'web', []);
  for (const [name, used] of Object.entries({ loader: 'app', exporter: 'loader', shipper: 'web' })) {
    await addService(host, name, []);
    host.engine.containers.get(name)!.spec.HostConfig = { NetworkMode: `container:${used}` };
  }
  expect((await planOf(host)).recreated).toEqual(['app', 'loader', 'exporter']);
});

it('names the containers that it replaces, and replaces none outside of the project', async () => {
  const host = await startWiki();
  await addService(host, 'web', []);
  expect((await planOf(host)).recreated).toEqual(['app']);
  await host.engine.create(ctx, 'containers', 'vpn', {
    Image: 'app',
    HostConfig: { NetworkMode: 'container:app' },
  });
  await expect(protect(host)).rejects.toMatchObject({ code: 'in_use' });
});

it('leaves a directory that has an env file', async () => {
  const host = await startWiki();
  host.disk.files.set(`${DATA}/app.env`, 'A=1');
  compose(host, { app: { env_file: 'data/app.env' } });
  expect(await reasonFor(host, DATA)).toBe('it has files of the project');
});

it('refuses a stray copy, and a Compose file that it does not parse', async () => {
  const host = await startWiki();
  vi.spyOn(host.tracking.reports, 'ownerOf').mockReturnValueOnce(stub<ProjectRecord>({ node: 'two' }));
  await expect(planOf(host)).rejects.toMatchObject({ code: 'conflict' });
  host.disk.files.set(`${DIRECTORY}/compose.yaml`, `services: ${'['.repeat(5000)}${']'.repeat(5000)}`);
  await expect(planOf(host)).rejects.toMatchObject({ code: 'conflict' });
});

it('chooses the schedule by the cost of a snapshot, and only once there is a volume', async () => {
  const host = await startWiki();
  const estimate = vi.spyOn(host.hosts.one.plane.pool, 'estimateSnapshot');
  const scheduleFor = async (isInstant: boolean, holdMs: number, keep: string[] = []) => {
    estimate.mockResolvedValue({ isInstant, holdMs, copyBytes: 1 });
    return (await planOf(host, { keep })).protection.options['snapshots'];
  };
  expect(await scheduleFor(true, 1)).toBe('hourly:24,daily:7');
  expect(await scheduleFor(false, 1)).toBe('daily:2');
  expect(await scheduleFor(false, 60_000)).toBe('none');
  expect(await scheduleFor(true, 1, ['data', 'cache', 'app:/index'])).toBeUndefined();
});

furtherTest('fails if a container does not come back from unprotect', async () => {
  const host = await startWiki();
  await protect(host, { keep: ['cache', 'app:/index'] });
  host.engine.failing = 'start app';
  expect(await unprotect(host)).toMatchObject({ state: 'failed' });
  expect(host.engine.directories.get(DATA)).toBe('data');
});
