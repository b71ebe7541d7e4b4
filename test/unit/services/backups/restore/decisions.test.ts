/**
 * What a restore decides where it must tell two of a thing apart: repositories, volumes, hosts, projects. No
 * operation runs.
 */
import { beforeEach, describe, expect, it } from 'vitest';
import type { OperationRecord, VolumeRecord } from '../../../../../src/cluster/state/records.js';
import {
  type Backup,
  type BackupIdentity,
  PROJECT_FILE,
  VOLUME_FILE,
} from '../../../../../src/services/backups/format.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import { readProjectBackup } from '../../../../../src/services/backups/restore/descriptions.js';
import {
  type Extraction,
  extractionKind,
  isRestoringFrom,
} from '../../../../../src/services/backups/restore/restore-kinds.js';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import type { RestoreRequest } from '../../../../../src/services/backups/restore/restore-requests.js';
import { planRestore } from '../../../../../src/services/backups/restore/plan.js';
import { Restores } from '../../../../../src/services/backups/restore/restores.js';
import type { RunningOperation } from '../../../../../src/operations/operation.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import type { ProjectState, Protection } from '../../../../../src/services/projects/model/state.js';
import type { VolumeView } from '../../../../../src/volumes/requests/volume-service.js';
import { fakeRepositories, fakeRepository, FakeRestic } from '../../../../fakes/services/backups/restic.js';
import { asEngine, MemoryEngine } from '../../../../fakes/memory-engine.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../../fakes/volume.js';
import { FakeDisk } from '../../../../fakes/user-disk.js';
import { stub } from '../../../../support/stub.js';
import { provideLocalVolume } from '../../../../../src/services/backups/restore/project/directories.js';
import { adoptProject } from '../../../../../src/services/backups/restore/project/protection.js';

let restic: FakeRestic;
let engine: MemoryEngine;
let volumes: Map<string, VolumeRecord>;
let running: OperationRecord[];
/** The hosts of the cluster. The command runs on `one`. */
let hosts: string[];
/** The volumes whose data is lost. */
let lost: string[];
let state: ProjectState;
let deps: BackupDeps;
let restores: Restores;

beforeEach(() => {
  restic = new FakeRestic();
  engine = new MemoryEngine();
  volumes = new Map();
  running = [];
  hosts = ['one', 'two'];
  lost = [];
  state = stub<ProjectState>({});
  const volumeOf = (name: string) => volumes.get(name) ?? null;
  const viewOf = (name: string) =>
    stub<VolumeView>({
      status: stub<VolumeView['status']>({ state: lost.includes(name) ? 'lost' : 'ready' }),
    });
  deps = stub<BackupDeps>({
    node: 'one',
    restic,
    engine: asEngine(engine),
    repositories: fakeRepositories([fakeRepository('main'), fakeRepository('other', { rank: 1 })]),
    records: stub<BackupDeps['records']>({
      readableVolume: volumeOf,
      fetchRecord: (_ctx, name) => Promise.resolve(volumeOf(name)),
      isOfCluster: (node) => hosts.includes(node),
      nodeName: (node) => node,
      nodeRecords: () => [],
      cache: stub<BackupDeps['records']['cache']>({ get: () => null }),
    }),
    extensions: stub<BackupDeps['extensions']>({ options: {} }),
    operations: stub<BackupDeps['operations']>({
      running: () => Promise.resolve(running),
      begin: () => Promise.resolve(stub<OperationRecord>({ id: 'new' })),
    }),
    populator: stub<BackupDeps['populator']>({
      check: () => Promise.resolve(),
      chooseHost: () => Promise.resolve('one'),
    }),
    volumes: stub<BackupDeps['volumes']>({
      get: (_ctx, name) => Promise.resolve(viewOf(name)),
      remove: (_ctx, name) => Promise.resolve(void volumes.delete(name)),
    }),
    users: stub<BackupDeps['users']>({ check: () => Promise.resolve() }),
    summaries: stub({ change: () => Promise.resolve(undefined) }),
    projects: stub({
      findState: () => Promise.resolve(state),
      changeState: (_ctx, _project, change) => Promise.resolve(void (state = change(state))),
    }),
  });
  restores = new Restores(deps);
});

