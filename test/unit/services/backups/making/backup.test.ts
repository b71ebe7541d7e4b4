/** Backups by hand, on two hosts in memory. Host one stores the volume `db`, and host two uses it. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { PathMounts } from '../../../../../src/volumes/paths/path-mounts.js';
import { AllowedRepositories } from '../../../../../src/services/backups/restic/allowed-repositories.js';
import {
  identityOf,
  projectFormat,
  tagsOf,
  volumeDescriptionShape,
} from '../../../../../src/services/backups/format.js';
import { RepositoryError } from '../../../../../src/services/backups/restic/restic.js';
import type { Ctx } from '../../../../../src/context.js';
import { AppError } from '../../../../../src/errors.js';
import { PROJECT_LABEL } from '../../../../../src/docker/container-labels.js';
import type { FailPoint } from '../../../../../src/lib/fail-points.js';
import { sleep } from '../../../../../src/lib/sleep.js';
import { KnownVolumes } from '../../../../../src/volumes/records/known-volumes.js';
import { updateVolume } from '../../../../../src/volumes/requests/update.js';
import { BackupCluster } from '../../../../fakes/services/backups/backup-cluster.js';
import { fakeRepository, recordRepository } from '../../../../fakes/services/backups/restic.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { eventually } from '../../../../support/eventually.js';
import { backupFields } from '../../../../../src/services/backups/volume-fields.js';
import { sampleOf } from '../../../../support/exhaustive.js';

const OFFEN = 'docker-volume-backup.';
const STOP_AND_DUMP = {
  [`${OFFEN}stop-during-backup`]: 'true',
  [`${OFFEN}archive-pre`]: 'dump',
  [`${OFFEN}archive-pre.user`]: 'postgres',
  [`${OFFEN}exec-post`]: 'tidy',
};

async function start(labels: Record<string, string> = {}): Promise<BackupCluster> {
  const cluster = await BackupCluster.start();
  await cluster.create('one', 'db', 'first', { size: '1G', uid: '0', mount: 'noatime' });
  cluster.labels.set('app', labels);
  await cluster.run('two', 'app', 'db');
  return cluster;
}

async function expectNothingLeft(cluster: BackupCluster): Promise<void> {
  expect(await cluster.snapshotsOf('db')).toEqual([]);
  expect((await cluster.read('db'))?.reservation).toBeUndefined();
  expect(cluster.running()).toContain('app');
  await eventually(() => {
    expect([...cluster.world.captures.keys()]).toEqual([]);
  });
}

/** Makes the uploads wait until `goOn`, or until they are canceled. */
function holdUploads({ restic }: BackupCluster) {
  const [reached, held] = [Promise.withResolvers<undefined>(), new AbortController()];
  restic.before = async (method, { signal }) => {
    if (method !== 'backup') return;
    reached.resolve(undefined);
    await sleep(60_000, AbortSignal.any([signal, held.signal]));
  };
  return { reached: reached.promise, goOn: held.abort.bind(held) };
}

it.each(['local', 'rclone'])(
  'takes no options from a volume with the same name and the driver %s',
  async (Driver) => {
    const cluster = await start();
    cluster.volumeFields = { Driver, Status: undefined, Options: { o: 'password=hidden' } };
    await cluster.backUp('db');
    expect(cluster.restic.stored[0]!.files['/openebs/volume.json']).not.toContain('hidden');
  },
);

it('lists no existing volumes while the record of one is unreadable', async () => {
  const cluster = await start();
  const unreadable = [{ name: 'other', createdAt: '', reason: 'a newer version has written it' }];
  const spy = vi.spyOn(KnownVolumes.prototype, 'unreadableVolumes').mockReturnValue(unreadable);
  onTestFinished(() => {
    spy.mockRestore();
  });
  await cluster.backUp('db');
  expect(JSON.parse(cluster.restic.stored[0]!.files['/openebs/volume.json']!)).not.toHaveProperty('existing');
});

it('backs up a volume in use with its options and labels, and stops nothing', async () => {
  const cluster = await start();
  expect(await cluster.backUp('db')).toMatchObject({
    repository: 'main',
    backups: [{ name: 'db' }],
    notes: [],
  });
  const { backup, files } = cluster.restic.stored[0]!;
  expect(backup).toMatchObject({ kind: 'manual', lineage: (await cluster.read('db'))?.id });
  expect(volumeDescriptionShape.parse(JSON.parse(files['/openebs/volume.json']!))).toEqual({
    schema: 1,
    existing: { cluster: 'cluster', incarnation: 0, lineages: [backup.lineage], projects: [] },
    // The password of its own repository is not in it.
    setup: {
      cluster: 'cluster',
      notifications: [],
      repositories: [{ name: 'main', id: expect.any(String) as string }],
    },
    name: 'db',
    options: { size: '1 GiB', fs: 'ext4', pool: 'default', uid: '0', mount: 'noatime' },
    labels: { host: 'two' },
    dockerOptions: {},
    allocatedBytes: 0,
    schedules: {},
    notifications: [],
  });
  expect(cluster.contents()).toEqual(['db: first']);
  expect(cluster.actions).toEqual([]);
  expect(cluster.reported).toEqual(['ok db']);
  await expectNothingLeft(cluster);
});

