/**
 * How the command `backup restore` brings back the directories and local volumes of two projects, in real
 * directories. The plugin is scripted: a download writes the ID of its backup into `file`.
 */
import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { type CommandContext, exitCodes, type Output } from '../../../../../src/cli/command.js';
import type { RestoreOptions } from '../../../../../src/services/backups/cli/restore/request.js';
import { restoreBackups } from '../../../../../src/services/backups/cli/restore/restore.js';
import type { Backup, SavedPlace } from '../../../../../src/services/backups/format.js';
import type {
  BeginRequest,
  ProjectBackup,
  ProjectFilesRequest,
} from '../../../../../src/services/backups/restore/restore-requests.js';
import { stub } from '../../../../support/stub.js';

let top: string;
let projects: ProjectBackup[];
let backups: Backup[];
/** What the engine lists. */
let volumes: object[];
let containers: object[];
let requests: BeginRequest[];
/** The ID of the backup whose download fails. */
let failing: string;
let afterDownload: (backup: Backup, directory: string) => void;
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

/** Returns the content of each file by its path. A name that a restore has set aside ends with `.kept`. */
function tree(): Record<string, string> {
  const found = fs.readdirSync(top, { recursive: true, withFileTypes: true }).filter((one) => one.isFile());
  const paths = found.map(({ name, parentPath }) => join(parentPath, name));
  const nameOf = (path: string) => path.slice(top.length + 1).replace(/\.before-restore-[^/]+/, '.kept');
  return Object.fromEntries(paths.map((path) => [nameOf(path), fs.readFileSync(path, 'utf8')]));
}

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
    externalNetworks: [],
    gaps: [],
    notes: [],
  });
}

/** A download writes only when the command asks for its end. */
function endDownload(): object {
  const { backup, target } = requests.at(-1)!.planned;
  fs.writeFileSync(join(target, 'file'), backup.id);
  afterDownload(backup, target);
  const state = backup.id === failing ? 'failed' : 'succeeded';
  return { operations: [{ id: 'download', state, step: '', error: '', remarks: [] }] };
}

function answer(path: string, input: object): object {
  const { backup, name } = input as ProjectFilesRequest & { name: string };
  switch (path) {
    case '/v1/restores/plan': {
      const origins = projects.map((project) => ({ name: project.name }));
      const plan = { repository: 'main', restores: [], notes: [], problems: [] };
      return { ...plan, projects: origins, directories: backups };
    }
    case '/v1/restores/project':
      return projects.find((project) => project.name === backup.name)!;
    case '/v1/restores/local-volume':
      fs.mkdirSync(mountpointOf(name), { recursive: true });
      return { directory: mountpointOf(name) };
    case '/v1/restores/protection':
      adopted.push(backup.name);
      return {};
    case '/v1/restores':
      requests.push(input as BeginRequest);
      return { operation: 'download', notes: [] };
    default:
      return endDownload();
  }
}

/** By default, runs `backup restore --project shop --yes` without a terminal. */
function restore(changes: Partial<RestoreOptions> = {}): Promise<Output> {
  const project = changes.all === true ? undefined : 'shop';
  const options = stub<RestoreOptions>({ project, all: false, yes: true, at: [], path: [], ...changes });
  const context = stub<CommandContext>({
    admin: adminClientOf(({ path, input }) => Promise.resolve().then(() => answer(path, input))),
    engine: stub<CommandContext['engine']>({
      ask: (path) => Promise.resolve(path === '/volumes' ? { Volumes: volumes } : containers),
    }),
    input: { isTerminal: false, readLine: () => Promise.resolve(null) },
    printError: (text) => (printed += text),
  });
  return restoreBackups({ names: [], options }, context);
}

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
    await expect(restore()).rejects.toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject(PRESENT);
    expect(fs.existsSync(join(top, 'shop/db'))).toBe(false);
  });

  it('is restored beside a container with other places, and beside a job', async () => {
    containers = [
      { Names: ['/other'], Mounts: [{ Type: 'bind', Source: join(top, 'shop/mailbox') }] },
      { Names: ['/openebs-job-1'], Mounts: [{ Type: 'volume', Name: 'logs' }] },
    ];
    expect(await restore()).toMatchObject({ exitCode: exitCodes.ok });
  });

  it('keeps the place whose download fails, gets the others, and fails', async () => {
    failing = 'mail';
    expect(await restore()).toMatchObject({ exitCode: exitCodes.failed });
    expect(tree()).toMatchObject({ ...MISSING, 'shop/mail/file': 'present', 'volumes/logs/file': 'logs' });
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

it('puts a guard link in place of a directory that has become a volume', async () => {
  addProject('shop', []);
  projects = projects.map((one) => ({
    ...one,
    conversions: [{ source: join(top, 'shop/db'), volume: 'db' }],
  }));
  await restore();
  expect(fs.lstatSync(join(top, 'shop/db')).isSymbolicLink()).toBe(true);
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
