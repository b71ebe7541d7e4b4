/**
 * How the command `backup restore` brings back the directories and local volumes of two projects, in real
 * directories. The plan and restic are scripted: a download writes the ID of its backup into `file`.
 */
import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type CommandContext, exitCodes, type Output } from '../../../../../src/cli/command.js';
import type { RestoreOptions } from '../../../../../src/services/backups/cli/restore/request.js';
import { restoreBackups } from '../../../../../src/services/backups/cli/restore/restore.js';
import type { Backup, SavedPlace } from '../../../../../src/services/backups/format.js';
import type {
  ProjectBackup,
  ProjectFilesRequest,
} from '../../../../../src/services/backups/restore/restore-requests.js';
import { AppError } from '../../../../../src/errors.js';
import { stub } from '../../../../support/stub.js';
import { parseInspection, parseList } from '../../../../../src/docker/shapes.js';
import type { RunningOperation } from '../../../../../src/operations/operation.js';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import { rejectIfUsed } from '../../../../../src/services/backups/restore/project/directories.js';
import { projectRestoreKind } from '../../../../../src/services/backups/restore/project/kind.js';
import {
  type ProjectRestore,
  type ProjectRestoreResult,
  resultShape,
} from '../../../../../src/services/backups/restore/project/request.js';
import { noPathMounts } from '../../../../fakes/path-mounter.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { fakeRepositories } from '../../../../fakes/services/backups/restic.js';
import { filesIn } from '../../../../fakes/services/backups/saved-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';

let top: string;
let projects: ProjectBackup[];
let backups: Backup[];
/** What the engine lists. */
let volumes: object[];
let containers: object[];
let requests: ProjectRestore[];
/** The ID of the backup whose download fails. */
let failing: string;
let afterDownload: (backup: string, directory: string) => void;
let adopted: string[];
let printed: string;

beforeEach(() => {
  top = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'restored-')));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
  [projects, backups, volumes, containers, adopted] = [[], [], [], [], []];
  [requests, failing, printed] = [[], '', ''];
  afterDownload = () => undefined;
});

function write(file: string, text: string): void {
  fs.mkdirSync(dirname(join(top, file)), { recursive: true });
  fs.writeFileSync(join(top, file), text);
}

const tree = () => filesIn(top);

/** Returns a place with a backup, whose name and ID is `id`. */
function saved(id: string, source: string, fields: Partial<SavedPlace> = {}, day = 1): SavedPlace {
  backups.push(stub<Backup>({ name: id, id, time: new Date(Date.UTC(2026, 2, day)).toISOString() }));
  return stub<SavedPlace>({ kind: 'directory', source, key: source, backup: id, mounts: [], ...fields });
}

const directory = (path: string, fields: Partial<SavedPlace> = {}) =>
  saved(basename(path), join(top, path), fields);
const localVolume = (name: string) => saved(name, name, { kind: 'local volume' });
const mountpointOf = (name: string) => join(top, 'volumes', name);

function addVolume(Name: string, fields: object = {}): void {
  volumes.push({ Name, Driver: 'local', Mountpoint: mountpointOf(Name), ...fields });
  write(`volumes/${Name}/file`, 'present');
}

/** @param names those of its small files, which have the content `saved` */
function addProject(name: string, places: SavedPlace[], names: string[] = []): void {
  const rights = { mode: 0o755, uid: userInfo().uid, gid: userInfo().gid };
  const copy = { ...rights, base64: btoa('saved'), directory: rights };
  const paths = names.map((file) => join(top, name, file));
  projects.push({
    name,
    source: { directory: join(top, name), files: paths, envFiles: [] },
    files: paths.map((path) => ({ path, realPath: path, copy })),
    places,
    volumes: [],
    placeholders: [],
    externalNetworks: [],
    images: [],
    gaps: [],
    notes: [],
  });
}