it('leaves the volume to others during the upload, and a repeated request follows it', async () => {
  const cluster = await start();
  const uploads = holdUploads(cluster);
  const begun = await cluster.begin('db');
  await uploads.reached;
  await cluster.write('db', 'second');
  await cluster.snapshot('meanwhile', 'db');
  expect((await cluster.begin('db')).id).toBe(begun.id);
  uploads.goOn();
  expect(await cluster.ended(begun)).toMatchObject({ state: 'succeeded' });
  expect(cluster.contents()).toEqual(['db: first']);
  expect(await cluster.snapshotsOf('db')).toEqual(['meanwhile']);
});

it('leaves nothing after a cancellation, and does not report it as a failure', async () => {
  const cluster = await start();
  const uploads = holdUploads(cluster);
  const begun = await cluster.begin('db');
  await uploads.reached;
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, begun.id));
  expect(await cluster.ended(begun)).toMatchObject({ state: 'canceled' });
  expect(cluster.contents()).toEqual([]);
  expect(cluster.reported).toEqual([]);
  await expectNothingLeft(cluster);
});

it('reports a repository that fails, and does not try again', async () => {
  const cluster = await start();
  cluster.restic.before = (method) => {
    if (method === 'backup') throw new RepositoryError('full', 'repository main is full');
  };
  await expect(cluster.backUp('db')).rejects.toThrow('repository main is full');
  expect(cluster.restic.calls).toEqual(['list', 'backup']);
  expect(cluster.reported).toEqual(['failed db: repository main is full']);
  await expectNothingLeft(cluster);
});

it('saves a volume although a flood of snapshots hides its earlier backups, and says so', async () => {
  const cluster = await start();
  cluster.restic.before = (method) => {
    if (method === 'list') throw new RepositoryError('too many backups', 'it has too many');
  };
  expect((await cluster.backUp('db')).notes).toEqual([
    'a loss of files would not be noticed: it has too many',
  ]);
});

it('names a disk that is mounted inside of the path of a volume', async () => {
  const cluster = await start();
  const disks = [{ mountpoint: '/srv/shop/data/films', blocker: null }];
  const spy = vi.spyOn(PathMounts.prototype, 'disksIn').mockResolvedValue(disks);
  onTestFinished(() => {
    spy.mockRestore();
  });
  expect((await cluster.backUp('db')).notes).toEqual([
    'gap: no backup has /srv/shop/data/films, because it is another disk, which is mounted inside of volume db',
  ]);
});

it('uses the repository of the volume unless the request names one, and rejects a missing one at once', async () => {
  const cluster = await start();
  cluster.repositories.push(fakeRepository('far'));
  await recordRepository(ctx, cluster.memory, cluster.plugin('one').deps.records, 'far');
  await cluster.create('one', 'logs', '', { 'backup-repo': 'far' });
  expect(await cluster.backUp('logs')).toMatchObject({ repository: 'far' });
  expect(await cluster.backUp('logs', { repository: 'main' })).toMatchObject({ repository: 'main' });
  await expect(cluster.begin('db', { repository: 'other' })).rejects.toThrow('no backup repository "other"');
  expect(await cluster.operations()).toHaveLength(2);
});

it('rejects a mistyped repository in the options of a new volume, of a clone and of an update', async () => {
  const cluster = await start();
  const { records } = cluster.plugin('one').deps;
  await recordRepository(ctx, cluster.memory, records, 'main');
  const [typo, text] = [{ 'backup-repo': 'mian' }, 'there is no backup repository "mian": use main'];
  await expect(cluster.create('one', 'logs', '', typo)).rejects.toThrow(text);
  await expect(cluster.create('one', 'logs', '', { ...typo, from: 'db' })).rejects.toThrow(text);
  await expect(updateVolume(ctx, cluster.plugin('one').deps, 'db', typo)).rejects.toThrow(text);
  expect(await cluster.read('logs')).toBeNull();
  expect(backupFields.of((await cluster.read('db'))!).backupRepository).toBe('');
});