/** Each backup is a day newer than the one before. */
function backUp(
  repository: string,
  identity: Partial<BackupIdentity> & { name: string },
  description: object = {},
): Promise<Backup> {
  const { name, type = 'volume' } = identity;
  const day = restic.stored.length + 1;
  restic.now = () => new Date(Date.UTC(2026, 2, day));
  restic.directories.set('/source', { '/file': 'saved', '/other': 'saved too' });
  const content = JSON.stringify({ schema: 1, name, options: {}, labels: {}, ...description });
  return restic.backup(ctx, fakeRepository(repository), {
    identity: { type, lineage: `id-${name}`, run: String(day), kind: 'manual', ...identity },
    dataDirectory: '/source',
    files: [{ path: type === 'project' ? PROJECT_FILE : VOLUME_FILE, content }],
  });
}

function addVolume(name: string, fields: Partial<VolumeRecord> = {}): void {
  volumes.set(name, { ...readyVolumeWith({ node: 'two' }), name, id: `id-${name}`, ...fields });
}

const requestOf = (changes: Partial<RestoreRequest>) => ({ ids: [], paths: [], restart: false, ...changes });
const plan = (changes: Partial<RestoreRequest> = {}) => planRestore(ctx, deps, requestOf(changes));
const CONFLICT = { code: 'conflict' };

/** Returns for example `create db`, and `problem` for each volume that the plan leaves out. */
async function actionsOf(changes: Partial<RestoreRequest> = {}): Promise<string[]> {
  const { restores: planned, problems } = await plan(changes);
  return [...planned.map(({ action, target }) => `${action} ${target}`), ...problems.map(() => 'problem')];
}

describe('with a newer backup of one volume in another repository', () => {
  let stale: Backup;

  beforeEach(async () => {
    await backUp('other', { name: 'mail', project: 'shop' });
    stale = await backUp('main', { name: 'db', project: 'shop' });
    await backUp('main', { name: 'mail', project: 'shop' });
    await backUp('other', { name: 'db', project: 'shop' });
  });

  it.each([{ volume: 'db' }, { project: 'shop' }])('refuses the stale one for %j', async (selection) => {
    await expect(plan(selection)).rejects.toMatchObject(CONFLICT);
  });

  it('restores the other volume, alone and with --all', async () => {
    expect(await actionsOf({ volume: 'mail' })).toEqual(['create mail']);
    expect(await actionsOf()).toEqual(['create mail', 'problem']);
  });

  it('restores the stale one if the user names it, its time or its repository', async () => {
    for (const named of [{ ids: [stale.id] }, { atMs: Date.parse(stale.time) }, { repository: 'main' }])
      expect((await plan({ volume: 'db', ...named })).restores).toMatchObject([{ backup: stale }]);
    expect((await plan({ ids: [stale.id] })).restores).toContainEqual(
      expect.objectContaining({ backup: stale }),
    );
  });

  it('reads the repository that has the last backup of a volume that exists', async () => {
    addVolume('db', { backups: { last: { id: '', repository: 'other', at: '' } } });
    expect(await plan({ volume: 'db' })).toMatchObject({ repository: 'other', restores: [{ target: 'db' }] });
  });

  it('sees no problem for --all only if that very volume exists', async () => {
    addVolume('db');
    expect(await actionsOf()).toEqual(['create mail']);
    await expect(plan({ volume: 'db' })).rejects.toMatchObject(CONFLICT);
    addVolume('db', { id: 'another' });
    expect(await actionsOf()).toEqual(['create mail', 'problem']);
  });

  it('goes on with a note if that repository does not answer', async () => {
    const list = restic.list.bind(restic);
    restic.list = (caller, repository) =>
      repository.name === 'other'
        ? Promise.reject(new RepositoryError('unreachable', 'no answer'))
        : list(caller, repository);
    const { notes, restores: planned } = await plan({ volume: 'db' });
    expect(planned).toMatchObject([{ backup: stale }]);
    expect(notes).toEqual([expect.stringContaining('cannot check repository other')]);
  });
});