const restic = stub<BackupDeps['restic']>({
  restore(_ctx, _repository, { dataDirectory, id }) {
    fs.writeFileSync(join(dataDirectory, 'file'), id);
    afterDownload(id, dataDirectory);
    return id === failing
      ? Promise.reject(new Error('no answer'))
      : Promise.resolve({ fileCount: 1, sizeBytes: 1 });
  },
  readFile(_ctx, _repository, { id }) {
    const { files, name, source } = projects.find((project) => project.name === id)!;
    const configuration = { source, files, services: null, volumes: [] };
    const description = { schema: 1, name, host: 'old', configuration, images: [], volumes: [] };
    return Promise.resolve(JSON.stringify({ ...description, lineage: 'a'.repeat(32) }));
  },
});

const deps = stub<BackupDeps>({
  restic,
  userDisk: realDisk(),
  pathMounts: noPathMounts(),
  repositories: fakeRepositories(),
  jobs: stub({ run: () => Promise.resolve({ code: 0, errors: [] }) }),
  projects: stub({
    changeState: (_ctx, project) => Promise.resolve(void adopted.push(project)),
    findState: () => Promise.resolve(null),
  }),
  engine: stub<BackupDeps['engine']>({
    list: (_ctx, collection) =>
      Promise.resolve(
        parseList(
          collection,
          containers.map((one) => ({ State: 'running', ...one })),
        ),
      ),
    inspect: (_ctx, collection, name) =>
      Promise.resolve(parseInspection(collection, { Driver: 'local', Mountpoint: mountpointOf(name) })),
  }),
});

/** Runs the steps of the operation, except the last one, which only fails it. */
async function runSteps(parameters: ProjectRestore): Promise<ProjectRestoreResult> {
  const result = resultShape.parse({});
  const operation = stub<RunningOperation<ProjectRestore, ProjectRestoreResult>>({
    id: 'own',
    parameters,
    containers: stub({ resume: () => Promise.resolve([]) }),
    checkpoint: () => result,
    saveCheckpoint: (_ctx, changes) => Promise.resolve(void Object.assign(result, changes)),
  });
  // As the runner does, it repeats a step that has failed.
  for (const step of projectRestoreKind(deps, stub({})).steps.slice(0, -1))
    await step.run(ctx, operation).catch(() => step.run(ctx, operation));
  return result;
}

function answer(path: string, input: object): object {
  switch (path) {
    case '/v1/project-restores/running':
      return { operation: null };
    case '/v1/restores/setup-plan':
      return { repository: 'main', backup: null, rows: [], notes: [] };
    case '/v1/restores/plan': {
      const origins = projects.map(({ name }) => ({ name, id: name, time: '2026-03-01T00:00:00Z' }));
      const plan = { repository: 'main', restores: [], present: [], notes: [], problems: [] };
      return { ...plan, projects: origins, directories: backups };
    }
    case '/v1/backup-files':
      return { entries: [{ path: 'file' }] };
    case '/v1/restores/project':
      return projects.find(({ name }) => name === (input as ProjectFilesRequest).backup.name)!;
    case '/v1/project-restores/check':
      return rejectIfUsed(ctx, deps, 'shop', (input as { targets: string[] }).targets);
    case '/v1/project-restores':
      requests.push(input as ProjectRestore);
      return { operation: 'own' };
    case '/v1/project-restores/result':
      return runSteps(requests.at(-1)!);
    default:
      return { operations: [{ id: 'own', state: 'succeeded' }] };
  }
}

/** By default, runs `backup restore --project shop --yes` without a terminal. */
function restore(changes: Partial<RestoreOptions> = {}): Promise<Output> {
  const project = changes.all === true ? undefined : 'shop';
  const options = stub<RestoreOptions>({ project, all: false, yes: true, at: [], path: [], ...changes });
  const context = stub<CommandContext>({
    admin: adminClientOf(({ path, input }) => Promise.resolve().then(() => answer(path, input))),
    engine: stub<CommandContext['engine']>({
      ask: () => Promise.resolve({ Volumes: volumes }),
    }),
    input: { isTerminal: false, readLine: () => Promise.resolve(null) },
    printError: (text) => (printed += text),
  });
  return restoreBackups({ names: [], options }, context);
}

