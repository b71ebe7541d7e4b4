/** The directory of a project on a real disk: what a measurement leaves out, and what a move brings. */
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join, relative } from 'node:path';
import { Readable } from 'node:stream';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { merge } from '../../../../../src/dataplane/user-files/merge.js';
import { openDirectory } from '../../../../../src/dataplane/user-files/saved-files.js';
import { unpackTree } from '../../../../../src/dataplane/user-files/tree-stream.js';
import { AppError } from '../../../../../src/errors.js';
import { isInCheckout } from '../../../../../src/services/backups/making/projects.js';
import type { Core } from '../../../../../src/services/core.js';
import type { Deployment } from '../../../../../src/services/projects/model/deployment.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { planOwnDirectories } from '../../../../../src/services/projects/move/own-directories.js';
import { placesOfOwnDirectories } from '../../../../../src/services/projects/places/own-directories.js';
import type { Scan } from '../../../../../src/services/projects/places/scan.js';
import { measureOwnDirectories } from '../../../../../src/services/projects/places/measurement.js';
import {
  receiveDirectory,
  sendDirectory,
} from '../../../../../src/services/projects/sending/own-directories.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

let top: string;
const at = (name: string) => join(top, name);

beforeEach(() => {
  top = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'own-')));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
});

/** A number is the size of a sparse file. */
function write(files: Record<string, string | number>): void {
  for (const [name, content] of Object.entries(files)) {
    fs.mkdirSync(dirname(at(name)), { recursive: true });
    fs.writeFileSync(at(name), typeof content === 'string' ? content : '');
    if (typeof content === 'number') fs.truncateSync(at(name), content);
  }
}

function filesIn(directory: string): Record<string, string> {
  const found = fs.readdirSync(at(directory), { recursive: true, withFileTypes: true });
  const paths = found.filter((one) => one.isFile()).map(({ name, parentPath }) => join(parentPath, name));
  const nameOf = (path: string) => relative(at(directory), path).replace(/\.before-move-\d+-\d+/, '.kept');
  return Object.fromEntries(paths.map((path) => [nameOf(path), fs.readFileSync(path, 'utf8')]));
}

/** @param projects the directories of the projects that have containers, by their names */
function hostAt(root: string, projects: Record<string, string> = {}, disks: string[] = []): Core {
  const containers = Object.entries(projects).map(([name, directory]) => ({
    Labels: {
      'com.docker.compose.project': name,
      'com.docker.compose.config-hash': 'hash',
      'com.docker.compose.project.working_dir': directory,
    },
    Names: [`/${name}`],
    Mounts: [],
  }));
  return stub<Core>({
    node: 'one',
    userDisk: Object.assign(realDisk(root), { mountpoints: () => Promise.resolve(disks) }),
    engine: stub({ list: () => Promise.resolve(containers as never) }),
    pathMounts: stub({ all: () => [] }),
    paths: stub({ state: '/var/lib/openebs' }),
    config: stub({ dataDirectory: undefined }),
  });
}

