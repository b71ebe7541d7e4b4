/** `project protect` and `project unprotect` on a host in memory. */
import { expect, it, vi } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { asList, asObject } from '../../../../../src/lib/json.js';
import type { ProjectRecord } from '../../../../../src/services/projects/hosts/records.js';
import type { Scan } from '../../../../../src/services/projects/places/scan.js';
import type { ProtectRequest } from '../../../../../src/services/projects/protection/planner.js';
import type { ImportHost } from '../../../../fakes/services/imports/import-host.js';
import {
  addService,
  ANONYMOUS,
  dataOf,
  DIRECTORY,
  OVERRIDE,
  overrideOf,
  planOf,
  protect,
  startWiki,
} from '../../../../fakes/services/projects/protected-host.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { stub } from '../../../../support/stub.js';

const DATA = `${DIRECTORY}/data`;
const plain = {
  '/data': [DATA, 'data'],
  '/cache': ['local wiki_cache', 'cache'],
  '/index': [`local ${ANONYMOUS}`, 'index'],
};
const converted = {
  '/data': ['wiki_data', 'data'],
  '/cache': ['wiki_cache', 'cache'],
  '/index': ['wiki_app_index', 'index'],
};

async function unprotect(host: ImportHost) {
  host.allowRemovals();
  return host.ended({ id: await host.on('one', () => host.protections.unprotect(ctx, 'wiki')) });
}

const reasonFor = async (host: ImportHost, source: string, changes: Partial<ProtectRequest> = {}) =>
  (await planOf(host, changes)).places.find(({ place }) => place.source === source)?.reason;

async function expectGaps(host: ImportHost, ...gaps: string[]): Promise<void> {
  await host.tracking.tracker.inspect(ctx, 'wiki', { scans: true });
  await eventually(() => {
    const found = host.tracking.reports.all().map((report) => report.gaps.map(({ what }) => what));
    expect(found).toEqual([gaps.map((gap) => expect.stringContaining(gap) as string)]);
  });
}

it('converts a directory, a named and an anonymous volume, and then has nothing new', async () => {
  const host = await startWiki();
  const compose = host.disk.files.get(`${DIRECTORY}/compose.yaml`);
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(await dataOf(host)).toEqual(converted);
  expect(host.engine.containers.get('app')).toMatchObject({
    isRunning: true,
    spec: { HostConfig: { RestartPolicy: { Name: 'always' } } },
  });
  expect(host.engine.directories.get(`${DATA}.before-openebs`)).toBe('data');
  expect(host.disk.files.get(`${DIRECTORY}/compose.yaml`)).toBe(compose);
  expect(overrideOf(host)).toMatchObject({
    services: {
      app: {
        volumes: [
          { source: 'openebs-wiki_app_index', target: '/index' },
          { source: 'openebs-wiki_data', target: '/data' },
        ],
      },
    },
    volumes: {
      'openebs-wiki_data': { name: '${COMPOSE_PROJECT_NAME:-wiki}_data', external: true },
      cache: { driver: 'openebs' },
    },
  });
  expect(await planOf(host)).toMatchObject({ isNew: false, override: null, recreated: [] });
  await expectGaps(host);
});

it('converts only the new service when it runs again, and drops a removed one from its file', async () => {
  const host = await startWiki();
  await protect(host);
  host.engine.directories.set(`${DIRECTORY}/db/data`, 'rows');
  await addService(host, 'db', [`${DIRECTORY}/db/data:/var/lib/db`], {
    'com.docker.compose.project.config_files': `${DIRECTORY}/compose.yaml,${OVERRIDE}`,
  });
  host.engine.changes.length = 0;
  await protect(host);
  expect(await dataOf(host, 'db')).toEqual({ '/var/lib/db': ['wiki_db_data', 'rows'] });
  expect(host.engine.changes.filter((change) => change.endsWith(' app'))).toEqual([]);
  host.disk.files.set(`${DIRECTORY}/compose.yaml`, 'services: { db: {} }');
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  expect(Object.keys(overrideOf(host)?.['services'] ?? {})).toEqual(['db']);
});

it('keeps a container from the former directory, and reports a start without the override file', async () => {
  const host = await startWiki();
  await protect(host);
  await host.engine.stopContainer(ctx, 'app');
  await host.engine.remove(ctx, 'containers', 'app');
  await expect(addService(host, 'app', [`${DATA}:/data`])).rejects.toThrow('file exists');
  await expectGaps(host, `its containers mount ${DATA}, but the data is in volume wiki_data`);
});