describe('the directory of a project', () => {
  beforeEach(() => {
    const own = saved('own', join(top, 'shop'), { kind: 'project files', isUnused: true });
    addProject('shop', [own, directory('shop/db')], ['compose.yaml']);
  });

  it('comes back below its places', async () => {
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
    expect(tree()).toEqual({ 'shop/file': 'own', 'shop/db/file': 'db', 'shop/compose.yaml': 'saved' });
  });

  it.each([
    ['other', { 'shop/other': 'present', 'shop/file': 'own' }],
    ['file', { 'shop/file': 'present' }],
  ])('that has the file "%s" only gets what it lacks', async (name, files) => {
    write(`shop/${name}`, 'present');
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
    expect(tree()).toEqual({ ...files, 'shop/db/file': 'db', 'shop/compose.yaml': 'saved' });
  });

  it('stays the same one if the user is in it, although it is empty', async () => {
    const shop = join(top, 'shop');
    fs.mkdirSync(shop);
    await using opened = await fs.promises.open(shop);
    const cwd = vi.spyOn(process, 'cwd').mockReturnValue(shop);
    await restore().finally(() => {
      cwd.mockRestore();
    });
    expect(fs.readdirSync(`/proc/self/fd/${String(opened.fd)}`)).toEqual(['compose.yaml', 'db', 'file']);
  });

  it('is named if --all leaves it alone', async () => {
    write('shop/file', 'present');
    const { notes } = await restore({ all: true });
    expect(notes).toContainEqual(expect.stringMatching(/shop has files, .* backup restore own --to/));
  });
});