describe('with the volumes db and mail in the repository', () => {
  let db: Backup;
  let mail: Backup;

  beforeEach(async () => {
    db = await backUp('main', { name: 'db', project: 'shop' });
    mail = await backUp('main', { name: 'mail', project: 'shop' });
  });

  it('replaces the one that exists only for its project, and never under --as', async () => {
    addVolume('mail');
    expect(await actionsOf({ project: 'shop' })).toEqual(['create db', 'replace mail']);
    expect(await actionsOf()).toEqual(['create db']);
    await expect(plan({ volume: 'db', as: 'mail' })).rejects.toMatchObject(CONFLICT);
  });

  it('writes only the files that the user has named', async () => {
    const kind = extractionKind(
      stub<BackupDeps>({ userDisk: stub(new FakeDisk()), restic, repositories: fakeRepositories() }),
    );
    const source = { repository: 'main', backup: db, paths: ['/file'], queue: '' };
    const parameters = { directory: '/restored', source };
    await kind.steps[0]!.run(
      ctx,
      stub<RunningOperation<Extraction>>({ parameters, reportProgress: () => undefined }),
    );
    expect(restic.directories.get('/restored')).toEqual({ '/file': 'saved' });
  });

  it('does not take the higher number of the former volume for the newest backup of a restored one', async () => {
    const scheduled = { name: 'db', kind: 'schedule', periods: ['daily'] } as const;
    await backUp('main', { ...scheduled, source: 'id-db', sequence: 9 });
    const newest = await backUp('main', { ...scheduled, source: 'restored', sequence: 1 });
    addVolume('db', { id: 'restored', lineage: 'id-db' });
    expect((await plan({ volume: 'db' })).restores).toMatchObject([{ backup: newest }]);
  });

  it('asks the user if the newest backup is of a copy, while its original exists', async () => {
    await backUp('main', { name: 'db', source: 'copy' });
    expect(await actionsOf({ volume: 'db' })).toEqual(['create db']);
    addVolume('db');
    await expect(plan({ volume: 'db' })).rejects.toMatchObject(CONFLICT);
  });

  it('takes a backup that the user names, although it is from after the time for the others', async () => {
    const selection = { project: 'shop', atMs: Date.parse(db.time), ids: [mail.id] };
    expect(await actionsOf(selection)).toEqual(['create db', 'create mail']);
  });

  it('does not take a half-filled volume for a restored one', async () => {
    addVolume('mail', { populating: stub({}) });
    expect(await actionsOf()).toEqual(['create db', 'problem']);
  });

  describe('and a restore that is running', () => {
    const sourceOf = (backup: Backup) => ({ repository: 'main', backup, paths: [], queue: '' });
    const restoring = (volume: string, backup: Backup) =>
      stub<OperationRecord>({
        id: 'earlier',
        kind: 'restore',
        parameters: { volume, target: { isNew: true, options: {} }, source: sourceOf(backup) },
      });
    const extracting = (node: string, directory: string) =>
      stub<OperationRecord>({
        id: 'earlier',
        kind: 'extraction',
        node,
        parameters: { directory, source: sourceOf(db) },
      });

    it('follows it only for its own volume', async () => {
      running = [restoring('mail', mail)];
      expect((await plan()).restores.map((one) => one.running)).toEqual([undefined, 'earlier']);
    });

    it('counts only for its own repository', () => {
      const uses = ['main', 'other'].map((name) => isRestoringFrom(restoring('db', db), name));
      expect(uses).toEqual([true, false]);
    });

    it('refuses another backup for its volume', async () => {
      running = [restoring('mail', db)];
      await expect(plan({ volume: 'mail' })).rejects.toMatchObject(CONFLICT);
    });

    it.each([
      ['one', '/restored/db', 'earlier'],
      ['one', '/restored/other', 'new'],
      ['two', '/restored/db', 'new'],
    ])('on host %s into %s gives the operation "%s"', async (node, directory, operation) => {
      running = [extracting(node, directory)];
      const planned = { action: 'extract', backup: db, target: '/restored/db' } as const;
      expect(await restores.begin(ctx, { request: requestOf({}), planned, queue: '' })).toMatchObject({
        operation,
      });
    });
  });

  describe('that were lost with a removed host', () => {
    beforeEach(() => {
      addVolume('db');
      addVolume('mail');
      [hosts, lost] = [['one'], ['db', 'mail']];
    });

    async function begin(meanwhile: () => unknown): Promise<unknown> {
      const request = requestOf({ volume: 'db' });
      const [planned] = (await planRestore(ctx, deps, request)).restores;
      meanwhile();
      return restores.begin(ctx, { request, planned: planned!, queue: '' });
    }

    it('removes only the one that it restores', async () => {
      await begin(() => undefined);
      expect([...volumes.keys()]).toEqual(['mail']);
    });

    it.each<[string, () => unknown]>([
      ['its host has joined again', () => hosts.push('two')],
      ['its data is back', () => (lost = [])],
    ])('removes none if %s while the user was asked', async (_what, meanwhile) => {
      await expect(begin(meanwhile)).rejects.toMatchObject(CONFLICT);
      expect([...volumes.keys()]).toEqual(['db', 'mail']);
    });

    it('removes none that somebody has created since the plan', async () => {
      volumes.clear();
      await begin(() => {
        addVolume('db');
      });
      expect([...volumes.keys()]).toEqual(['db']);
    });

    it('replaces none for --all, for some files, or while the host is in the cluster', async () => {
      expect(await actionsOf()).toEqual(['problem', 'problem']);
      await expect(plan({ volume: 'db', paths: ['file'] })).rejects.toMatchObject(CONFLICT);
      hosts.push('two');
      await expect(plan({ volume: 'db' })).rejects.toMatchObject(CONFLICT);
    });
  });
});