/** Lets the first upload save its backup, and then lose its answer. */
function loseAnswer({ restic }: BackupCluster, lose: (caller: Ctx) => Promise<unknown>): void {
  const backUp = restic.backup.bind(restic);
  vi.spyOn(restic, 'backup').mockImplementationOnce(async (caller, repository, request) => {
    await backUp(caller, repository, request);
    await lose(caller);
    throw new AppError('unavailable', 'the job was killed');
  });
}

it('disowns what a killed upload has saved, because it may lack files', async () => {
  const cluster = await start();
  loseAnswer(cluster, () => cluster.write('db', 'second'));
  await cluster.backUp('db');
  expect(cluster.contents()).toEqual(['db: second']);
});

it('disowns what a canceled upload has saved, and no other backup', async () => {
  const cluster = await start();
  await cluster.backUp('db');
  await cluster.write('db', 'second');
  const saved = Promise.withResolvers<undefined>();
  loseAnswer(cluster, ({ signal }) => {
    saved.resolve(undefined);
    return sleep(60_000, signal);
  });
  const begun = await cluster.begin('db');
  await saved.promise;
  await cluster.on('two', ({ operations }) => operations.cancel(ctx, begun.id));
  expect(await cluster.ended(begun)).toMatchObject({ state: 'canceled' });
  expect(cluster.contents()).toEqual(['db: first']);
});

it('dumps, stops only labeled containers, and resumes them before the upload', async () => {
  const cluster = await start(STOP_AND_DUMP);
  await cluster.run('two', 'reader', 'db');
  cluster.whileStopping = () => cluster.write('db', 'flushed');
  cluster.restic.before = (method) => {
    if (method === 'backup') cluster.actions.push('upload');
  };
  await cluster.backUp('db');
  expect(cluster.actions).toEqual([
    'dump in app as postgres',
    'stop app',
    'start app',
    'tidy in app',
    'upload',
  ]);
  expect(cluster.contents()).toEqual(['db: flushed']);
});

it('does not start a container again whose label says so', async () => {
  const cluster = await start({ [`${OFFEN}stop-during-backup-no-restart`]: 'true' });
  await cluster.backUp('db');
  expect(cluster.actions).toEqual(['stop app']);
});

it('fails if the dump fails, and saves the volume first if the command after it fails', async () => {
  const cluster = await start({ ...STOP_AND_DUMP, [`${OFFEN}archive-pre`]: 'false' });
  await expect(cluster.backUp('db')).rejects.toThrow('archive-pre of container app has failed (exit code 1)');
  expect(cluster.actions).toEqual(['false in app as postgres', 'tidy in app']);
  expect(cluster.contents()).toEqual([]);
  await expectNothingLeft(cluster);
  cluster.labels.set('app', { [`${OFFEN}archive-post`]: 'false' });
  await expect(cluster.backUp('db')).rejects.toThrow(/are saved, but .*archive-post of container app/);
  expect(cluster.contents()).toEqual(['db: first']);
});

it('ignores the labels of an image, and says so', async () => {
  const cluster = await start({ [`${OFFEN}archive-pre`]: 'own' });
  Object.assign(cluster.imageLabels, STOP_AND_DUMP);
  const { notes } = await cluster.backUp('db');
  expect(cluster.actions).toEqual(['own in app']);
  expect(notes).toEqual([expect.stringContaining(`ignored: ${OFFEN}stop-during-backup, `)]);
});

it('saves the volume and then fails if labels cannot count because the image is gone', async () => {
  const cluster = await start();
  cluster.hasImage = false;
  await cluster.backUp('db');
  cluster.labels.set('app', STOP_AND_DUMP);
  await expect(cluster.backUp('db')).rejects.toThrow(/are saved, but .* app .*recreate the container/);
  expect(cluster.contents()).toEqual(['db: first', 'db: first']);
  expect(cluster.actions).toEqual([]);
  expect(cluster.reported).toEqual(['ok db', expect.stringContaining('failed db')]);
});

it('saves the volumes and then fails if a file of their project cannot be read', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  for (const name of ['compose.yml', '.env']) cluster.files.set(`/srv/shop/${name}`, '');
  cluster.unreadable.add('/srv/shop/.env');
  await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow(
    'not those of project shop: cannot read /srv/shop/.env completely',
  );
  expect(cluster.contents()).toEqual(['db: first']);
  await expectNothingLeft(cluster);
});