describe('a measurement', () => {
  const GIB = 2 ** 30;
  const placeAt = (source: string, fields: Partial<Place> = {}) =>
    ({ kind: 'directory', source, key: source, mounts: [], isLeftOut: false, ...fields }) as Place;

  async function measure(directory: string, places: Place[] = [], host = hostAt(top), saved: string[] = []) {
    const files = [{ path: `${directory}/compose.yaml`, copy: {} }];
    // The cast: only these fields are read.
    const deployment = { source: { directory }, files } as unknown as Deployment;
    const scans = new Map<string, Scan>();
    const state = await measureOwnDirectories(
      ctx,
      host,
      { deployment, places, savedProjects: ['shop', ...saved] },
      scans,
    );
    const { paths, unsaved } = state!;
    const omitted = Object.fromEntries([...scans].map(([path, scan]) => [path, scan.omitted]));
    return { paths, unsaved: unsaved.map(({ path }) => path), omitted };
  }

  it('leaves out what is too large, and counts neither other places nor leftovers', async () => {
    write({
      'srv/shop/.git/HEAD': 'main',
      'srv/shop/dump.sql': 2 * GIB,
      'srv/shop/data/db/rows': 2 * GIB,
      'srv/shop/data/old/rows': 2 * GIB,
      'srv/shop/data/readme': 'small',
      'srv/shop/db.before-restore-1/rows': 2 * GIB,
    });
    expect(await measure('/srv/shop', [placeAt('/srv/shop/data/db')])).toEqual({
      paths: ['/srv/shop'],
      unsaved: ['/srv/shop/data/old', '/srv/shop/dump.sql'],
      omitted: { '/srv/shop': ['data/db', 'data/old', 'dump.sql'] },
    });
  });

  it('gives up the largest first if only their sum is too large', async () => {
    write({ 'srv/shop/large': 0.75 * GIB, 'srv/shop/medium': 0.5 * GIB });
    expect((await measure('/srv/shop')).unsaved).toEqual(['/srv/shop/large']);
  });

  it('leaves out a link on the way to a place, and no other one', async () => {
    write({ 'srv/shop/run.sh': '', 'disk/db/rows': '' });
    for (const name of ['volumes', 'other']) fs.symlinkSync('../../disk', at(`srv/shop/${name}`));
    const { omitted } = await measure('/srv/shop', [placeAt('/srv/shop/volumes/db')]);
    expect(omitted).toEqual({ '/srv/shop': ['volumes'] });
  });

  it('reports a disk in the directory', async () => {
    write({ 'srv/shop/nas/film': '' });
    const found = await measure('/srv/shop', [], hostAt(top, {}, ['/srv/shop/nas']));
    expect(found).toMatchObject({ unsaved: ['/srv/shop/nas'], omitted: { '/srv/shop': ['nas'] } });
  });

  it('adds the checkout above the project, without the other projects in it', async () => {
    write({ 'srv/stacks/.git/HEAD': '', 'srv/stacks/shop/run.sh': '', 'srv/stacks/blog/.env': '' });
    const host = hostAt(top, { shop: '/srv/stacks/shop', blog: '/srv/stacks/blog' });
    expect(await measure('/srv/stacks/shop', [], host)).toEqual({
      paths: ['/srv/stacks', '/srv/stacks/shop'],
      unsaved: [],
      omitted: { '/srv/stacks': ['shop', 'blog'], '/srv/stacks/shop': [] },
    });
  });

  it('adds the checkout that has the repository of a submodule', async () => {
    write({ 'srv/all/.git/modules/shop/HEAD': '', 'srv/all/shop/.git': 'gitdir: ../.git/modules/shop' });
    expect((await measure('/srv/all/shop')).paths).toEqual(['/srv/all', '/srv/all/shop']);
  });

  it('takes no home directory, neither as that of the project nor as its checkout', async () => {
    write({ 'home/ada/.git/HEAD': '', 'home/ada/shop/run.sh': '' });
    expect((await measure('/home/ada/shop')).paths).toEqual(['/home/ada/shop']);
    expect(await measure('/home/ada')).toMatchObject({ paths: [], unsaved: ['/home/ada'] });
  });

  it.each(['var/home/core', 'var/lib/jenkins', 'home/DOMAIN/ada'])('knows the home /%s', async (home) => {
    write({ [`${home}/.git/HEAD`]: '', [`${home}/.ssh/id_ed25519`]: '', [`${home}/shop/run.sh`]: '' });
    expect((await measure(`/${home}/shop`)).paths).toEqual([`/${home}/shop`]);
    expect(await measure(`/${home}`)).toMatchObject({ paths: [], unsaved: [`/${home}`] });
  });

  it('reports what another project uses in its directory, unless a backup has that', async () => {
    write({ 'srv/shop/tools/run.sh': '', 'srv/shop/blog/.env': '', 'srv/shop/site/page': '' });
    const others = ['tools', 'blog', 'site', 'gone'].map((name) => [name, `/srv/shop/${name}`] as const);
    const host = hostAt(top, { shop: '/srv/shop', ...Object.fromEntries(others) });
    expect(await measure('/srv/shop', [placeAt('/srv/shop/site')], host, ['blog'])).toEqual({
      paths: ['/srv/shop'],
      unsaved: ['/srv/shop/tools'],
      omitted: { '/srv/shop': ['site', 'tools', 'blog', 'gone'] },
    });
  });

  it('tells which read-only paths the backup of the checkout has', () => {
    const project = {
      places: [placeAt('/srv/all', { kind: 'project files' })],
      scans: new Map([['/srv/all', stub<Scan>({ omitted: ['blog', 'media/films'] })]]),
    };
    const paths = ['/srv/all/certs', '/srv/all/blog/certs', '/srv/all/media', '/srv/other'];
    expect(paths.filter((one) => isInCheckout(project, placeAt(one)))).toEqual(['/srv/all/certs']);
  });

  it('fails for a disk that hangs only if a backup needs it', async () => {
    const host = hostAt(top);
    host.userDisk.kindOf = () => Promise.reject(new AppError('unavailable', 'it hangs'));
    const deployment = { source: { directory: '/srv/shop' }, files: [{ path: '/srv/shop/.env', copy: {} }] };
    const project = { deployment: deployment as never, places: [], savedProjects: [] };
    expect(await measureOwnDirectories(ctx, host, project)).toBeUndefined();
    await expect(measureOwnDirectories(ctx, host, project, new Map())).rejects.toThrow('it hangs');
  });

  it('adds nothing if a build or a container uses the whole directory', async () => {
    write({ 'srv/shop/Dockerfile': '' });
    expect((await measure('/srv/shop', [placeAt('/srv/shop', { kind: 'project files' })])).paths).toEqual([]);
  });

  it('lets a move send build contexts, but nothing that containers mount', async () => {
    write({ 'srv/shop/app/Dockerfile': '', 'srv/shop/app/cache/page': '', 'srv/shop/dump.sql': 2 * GIB });
    const places = [placeAt('/srv/shop/app', { kind: 'project files' }), placeAt('/srv/shop/app/cache')];
    const deps = {
      ...hostAt(top),
      tracker: { placesOf: () => Promise.resolve(places), protectedProjects: () => [] },
    };
    const deployment = { source: { directory: '/srv/shop' }, files: [{ path: '/srv/shop/.env', copy: {} }] };
    const plan = await planOwnDirectories(ctx, deps as never, { project: 'shop', deployment } as never, {
      replaces: true,
    });
    expect(plan.directoryCopies).toMatchObject([{ path: '/srv/shop', omitted: ['dump.sql', 'app/cache'] }]);
    expect(plan.findings.map(({ kind }) => kind)).toEqual(['loss', 'note']);
  });

  it('ends a gap with either answer of the user', () => {
    const unsaved = ['a', 'b', 'c'].map((name) => ({ path: `/srv/shop/${name}`, reason: 'too large' }));
    const answers = { kept: ['/srv/shop/a', '/srv/other'], excluded: ['/srv/shop/b'] };
    const places = placesOfOwnDirectories({ of: '/srv/shop', paths: ['/srv/shop'], unsaved }, answers, []);
    expect(places.map(({ kind, source }) => `${source}: ${kind}`)).toEqual([
      '/srv/shop: project files',
      '/srv/shop/a: project files',
      '/srv/shop/b: project files',
      '/srv/shop/c: unsaved files',
    ]);
  });
});