describe('a project', () => {
  const [OWN, FOREIGN] = ['a'.repeat(32), 'b'.repeat(32)];
  const protectionOf = (options: Protection['options']): Protection => ({
    since: '',
    options,
    kept: [],
    excluded: [],
    converted: [],
  });

  async function backUpShop(fields: object) {
    const source = { directory: '/srv/shop', files: [], envFiles: [] };
    const configuration = { source, files: [], services: null, volumes: [] };
    const description = { host: 'old', configuration, images: [], volumes: [], ...fields };
    const backup = await backUp('other', { type: 'project', name: 'shop', project: 'shop' }, description);
    return { repository: 'other', backup, directory: '/srv/shop' };
  }

  it.each([
    ['directory', 'volume'],
    ['volume', 'directory'],
  ] as const)('gets a place that was a %s back as the %s that it was last', async (earlier, later) => {
    await backUp('main', { type: earlier, name: 'data', project: 'shop', lineage: 'earlier' });
    const last = await backUp('main', { type: later, name: 'data', project: 'shop', lineage: 'later' });
    const { directories, restores: planned } = await plan({ project: 'shop' });
    expect({ directory: directories, volume: planned.map(({ backup }) => backup) }).toEqual({
      [earlier]: [],
      [later]: [last],
    });
  });

  it('gets the backup of a directory into a directory, and never into a volume', async () => {
    await backUp('main', { type: 'directory', name: 'data', project: 'shop' });
    await expect(plan({ volume: 'data' })).rejects.toMatchObject({ code: 'invalid_argument' });
    expect(await actionsOf({ volume: 'data', directory: '/restored' })).toEqual(['extract /restored']);
  });

  it('has its answers for the paths in its new directory', async () => {
    const protection = { ...protectionOf({}), excluded: ['/srv/shop/cache', '/mnt/media'] };
    const request = await backUpShop({ lineage: OWN, protection });
    await adoptProject(ctx, deps, { ...request, directory: '/opt/shop' });
    expect(state.protection?.excluded).toEqual(['/opt/shop/cache', '/mnt/media']);
  });

  it('accepts only the paths that root has agreed to, and names what it drops or leaves out', async () => {
    const kept = ['logs', '/srv/shop/data', '/etc/shadow'];
    const protection = { ...protectionOf({}), kept, excluded: ['rows'] };
    const request = await backUpShop({ lineage: OWN, protection });
    const { notes } = await adoptProject(ctx, deps, request, ['/srv/shop/data']);
    expect(state.protection?.kept).toEqual(['logs', '/srv/shop/data']);
    expect(notes?.join()).toMatch(/leaves out rows.*shadow/);
  });

  it('gets its own directory, not the newer one of a project with its name on another host', async () => {
    const identity = { type: 'directory', name: 'shop_data', project: 'shop' } as const;
    const own = await backUp('main', { ...identity, lineage: OWN });
    const foreign = await backUp('main', { ...identity, lineage: FOREIGN });
    state = stub<ProjectState>({ lineage: OWN });
    expect((await plan({ project: 'shop' })).directories).toEqual([own]);
    expect((await plan({ project: 'shop', ids: [foreign.id] })).directories).toEqual([foreign]);
  });

  it.each([
    ['main', 'main'],
    ['gone', 'other'],
  ])('continues its series, with the repository %s as %s', async (former, now) => {
    const protection = protectionOf({ 'backup-repo': former, backup: 'daily:7' });
    await adoptProject(ctx, deps, await backUpShop({ lineage: OWN, protection }));
    expect(state).toMatchObject({
      lineage: OWN,
      protection: { options: { 'backup-repo': now, backup: 'daily:7' } },
    });
  });

  it('gives up the time since its backup, if it has that data again', async () => {
    const request = await backUpShop({ lineage: OWN, protection: protectionOf({}) });
    await adoptProject(ctx, deps, request);
    expect(state.rolledBack).toBeUndefined();
    await adoptProject(ctx, deps, { ...request, isReturn: true });
    expect(state.rolledBack).toMatchObject([{ from: request.backup.time }]);
  });

  it('ends the problem of a local volume that an empty one has replaced', async () => {
    const loss = { id: 'local volume db 1', kind: 'replaced volume', key: 'db', noticedAt: '' } as const;
    state = stub<ProjectState>({ lineage: OWN, protection: protectionOf({}), losses: [loss] });
    await adoptProject(ctx, deps, await backUpShop({ lineage: OWN, protection: protectionOf({}) }));
    expect(state.losses).toBeUndefined();
  });

  it('keeps the series and the schedules that it has on this host', async () => {
    const present = stub<ProjectState>({ lineage: OWN, protection: protectionOf({ backup: 'daily:30' }) });
    state = present;
    const protection = protectionOf({ backup: 'daily:1' });
    await adoptProject(ctx, deps, await backUpShop({ lineage: FOREIGN, protection }));
    expect(state).toEqual(present);
  });

  it('gets a placeholder with each volume that Compose would create empty', async () => {
    const mounts = [{ service: 'app', target: '/data', isReadOnly: false }];
    const place = (kind: Place['kind'], source: string, fields: object = {}) => ({
      kind,
      source,
      key: source,
      mounts,
      isLeftOut: false,
      stopsForBackup: false,
      ...fields,
    });
    const converted = 'c'.repeat(64);
    const places = [
      place('local volume', 'random', { key: 'app:/data', backup: 'anonymous' }),
      place('local volume', 'of-replica', { key: 'app:/data', backup: 'anonymous' }),
      place('local volume', 'without-backup', { key: 'app:/other' }),
      place('volume', 'unnamed'),
      place('volume', 'unused', { mounts: [] }),
      place('volume', converted, { key: 'app:/converted' }),
      place('volume', 'at-path', { key: '/srv/shop/rows' }),
      place('volume', 'of-compose'),
      place('local volume', 'local-of-compose', { backup: 'local-of-compose' }),
      place('directory', '/srv/shop/data', { key: 'data', backup: 'directory' }),
    ];
    const spec = { Driver: 'local', Labels: { 'com.docker.compose.project': 'shop' } };
    const labeled = ['of-compose', 'local-of-compose', converted].map((name) => ({
      name,
      id: null,
      isMounted: true,
      spec,
    }));
    const Binds = places.filter((one) => one.mounts.length > 0).map(({ source }) => `${source}:/${source}`);
    const container = {
      id: 'id',
      name: 'shop-app-2',
      service: 'app',
      image: { reference: 'app', id: 'id' },
      wasRunning: true,
      copiedFiles: [],
      spec: {
        Labels: { 'com.docker.compose.service': 'app', 'com.docker.compose.container-number': '2' },
        Volumes: { '/random': {}, '/unnamed/': {} },
        HostConfig: { Binds },
      },
    };
    const { backup } = await backUpShop({
      places,
      objects: { containers: [container], networks: [], volumes: labeled },
    });
    expect(
      await readProjectBackup(ctx, { restic, repository: fakeRepository('other'), backup }),
    ).toMatchObject({
      placeholders: [
        {
          name: 'shop-app-2',
          number: '2',
          mounts: [{ volume: 'anonymous', target: '/random' }, { volume: 'unnamed' }, { volume: converted }],
        },
      ],
      gaps: [expect.stringContaining('an empty /unnamed at each update')],
    });
  });

  it('gets a local volume with only its own labels of Compose, and without options', async () => {
    const volumeOf = (name: string) => ({
      name,
      id: null,
      isMounted: true,
      spec: {
        Driver: 'local',
        DriverOpts: { device: '/etc' },
        Labels: { 'com.docker.compose.volume': name, 'openebs.import': 'forged' },
      },
    });
    const objects = { containers: [], networks: [], volumes: [volumeOf('logs'), volumeOf('cache')] };
    await provideLocalVolume(ctx, deps, { ...(await backUpShop({ objects })), name: 'cache' });
    expect([...engine.volumes.values()]).toEqual([
      { Name: 'cache', Driver: 'local', Labels: { 'com.docker.compose.volume': 'cache' } },
    ]);
  });

  it.each([{ Driver: 'openebs' }, { Driver: 'local', Options: { device: '/etc' } }])(
    'gets no path of a volume with %j',
    async (spec) => {
      await engine.create(ctx, 'volumes', 'cache', spec);
      const request = { ...(await backUpShop({})), name: 'cache' };
      await expect(provideLocalVolume(ctx, deps, request)).rejects.toMatchObject(CONFLICT);
    },
  );
});