describe('a project with two directories and two local volumes, of which one each has files', () => {
  const PRESENT = { 'shop/mail/file': 'present', 'volumes/logs/file': 'present' };
  const MISSING = { 'shop/db/file': 'db', 'volumes/cache/file': 'cache' };

  beforeEach(() => {
    addProject('shop', [
      directory('shop/db'),
      directory('shop/mail'),
      localVolume('cache'),
      localVolume('logs'),
    ]);
    write('shop/mail/file', 'present');
    addVolume('logs');
  });

  it('gets each backup at its own place, and keeps the former files', async () => {
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
    expect(tree()).toEqual({
      ...MISSING,
      'shop/mail/file': 'mail',
      'shop/mail.kept/file': 'present',
      'volumes/logs/file': 'logs',
      'volumes/logs.kept/file': 'present',
    });
    expect(adopted).toEqual(['shop']);
    // The default repository can change after the plan.
    expect(new Set(requests.map(({ request }) => request.repository))).toEqual(new Set(['main']));
  });

  it.each<Partial<RestoreOptions>>([{ all: true }, { files: 'keep' }])(
    'gets only what is missing with %j',
    async (options) => {
      await restore(options);
      expect(tree()).toEqual({ ...PRESENT, ...MISSING });
    },
  );

  it('does not change in a dry run', async () => {
    await restore({ dryRun: true });
    expect(tree()).toEqual(PRESENT);
  });

  it('does not change without consent', async () => {
    await expect(restore({ yes: false })).rejects.toMatchObject({ exitCode: exitCodes.usage });
    expect(tree()).toEqual(PRESENT);
  });

  it('is shown with what each place loses', async () => {
    await restore();
    const rows = [...printed.matchAll(/^(.+?) +(create|replace) /gm)].map(([, place, action]) => [
      place,
      action,
    ]);
    expect(Object.fromEntries(rows)).toEqual({
      [join(top, 'shop/db/')]: 'create',
      [join(top, 'shop/mail/')]: 'replace',
      'volume cache': 'create',
      'volume logs': 'replace',
    });
  });

  it('needs consent with --files-in only to replace a volume', async () => {
    const options = { yes: false, filesIn: join(top, 'new') };
    await expect(restore(options)).rejects.toMatchObject({ exitCode: exitCodes.usage });
    await restore({ ...options, files: 'keep' });
    expect(tree()).toEqual({
      ...PRESENT,
      'volumes/cache/file': 'cache',
      'new/shop/db/file': 'db',
      'new/shop/mail/file': 'mail',
    });
  });

  it.each<[string, () => object]>([
    ['a directory', () => ({ Type: 'bind', Source: join(top, 'shop/mail') })],
    ['a part of one', () => ({ Type: 'bind', Source: join(top, 'shop/mail/inbox') })],
    ['a link to one', () => ({ Type: 'bind', Source: join(top, 'link') })],
    ['a volume', () => ({ Type: 'volume', Name: 'logs' })],
  ])('does not change while a container has %s', async (_what, mount) => {
    fs.symlinkSync('shop/mail', join(top, 'link'));
    containers = [{ Names: ['/app'], Mounts: [{ Type: 'volume', Name: 'other' }, mount()] }];
    await expect(restore()).rejects.toMatchObject({ code: 'in_use' });
    expect(tree()).toMatchObject(PRESENT);
    expect(fs.existsSync(join(top, 'shop/db'))).toBe(false);
  });

  it('is restored beside a container with other places, and beside a job', async () => {
    containers = [
      { Names: ['/other'], Mounts: [{ Type: 'bind', Source: join(top, 'shop/mailbox') }] },
      { Names: ['/stopped'], State: 'exited', Mounts: [{ Type: 'volume', Name: 'logs' }] },
      { Names: ['/openebs-job-1'], Mounts: [{ Type: 'volume', Name: 'logs' }] },
    ];
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
  });

  it('keeps the place whose container has started during its download', async () => {
    afterDownload = (backup) => {
      if (backup === 'logs') containers = [{ Names: ['/app'], Mounts: [{ Type: 'volume', Name: 'logs' }] }];
    };
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject({ 'volumes/logs/file': 'present', 'shop/mail/file': 'mail' });
  });

  it('keeps the place whose download fails, gets the others, and fails', async () => {
    failing = 'mail';
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject({ ...MISSING, 'shop/mail/file': 'present', 'volumes/logs/file': 'logs' });
  });

  it('gives up the place that has not answered for five minutes, and gets the others', async () => {
    let nowMs = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    onTestFinished(() => {
      clock.mockRestore();
    });
    afterDownload = (backup) => {
      if (backup !== 'logs') return;
      nowMs += 5 * 60_000;
      throw new AppError('unavailable', 'no answer');
    };
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(nowMs).toBe(10 * 60_000);
    expect(tree()).toMatchObject({ ...MISSING, 'shop/mail/file': 'mail', 'volumes/logs/file': 'present' });
  });

  it('gives a place without a backup none of another one, and fails', async () => {
    backups = backups.filter(({ id }) => id !== 'mail');
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject({ ...MISSING, 'shop/mail/file': 'present' });
  });

  it.each([{ Driver: 'openebs' }, { Options: { device: '/etc' } }])(
    'leaves a volume with %j alone, and fails',
    async (fields) => {
      volumes = [];
      addVolume('logs', fields);
      expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
      expect(tree()).toMatchObject({ ...MISSING, 'volumes/logs/file': 'present' });
    },
  );

  it('leaves the link of a converted directory alone, and fails', async () => {
    fs.symlinkSync('nowhere', join(top, 'shop/db'));
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(fs.readlinkSync(join(top, 'shop/db'))).toBe('nowhere');
  });

  it('lets no other user see a download, and leaves no staging directory', async () => {
    const stagings: string[] = [];
    const modes = new Set<number>();
    afterDownload = (_backup, target) => {
      stagings.push(dirname(target));
      modes.add(fs.statSync(dirname(target)).mode & 0o777);
    };
    await restore();
    expect([...modes]).toEqual([0o700]);
    expect(stagings.filter((one) => fs.existsSync(one))).toEqual([]);
  });

  it('downloads into no staging directory that others can enter', async () => {
    fs.mkdirSync(join(top, 'shop/.openebs-restore-mail-mail'));
    fs.chmodSync(join(top, 'shop/.openebs-restore-mail-mail'), 0o755);
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject({ 'shop/mail/file': 'present' });
  });
});

it('leaves a network share and the sources of a build as they are', async () => {
  addProject('shop', [
    directory('shop/nas', { isShare: true }),
    directory('shop/src', { kind: 'project files' }),
  ]);
  write('shop/src/file', 'present');
  expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
  expect(tree()).toEqual({ 'shop/src/file': 'present' });
});