describe('a move', () => {
  const OLD = {
    '.git/HEAD': 'new commit',
    '.git/objects/new': 'object',
    'compose.yaml': 'same',
    'scripts/deploy.sh': 'new',
    'scripts/large': 'x'.repeat(600_000),
    empty: '',
  };
  const FORMER = {
    '.git/HEAD': 'old commit',
    '.git/refs/own': 'branch',
    'scripts/deploy.sh': 'old',
    own: '',
  };
  const inside = (directory: string, files: Record<string, string>) =>
    Object.fromEntries(Object.entries(files).map(([name, text]) => [`${directory}/${name}`, text]));

  function move(projects: Record<string, string> = {}): Promise<string[]> {
    write({
      ...inside('old/srv/shop', OLD),
      'old/srv/shop/data/rows': '',
      'new/srv/shop/compose.yaml': 'same',
    });
    fs.chmodSync(at('old/srv/shop/scripts/deploy.sh'), 0o750);
    const link = stub<Core['link']>({
      async stream(caller, _node, _route, { body, input }) {
        const notes = await receiveDirectory(caller, hostAt(at('new'), projects), input as never, body);
        return Readable.from([JSON.stringify(notes)]);
      },
    });
    const copy = { path: '/srv/shop', realPath: '/srv/shop', omitted: ['data'], replaces: true };
    return sendDirectory(
      ctx,
      { link, userDisk: realDisk(at('old')) },
      { node: 'two', project: 'shop' },
      copy,
    );
  }

  it('brings files, modes and links, but no places, and can be repeated', async () => {
    write({ 'old/srv/shop/empty': '' });
    fs.symlinkSync('/etc/passwd', at('old/srv/shop/link'));
    expect([await move(), await move()]).toEqual([[], []]);
    expect(filesIn('new/srv')).toEqual(inside('shop', OLD));
    expect(fs.statSync(at('new/srv/shop/scripts/deploy.sh')).mode & 0o777).toBe(0o750);
    expect(fs.readlinkSync(at('new/srv/shop/link'))).toBe('/etc/passwd');
    expect(fs.readdirSync(at('new/srv/shop')).toSorted()).toEqual([
      '.git',
      'compose.yaml',
      'empty',
      'link',
      'scripts',
    ]);
  });

  it('keeps what an earlier stay has left, and mixes no two repositories', async () => {
    write(inside('new/srv/shop', FORMER));
    expect(await move()).toEqual([expect.stringContaining('another version of .git, scripts/deploy.sh')]);
    const { own, ...replaced } = FORMER;
    expect(filesIn('new/srv')).toEqual({
      ...inside('shop', { ...OLD, own }),
      ...inside('shop.kept', replaced),
    });
  });

  it('leaves a checkout alone that another project uses there', async () => {
    write(inside('new/srv/shop', FORMER));
    expect(await move({ blog: '/srv/shop/blog' })).toEqual([expect.stringContaining('stays as it is')]);
    expect(filesIn('new/srv/shop')).toEqual({ ...FORMER, 'compose.yaml': 'same' });
  });

  it.each([
    ['a path that leads out', [{ name: '../file', type: 'directory' }]],
    [
      'an entry below a link',
      [
        { name: 'link', type: 'symlink', linkname: '..' },
        { name: 'link/file', type: 'directory' },
      ],
    ],
  ])('rejects %s', async (_, entries) => {
    const own = { mode: 0o700, uid: process.getuid!(), gid: process.getgid!(), mtime: 0, linkname: null };
    const frames = entries.flatMap((entry) => {
      const json = Buffer.from(JSON.stringify({ ...own, ...entry }));
      return [Buffer.from([0, 0, 0, json.length]), json];
    });
    await using into = await openDirectory(at('staging'));
    await expect(unpackTree(Readable.from(frames), into, () => undefined)).rejects.toThrow('is damaged');
    expect(fs.readdirSync(top)).toEqual(['staging']);
  });
});

it('a restore adds only what is missing, and writes through no link', async () => {
  write({
    'saved/.git/refs/old': '',
    'saved/run.sh': 'saved',
    'saved/conf/a': 'saved',
    'saved/conf/b': 'saved',
    'saved/linked/file': 'saved',
    'saved/app.ini': 'saved',
    'live/.git/HEAD': 'newer',
    'live/conf/a': 'newer',
    'outside/own': '',
  });
  fs.symlinkSync(at('outside'), at('live/linked'));
  fs.mkdirSync(at('live/app.ini'));
  await using saved = await openDirectory(at('saved'));
  await using live = await openDirectory(at('live'));
  const { added, different } = await merge(saved, live, { advance: () => undefined });
  expect(added.toSorted()).toEqual(['app.ini', 'conf/b', 'run.sh']);
  expect(different.toSorted()).toEqual(['.git', 'conf/a', 'linked']);
  expect(fs.readdirSync(at('live/.git'))).toEqual(['HEAD']);
  expect(filesIn('live/conf')).toEqual({ a: 'newer', b: 'saved' });
  expect([fs.readdirSync(at('saved')), fs.readdirSync(at('outside'))]).toEqual([[], ['own']]);
});