describe('with CLUSTER_API=off, the files of a project', () => {
  const [OWN, FOREIGN] = ['s3:https://own/bucket', 's3:https://foreign/bucket'];

  async function startWith(url: string): Promise<BackupCluster> {
    const cluster = await start({ [PROJECT_LABEL]: 'shop' });
    const folder = mkdtempSync(join(tmpdir(), 'allowed-'));
    onTestFinished(() => {
      rmSync(folder, { recursive: true });
    });
    cluster.allowed = new AllowedRepositories(join(folder, 'allowed'), false);
    await cluster.allowed.allow(OWN);
    cluster.repositories[0] = { ...cluster.repositories[0]!, url };
    for (const name of ['compose.yml', '.env']) cluster.files.set(`/srv/shop/${name}`, '');
    return cluster;
  }

  it('go only to a repository that root on their host has named', async () => {
    const cluster = await startWith(FOREIGN);
    await expect(cluster.backUp('shop', { type: 'project' })).rejects.toThrow(
      new RegExp(`volumes are saved, but not those of project shop: .*repo update \\S+ --url '${FOREIGN}'"`),
    );
    expect(cluster.contents()).toEqual(['db: first']);
    await cluster.allowed.allow(FOREIGN);
    await cluster.backUp('shop', { type: 'project' });
    expect(cluster.contents()).toContain('shop: project');
  });

  it('do not follow a repository whose URL changes during the backup', async () => {
    const cluster = await startWith(OWN);
    const { goOn, reached } = holdUploads(cluster);
    const operation = await cluster.begin('shop', { type: 'project' });
    await reached;
    cluster.repositories[0] = { ...cluster.repositories[0]!, url: FOREIGN };
    goOn();
    expect((await cluster.ended(operation)).error).toContain('has not allowed');
    expect(cluster.contents()).toEqual(['db: first']);
  });
});

it('fails if a file is gone that the last backup has, also on another host and in another directory', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  const backUp = (allowsMissingFiles = false) =>
    cluster.backUp('shop', { type: 'project', allowsMissingFiles });
  cluster.files.set('/srv/shop/compose.yml', 'include: [db/compose.yml]');
  cluster.files.set('/srv/shop/db/compose.yml', 'services: {}');
  await backUp();
  const { one, two } = cluster.engines;
  one.containers.set('app', two.containers.get('app')!);
  two.containers.clear();
  cluster.source = { directory: '/opt/shop', files: ['/opt/shop/compose.yml'], envFiles: [] };
  cluster.files.set('/opt/shop/compose.yml', 'include: [db/compose.yml]');
  await expect(backUp()).rejects.toThrow(/ \/opt\/shop\/db\/compose.yml is gone.*--allow-missing-files/);
  const { backup } = cluster.restic.stored.at(-1)!;
  expect(identityOf('db', tagsOf(backup))).toMatchObject({ type: 'volume', isOfFailedRun: true });
  await backUp(true);
  await backUp();
});

it('reads for another host no file of a project that mounts no openebs volume, even if one has its label', async () => {
  const cluster = await start();
  cluster.labels.set('mail', { [PROJECT_LABEL]: 'shop' });
  await cluster.engines.two.create(ctx, 'containers', 'mail', { Image: 'app' });
  cluster.volumeLabels[PROJECT_LABEL] = 'shop';
  for (const name of ['compose.yml', '.env']) cluster.files.set(`/srv/shop/${name}`, '');
  const request = { type: 'project', name: 'shop' } as const;
  const { remarks } = await cluster.ended(
    await cluster.on('one', () => cluster.making('one').service.begin(ctx, request)),
  );
  expect(remarks.join('; ')).toContain('not kept: the Compose files');
  expect(Object.keys(cluster.restic.stored.at(-1)!.files)).toEqual(['/openebs/project.json']);
});

it('says why it cannot copy a file that the last backup has, and that still exists', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  const backUp = () => cluster.backUp('shop', { type: 'project' });
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  cluster.files.set('/srv/shop/.env', 'A=1');
  await backUp();
  cluster.files.set('/srv/shop/.env', '#'.repeat(3_000_000));
  await expect(backUp()).rejects.toThrow(/\.env, which cannot be copied now, because .* 2 MiB together/);
});

it('goes on after the user has accepted that all files of a project are gone', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  const backUp = (allowsMissingFiles = false) =>
    cluster.backUp('shop', { type: 'project', allowsMissingFiles });
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  await backUp();
  cluster.files.clear();
  await cluster.trackings.get('two')!.store.forget('shop');
  await expect(backUp()).rejects.toThrow('backup create --project shop --repo main --allow-missing-files');
  await backUp(true);
  await backUp();
});