it('gives a new service the volume of a directory that it has converted before', async () => {
  const host = await startWiki();
  await protect(host);
  await expect(addService(host, 'worker', [`${DATA}:/work`])).rejects.toThrow('file exists');
  await protect(host);
  expect(overrideOf(host)).toMatchObject({
    services: { worker: { volumes: [{ source: 'openebs-wiki_data', target: '/work' }] } },
  });
  const { conversions } = (await host.tracking.store.findState('wiki'))!.protection!;
  expect(conversions.find(({ source }) => source === DATA)?.mounts).toMatchObject([
    { service: 'app' },
    { service: 'worker' },
  ]);
});

const compose = (host: ImportHost, services: object) =>
  host.disk.files.set(`${DIRECTORY}/compose.yaml`, JSON.stringify({ services }));
const targetsOf = (host: ImportHost, service: string) =>
  asList(asObject(asObject(overrideOf(host)?.['services'])[service])['volumes']).map(
    (one) => asObject(one)['target'],
  );

it('gives services without a container the volume too, and backs up what only they write', async () => {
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
  expect(['app', 'dump'].map((service) => targetsOf(host, service))).toEqual([['/index', '/data/'], ['/in']]);
  await expectGaps(host);
  compose(host, { app: {}, renamed: { volumes: ['./data:/data'] } });
  await protect(host);
  expect(targetsOf(host, 'renamed')).toEqual(['/data']);
});

it('stops hiding a mount to which the user has given another source, but keeps one that is only deleted', async () => {
  const host = await startWiki();
  compose(host, { app: { volumes: ['./data:/data'] } });
  await protect(host);
  compose(host, { app: {} });
  expect(await planOf(host)).toMatchObject({ override: null });
  compose(host, { app: { volumes: ['./other:/data'] } });
  const { places } = await planOf(host);
  expect(places.find(({ place }) => place.source === 'wiki_data')?.place.reason).toContain(
    `${DIRECTORY}/other to app:/data`,
  );
  await protect(host);
  expect(targetsOf(host, 'app')).toEqual(['/index']);
});