it('moves only those places back into a replaced directory that its backup leaves out', async () => {
  const without = { backup: undefined };
  addProject('shop', [
    directory('shop/data'),
    directory('shop/data/cache', { ...without, isLeftOut: true }),
    directory('shop/data/src', { ...without, kind: 'project files' }),
    directory('shop/data/old', without),
    directory('shop/other', { ...without, isLeftOut: true }),
  ]);
  for (const name of ['data/cache', 'data/src', 'data/old', 'other']) write(`shop/${name}/file`, 'present');
  expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
  expect(tree()).toEqual({
    'shop/data/file': 'data',
    'shop/data/cache/file': 'present',
    'shop/data/src/file': 'present',
    'shop/data.kept/old/file': 'present',
    'shop/other/file': 'present',
  });
});

it('needs consent also for a directory that is missing', async () => {
  addProject('shop', [directory('elsewhere')]);
  await expect(restore({ yes: false })).rejects.toMatchObject({ exitCode: exitCodes.usage });
});

it('restores a single file as a file', async () => {
  addProject('shop', [saved('single', join(top, 'shop/file'), { isFile: true })]);
  write('shop/file', 'present');
  expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
  expect(tree()).toEqual({ 'shop/file': 'single', 'shop/file.kept': 'present' });
});

describe('a small file in a directory that is restored', () => {
  beforeEach(() => {
    addProject('shop', [directory('shop/data')], ['data/conf/app.ini']);
  });

  it('is written after the directory', async () => {
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
    expect(tree()).toEqual({ 'shop/data/file': 'data', 'shop/data/conf/app.ini': 'saved' });
  });

  it('is written also if the former directory had the same version', async () => {
    write('shop/data/conf/app.ini', 'saved');
    await restore();
    expect(tree()).toMatchObject({ 'shop/data/file': 'data', 'shop/data/conf/app.ini': 'saved' });
  });

  it('does not replace the version that the directory has brought', async () => {
    afterDownload = (_backup, target) => {
      write(join(target.slice(top.length), 'conf/app.ini'), 'of the directory');
    };
    await restore();
    expect(tree()).toEqual({ 'shop/data/file': 'data', 'shop/data/conf/app.ini': 'of the directory' });
  });

  it('is not written through a link that the directory has brought', async () => {
    fs.mkdirSync(join(top, 'victim'));
    afterDownload = (_backup, target) => {
      fs.symlinkSync(join(top, 'victim'), join(target, 'conf'));
    };
    const ended = await restore().catch((failure: unknown) => failure);
    expect(ended).toMatchObject({ exitCode: exitCodes.failed });
    expect(fs.readdirSync(join(top, 'victim'))).toEqual([]);
  });
});

describe('two projects', () => {
  it.each([
    [1, 2, 'of-blog'],
    [2, 1, 'of-shop'],
  ])('that share a directory get its newer backup: days %i and %i', async (ofShop, ofBlog, newer) => {
    addProject('shop', [saved('of-shop', join(top, 'shared'), {}, ofShop)]);
    addProject('blog', [saved('of-blog', join(top, 'shared'), {}, ofBlog)]);
    await restore({ all: true });
    expect(tree()).toEqual({ 'shared/file': newer });
  });

  it('get the outer directory before the one in it', async () => {
    addProject('shop', [directory('shared/inner')]);
    addProject('blog', [directory('shared')]);
    await restore({ all: true });
    expect(tree()).toEqual({ 'shared/file': 'shared', 'shared/inner/file': 'inner' });
  });

  it('do not hold each other up', async () => {
    addProject('shop', [directory('shop/db')], ['compose.yaml']);
    addProject('blog', [directory('blog/posts')], ['compose.yaml']);
    write('shop/compose.yaml', 'edited');
    expect(await restore({ all: true })).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toEqual({
      'shop/compose.yaml': 'edited',
      'blog/compose.yaml': 'saved',
      'blog/posts/file': 'posts',
    });
    expect(adopted).toEqual(['blog']);
  });
});