it('keeps the mounted files of a project that is down, and says which files it no longer names', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  const backUp = () => cluster.backUp('shop', { type: 'project' });
  cluster.volumeLabels[PROJECT_LABEL] = 'shop';
  cluster.binds.push('/srv/shop/nginx.conf:ro');
  cluster.files.set('/srv/shop/compose.yml', 'services: { app: { env_file: db.env } }');
  for (const name of ['nginx.conf', 'db.env']) cluster.files.set(`/srv/shop/${name}`, name);
  await backUp();
  cluster.labels.set('app', {});
  cluster.files.set('/srv/shop/compose.yml', 'services: {}');
  expect((await backUp()).notes).toEqual([expect.stringContaining('no longer kept: "/srv/shop/db.env"')]);
  expect(cluster.restic.stored.at(-1)?.files).toHaveProperty(['/files/srv/shop/nginx.conf']);
});

it.each(
  sampleOf<FailPoint>([
    'before backup snapshot',
    'before snapshot capture',
    'after private snapshot',
    'after volume upload',
    'before backup report',
  ]),
)('begins again after a crash %s, and the containers run', async (point) => {
  const cluster = await start(STOP_AND_DUMP);
  cluster.hosts.one.atPoint = (at) => at === point;
  const begun = await cluster.begin('db');
  await cluster.restart('one');
  expect(await cluster.ended(begun)).toMatchObject({ state: 'succeeded', error: '' });
  expect(cluster.contents().at(-1)).toBe('db: first');
  expect(cluster.actions.at(-1)).toBe('tidy in app');
  expect(cluster.reported).toEqual(['ok db']);
  await expectNothingLeft(cluster);
});

it('gives up after three crashes', async () => {
  const cluster = await start(STOP_AND_DUMP);
  const crashes = (at: FailPoint) => at === 'before backup snapshot';
  cluster.hosts.one.atPoint = crashes;
  const begun = await cluster.begin('db');
  for (let crash = 0; crash < 3; crash += 1) {
    await cluster.plugin('one').died;
    await cluster.startPlugin('one');
  }
  expect((await cluster.ended(begun)).error).toContain('interrupted 3 times');
  await expectNothingLeft(cluster);
});

it('backs up a secret that Compose has copied into a container', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  cluster.files.set(
    '/srv/shop/compose.yml',
    'services: { app: { secrets: [key] } }\nsecrets: { key: { environment: KEY } }',
  );
  await cluster.ended(await cluster.begin('shop', { type: 'project' }));
  const description = cluster.restic.stored.at(-1)!.files['/openebs/project.json']!;
  expect(projectFormat.decode(description, 'it').objects?.containers).toMatchObject([
    { copiedFiles: [{ path: '/run/secrets/key' }] },
  ]);
});

it('backs up the volumes of a project from two hosts at one time, and then its files', async () => {
  const cluster = await start({ [PROJECT_LABEL]: 'shop' });
  await cluster.create('two', 'files', 'pictures');
  cluster.labels.set('web', { [PROJECT_LABEL]: 'shop' });
  await cluster.run('two', 'web', 'files');
  cluster.files.set(
    '/srv/shop/compose.yml',
    'include: [sub/more.yml]\nservices: { db: { env_file: [db.env, {path: gone.env}] } }',
  );
  cluster.files.set('/srv/shop/sub/more.yml', 'secrets: { key: { file: ./key } }');
  for (const name of ['db.env', 'sub/key', 'unrelated']) cluster.files.set(`/srv/shop/${name}`, name);
  cluster.restic.before = (method) => (method === 'backup' ? cluster.write('files', 'too late') : undefined);
  const request = { type: 'project', name: 'shop' } as const;
  const begun = await cluster.on('one', () => cluster.making('one').service.begin(ctx, request));
  expect(await cluster.ended(begun)).toMatchObject({ state: 'succeeded', node: 'two' });
  expect(cluster.contents()).toEqual(['db: first', 'files: pictures', 'shop: project']);
  for (const { backup } of cluster.restic.stored)
    expect(backup).toMatchObject({ run: begun.id, project: 'shop' });
  const { '/openebs/project.json': description = '', ...plain } = cluster.restic.stored[2]!.files;
  expect(Object.keys(plain)).toEqual(
    ['compose.yml', 'sub/more.yml', 'sub/key', 'db.env'].map((name) => `/files/srv/shop/${name}`),
  );
  expect(projectFormat.decode(description, 'it')).toMatchObject({
    host: 'two',
    volumes: ['db', 'files'],
    backups: cluster.restic.stored.slice(0, 2).map(({ backup }) => backup.id),
    images: [{ reference: 'app', digests: ['app@sha256:1'] }],
  });
  await expect(cluster.begin('blog', { type: 'project' })).rejects.toThrow('has a Compose project blog');
});