it('keeps a mount whose source a variable of the shell has chosen', async () => {
  const host = await startWiki();
  compose(host, { app: { volumes: ['${DATA:-./other}:/data'] } });
  await protect(host);
  expect(await planOf(host)).toMatchObject({ isNew: false });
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

it('writes no override file that another project would read too', async () => {
  const host = await startWiki();
  await addService(host, 'staging', [], { 'com.docker.compose.project': 'staging' });
  expect(await reasonFor(host, DATA)).toBe('project staging uses the same Compose files');
  expect(await planOf(host)).toMatchObject({ override: null });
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

it('leaves a directory that another project uses, but ignores a manager of all projects', async () => {
  const host = await startWiki();
  await host.engine.create(ctx, 'containers', 'dockge', {
    Image: 'app',
    HostConfig: { Binds: ['/srv:/srv'] },
  });
  expect(await reasonFor(host, DATA)).toBeNull();
  await host.engine.create(ctx, 'containers', 'samba', {
    Image: 'app',
    HostConfig: { Binds: [`${DATA}/inbox:/share`] },
  });
  expect(await reasonFor(host, DATA)).toBe('container samba uses it too');
  await expect(planOf(host, { convert: ['data'] })).rejects.toThrow(
    `${DATA} cannot become a volume, because container samba`,
  );
});

it.each<[string, Record<string, string>, Record<string, string>, string]>([
  ['has an override file', {}, { [OVERRIDE]: 'services: {}' }, 'reads only one override file'],
  [
    'names its files',
    { 'com.docker.compose.project.config_files': `${DIRECTORY}/prod.yaml` },
    { [`${DIRECTORY}/prod.yaml`]: 'services: { app: {} }' },
    'with --file',
  ],
  ['sets COMPOSE_FILE', {}, { [`${DIRECTORY}/.env`]: 'COMPOSE_FILE=compose.yaml' }, 'with --file'],
])('converts the directories of a project that %s only on request', async (_title, labels, files, reason) => {
  const host = await startWiki(labels);
  for (const [file, text] of Object.entries(files)) host.disk.files.set(file, text);
  expect(await reasonFor(host, DATA)).toContain(reason);
  await protect(host);
  expect(await dataOf(host)).toEqual({ ...plain, '/cache': converted['/cache'] });
  await protect(host, { hasExtraFile: true });
  expect(await dataOf(host)).toEqual(converted);
  expect(overrideOf(host, `${DIRECTORY}/compose.openebs.yaml`)).toHaveProperty('volumes.openebs-wiki_data');
  for (const [file, text] of Object.entries(files)) expect(host.disk.files.get(file)).toBe(text);
});

it('converts no directory for Compose 1', async () => {
  expect(await reasonFor(await startWiki({ 'com.docker.compose.version': '1.29.2' }), DATA)).toContain(
    'Compose 1',
  );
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

it('converts nothing that the user has not seen in the plan', async () => {
  const host = await startWiki();
  const request = { project: 'wiki', keep: [], convert: [], exclude: [], options: {}, hasExtraFile: false };
  await expect(host.protections.protect(ctx, request, [DATA])).rejects.toThrow(
    'has changed since its plan was shown',
  );
});

it('puts the directory back if the last comparison fails', async () => {
  const host = await startWiki();
  let isRetired = false;
  host.afterJob = (job) => {
    isRetired ||= job === 'retire';
    return isRetired && job === 'compare'
      ? Promise.reject(new AppError('conflict', 'the disk has failed'))
      : undefined;
  };
  expect(await protect(host)).toMatchObject({ state: 'failed' });
  expect(await dataOf(host)).toEqual(plain);
  expect({ links: [...host.engine.links], override: overrideOf(host) }).toEqual({
    links: [],
    override: null,
  });
  expect(host.engine.containers.get('app')?.isRunning).toBe(true);
});

it('goes back to plain Docker with the present data', async () => {
  const host = await startWiki();
  await protect(host);
  const composeFiles = () =>
    host.engine.containers.get('app')?.spec.Labels?.['com.docker.compose.project.config_files'];
  expect(composeFiles()).toContain(OVERRIDE);
  expect((await host.protections.planRemoval(ctx, 'wiki')).copiedPaths).toEqual({ app: [] });
  for (const volume of ['wiki_data', 'wiki_cache', 'wiki_app_index'])
    host.world.contents.set((await host.read(volume))!.id, `new ${volume}`);
  expect(await unprotect(host)).toMatchObject({ state: 'succeeded' });
  expect(await dataOf(host)).toEqual({
    '/data': [DATA, 'new wiki_data'],
    '/cache': ['local wiki_cache', 'new wiki_cache'],
    '/index': [expect.stringMatching(/^local [0-9a-f]{64}$/), 'new wiki_app_index'],
  });
  expect(host.engine.containers.get('app')?.isRunning).toBe(true);
  expect({ override: overrideOf(host), volume: await host.read('wiki_data') }).toEqual({
    override: null,
    volume: null,
  });
  expect(composeFiles()).not.toContain(OVERRIDE);
  await expect(unprotect(host)).rejects.toThrow('project wiki is not protected');
});

it('never replaces files that are at the former place', async () => {
  const host = await startWiki();
  await protect(host);
  host.engine.links.clear();
  host.engine.directories.set(DATA, 'something else');
  expect(await unprotect(host)).toMatchObject({
    state: 'failed',
    error: expect.stringContaining('has other files now') as string,
  });
  expect(await dataOf(host)).toEqual(converted);
  expect([...host.engine.volumes.keys()].filter((name) => name.includes('from-openebs'))).toEqual([]);
});

it('gives each of two directories with one name its own volume, and keeps an earlier original', async () => {
  const host = await startWiki();
  host.engine.directories.set(`${DATA}.before-openebs`, 'earlier').set(`${DIRECTORY}/db/data`, 'rows');
  await addService(host, 'db', [`${DIRECTORY}/db/data:/rows`]);
  await host.engine.create(ctx, 'containers', 'shipper', {
    Image: 'app',
    HostConfig: { Binds: ['wiki_cache:/cache'] },
  });
  expect(await protect(host)).toMatchObject({ state: 'succeeded' });
  const { '/data': data, '/cache': cache } = await dataOf(host);
  const { '/rows': rows } = await dataOf(host, 'db');
  expect([data?.[1], rows?.[1], cache]).toEqual(['data', 'rows', plain['/cache']]);
  expect(host.engine.directories.get(`${DATA}.before-openebs`)).toBe('earlier');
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

it('fails if a container does not come back from unprotect', async () => {
  const host = await startWiki();
  await protect(host, { keep: ['cache', 'app:/index'] });
  host.engine.failing = 'create app';
  expect(await unprotect(host)).toMatchObject({ state: 'failed' });
  expect(host.engine.directories.get(DATA)).toBe('data');
});
