/** The plugin's access to the files of projects, on a real file system. A container can write to `config`. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { readdir, readlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Job, JobMount } from '../../../../../src/dataplane/jobs/jobs.js';
import { textOf } from '../../../../../src/dataplane/user-files/shapes.js';
import { readFilesAndLinks, writeTar } from '../../../../../src/docker/tar.js';
import { treeOfFile } from '../../../../../src/dataplane/user-files/trees.js';
import { HostDisk } from '../../../../../src/dataplane/user-files/disk.js';
import { readProjectFiles } from '../../../../../src/services/projects/definition/reader.js';
import { isOutside } from '../../../../../src/services/projects/model/deployment.js';
import { guardJobs } from '../../../../../src/dataplane/user-files/guarded-jobs.js';
import { UntrustedLinkError } from '../../../../../src/dataplane/user-files/open-path.js';
import { readSavedFile } from '../../../../../src/dataplane/user-files/saved-files.js';
import { createScanner } from '../../../../../src/services/projects/places/scan.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import { parser } from '../../../../fakes/services/projects/parser.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

/** `/srv` is root's link to `/disk`. */
const CONFIG = '/srv/wiki/config';
const REAL_CONFIG = '/disk/wiki/config';
const SECRET = '/var/lib/secret/key';

let root: string;
let writable: string[];
let disk: HostDisk;

const at = (file: string) => join(root, file.replace(/^\/srv\//, '/disk/'));
const contentOf = (file: string) => fs.readFileSync(at(file), 'utf8');
const read = (file: string) => disk.readFile(ctx, file, 1000);
const mountOf = (source: string) =>
  disk.withMount(ctx, { source, target: '/data', isReadOnly: true }, (mount) => Promise.resolve(mount));

function write(file: string, text: string): void {
  fs.mkdirSync(dirname(at(file)), { recursive: true });
  fs.writeFileSync(at(file), text);
}

/** Puts a link in place of whatever is there. */
function link(file: string, target: string): void {
  fs.rmSync(at(file), { recursive: true, force: true });
  fs.symlinkSync(target, at(file));
}

beforeEach(() => {
  root = fs.mkdtempSync(join(tmpdir(), 'disk-'));
  onTestFinished(() => {
    fs.rmSync(root, { recursive: true });
  });
  write(SECRET, 'secret');
  write(`${CONFIG}/sub/key`, 'own');
  write('/srv/wiki/.env', 'A=1');
  link('/srv', '/disk');
  writable = ['/srv/other', CONFIG];
  disk = new HostDisk({
    files: { kindOf: () => Promise.resolve('unknown') },
    findRoot: () => Promise.resolve(root),
    findWritable: () => Promise.resolve(writable),
  });
});

it('does not take a long chain of links for the path at which it begins', async () => {
  expect(await disk.targetOf(`${CONFIG}/sub`)).toBe(`${REAL_CONFIG}/sub`);
  fs.mkdirSync(at(`${CONFIG}/a/b`), { recursive: true });
  link(`${CONFIG}/hop`, 'a/b');
  link(`${CONFIG}/a/sub`, dirname(SECRET));
  link(`${CONFIG}/sub`, `${'./'.repeat(260)}hop/../sub`);
  expect([null, `${REAL_CONFIG}/sub`]).not.toContain(await disk.targetOf(`${CONFIG}/sub`));
});

it('finds the same targets for several paths as for each alone', async () => {
  link(`${CONFIG}/up`, '..');
  const files = [`${CONFIG}/up/x`, `${CONFIG}/sub`, `${REAL_CONFIG}/up/y`, `${CONFIG}/up/x/../z`, '/srv'];
  const alone = await Promise.all(files.map(async (file) => [file, await disk.targetOf(file)] as const));
  expect(await disk.targetsOf(files)).toEqual(Object.fromEntries(alone));
});

describe('a file', () => {
  it('is missing if nothing is where its path leads on the host', async () => {
    link(`${CONFIG}/absolute`, '/srv/wiki/.env');
    link(`${CONFIG}/dead`, 'none');
    const files = ['/srv/wiki/.env', `${CONFIG}/absolute`, `${CONFIG}/dead`, '/srv/gone/.env'];
    expect(await Promise.all(files.map((file) => disk.isMissing(file)))).toEqual([false, false, true, true]);
  });

  it('has the real path of its content, also if `..` follows a link', async () => {
    write(`${CONFIG}/a${SECRET}`, 'own');
    fs.mkdirSync(at(`${CONFIG}/a/b/c/d`), { recursive: true });
    link(`${CONFIG}/deep`, 'a/b/c/d');
    link(`${CONFIG}/app.env`, `deep/../../..${SECRET}`);
    const saved = (await read(`${CONFIG}/app.env`))!;
    expect([saved.realPath, textOf(saved)]).toEqual([`${REAL_CONFIG}/a${SECRET}`, 'own']);
  });

  it.each([
    ['a file of the host', SECRET],
    ['that file, by `..`', `../../..${SECRET}`],
    ['a file of the project', '../.env'],
    ['a file that does not exist', '/etc/cron.d/new'],
    ['a directory whose name only begins like the mount', '../config-2/file'],
    ['itself', 'app.env'],
  ])("is not read through a container's link to %s", async (_what, target) => {
    write('/srv/wiki/config-2/file', 'other');
    link(`${CONFIG}/app.env`, target);
    await expect(read(`${CONFIG}/app.env`)).rejects.toThrow(UntrustedLinkError);
    await expect(disk.readSmall(ctx, `${CONFIG}/app.env`, 1000)).rejects.toThrow(UntrustedLinkError);
    await expect(disk.pack(ctx, `${CONFIG}/app.env`)).rejects.toThrow(UntrustedLinkError);
  });

  it("is not read through a container's link in the middle of its path, or behind one of root", async () => {
    link(`${CONFIG}/sub`, dirname(SECRET));
    link('/srv/wiki/key', 'config/sub/key');
    for (const file of [`${CONFIG}/sub/key`, `${CONFIG}/sub/missing`, '/srv/wiki/key'])
      await expect(read(file), file).rejects.toThrow(UntrustedLinkError);
  });

  it('stays in the innermost of two mounts', async () => {
    writable = ['/srv/wiki', CONFIG];
    link(`${CONFIG}/up`, '../.env');
    link('/srv/wiki/down', 'config/sub/key');
    await expect(read(`${CONFIG}/up`)).rejects.toThrow(UntrustedLinkError);
    expect(textOf((await read('/srv/wiki/down'))!)).toBe('own');
  });

  it.runIf(process.getuid?.() === 0)(
    'is not read in a directory that the owner of the link cannot enter',
    async () => {
      fs.chmodSync(at(`${CONFIG}/sub`), 0o700);
      link(`${CONFIG}/app.env`, 'sub/key');
      expect(textOf((await read(`${CONFIG}/app.env`))!)).toBe('own');
      fs.lchownSync(at(`${CONFIG}/app.env`), 1000, 1000);
      await expect(read(`${CONFIG}/app.env`)).rejects.toThrow(UntrustedLinkError);
    },
  );

  it("is read through root's links, and through one that stays in its mount", async () => {
    writable.push('/');
    write('/etc/shared.env', 'shared');
    link('/srv/wiki/.env', '/etc/shared.env');
    link(`${CONFIG}/app.env`, `${CONFIG}/sub/key`);
    expect(await read('/srv/wiki/.env')).toMatchObject({ realPath: '/etc/shared.env' });
    expect(await read(`${CONFIG}/app.env`)).toMatchObject({ realPath: `${REAL_CONFIG}/sub/key` });
  });

  it('has no copy if it is a pipe, a directory or missing, and is null if it is too large', async () => {
    execFileSync('mkfifo', [at(`${CONFIG}/pipe`)]);
    for (const name of ['pipe', 'sub', 'none', 'sub/key/below'])
      expect(await read(`${CONFIG}/${name}`)).toMatchObject({
        realPath: `${REAL_CONFIG}/${name}`,
        copy: null,
      });
    expect(await disk.readSmall(ctx, CONFIG, 10_000)).toBeNull();
    expect(await disk.readFile(ctx, SECRET, 5)).toBeNull();
  });

  it('is neither written nor deleted through a link that has come since it was read', async () => {
    const saved = (await read(`${CONFIG}/sub/key`))!;
    link(`${CONFIG}/sub`, at(dirname(SECRET)));
    for (const file of [saved, { ...saved, copy: null }])
      await expect(disk.place(ctx, treeOfFile(file), { saved: [] })).rejects.toMatchObject({
        code: 'conflict',
      });
    fs.rmSync(at(`${CONFIG}/sub`));
    fs.mkdirSync(at(`${CONFIG}/sub`));
    link(`${CONFIG}/sub/key`, at(SECRET));
    await disk.place(ctx, treeOfFile(saved), { saved: [] });
    expect([contentOf(SECRET), contentOf(`${CONFIG}/sub/key`)]).toEqual(['secret', 'own']);
  });

  it('comes from the directory that was opened, also if a container swaps that for a link meanwhile', async () => {
    link(`${CONFIG}/sub/app.env`, 'key');
    // The walk asks for the mounts when it has found the link in `sub`.
    const writableAfterSwap = () => {
      fs.renameSync(at(`${CONFIG}/sub`), at(`${CONFIG}/former`));
      link(`${CONFIG}/sub`, `../../..${dirname(SECRET)}`);
      return Promise.resolve([REAL_CONFIG]);
    };
    const rules = { root, writable: writableAfterSwap, followsInside: true };
    expect(textOf((await readSavedFile(`${REAL_CONFIG}/sub/app.env`, 1000, rules))!)).toBe('own');
    expect(contentOf(`${CONFIG}/sub/key`)).toBe('secret');
  });

  it('leaves no descriptor open', async () => {
    link(`${CONFIG}/app.env`, SECRET);
    await Promise.allSettled([
      read(`${CONFIG}/app.env`),
      read('/srv/wiki/.env'),
      disk.pack(ctx, CONFIG),
      mountOf(CONFIG),
    ]);
    const descriptors = await readdir('/proc/self/fd');
    const open = await Promise.all(descriptors.map((fd) => readlink(`/proc/self/fd/${fd}`).catch(() => '')));
    expect(open.filter((one) => one.startsWith(root))).toEqual([]);
  });
});

it('reads a project without the files behind untrusted links, and tells which others are outside', async () => {
  const app = { env_file: ['config/app.env'] };
  write('/srv/wiki/compose.yaml', JSON.stringify({ services: { app } }));
  write('/etc/shared.env', 'A=1');
  link('/srv/wiki/.env', '/etc/shared.env');
  for (const name of ['app.env', 'sub']) link(`${CONFIG}/${name}`, SECRET);
  const source = { directory: '/srv/wiki', files: ['/srv/wiki/compose.yaml'], envFiles: [] };
  const found = await readProjectFiles(
    ctx,
    { userDisk: disk, parser },
    { source, mounted: [`${CONFIG}/sub`], more: [] },
  );
  expect(found.contents?.lacking.map(({ path }) => path)).toEqual([`${CONFIG}/app.env`, `${CONFIG}/sub`]);
  expect(found.files.map(textOf)).not.toContain('secret');
  const outside = found.files.filter((file) => isOutside(file, found));
  expect(outside.map(({ realPath }) => realPath)).toEqual(['/etc/shared.env']);
});

it('reads a small directory with the rights of its files and their directories', async () => {
  write(`${CONFIG}/top`, 'top');
  fs.chmodSync(at(`${CONFIG}/sub`), 0o710);
  fs.chmodSync(at(CONFIG), 0o750);
  const [key, top] = [{ copy: { directory: { mode: 0o710 } } }, { copy: { directory: { mode: 0o750 } } }];
  expect(await disk.readSmall(ctx, CONFIG, 10_000)).toMatchObject([
    { ...key, path: `${CONFIG}/sub/key`, realPath: `${REAL_CONFIG}/sub/key` },
    { ...top, path: `${CONFIG}/top` },
  ]);
  expect(await disk.readSmall(ctx, `${CONFIG}/top`, 3)).toMatchObject([{ ...top, path: `${CONFIG}/top` }]);
  expect(await disk.readSmall(ctx, CONFIG, 1000)).toBeNull();
  expect(await disk.readSmall(ctx, '/srv/none', 1000)).toBe('missing');
});

describe('the mount of a job', () => {
  it('has the real path, and the identity of what was opened', async () => {
    const { dev: device, ino: inode } = fs.statSync(at(`${CONFIG}/sub`), { bigint: true });
    expect(await mountOf(`${CONFIG}/sub`)).toMatchObject({
      source: `${REAL_CONFIG}/sub`,
      identity: { device, inode },
    });
  });

  it.each([dirname(SECRET), 'sub'])("is refused for a container's link to %s", async (target) => {
    link(`${CONFIG}/downloads`, target);
    await expect(mountOf(`${CONFIG}/downloads`)).rejects.toThrow(UntrustedLinkError);
    await expect(mountOf(`${CONFIG}/downloads/key`)).rejects.toThrow(UntrustedLinkError);
  });

  it('is checked for each path of a job, and not for a volume', async () => {
    const started: (readonly JobMount[] | undefined)[] = [];
    const run = (_ctx: unknown, { mounts }: Job) =>
      Promise.resolve({ code: started.push(mounts), errors: [] });
    const volume = { source: 'db', target: '/from', isReadOnly: true, isVolume: true };
    const job = {
      name: 'copy',
      command: [],
      mounts: [volume, { source: `${CONFIG}/sub`, target: '/to', isReadOnly: false }],
    };
    await guardJobs({ run }, disk).run(ctx, job);
    link(`${CONFIG}/sub`, dirname(SECRET));
    await expect(guardJobs({ run }, disk).run(ctx, job)).rejects.toThrow(UntrustedLinkError);
    expect(started).toMatchObject([
      [
        { ...volume, followsNoLinks: true },
        { source: `${REAL_CONFIG}/sub`, identity: {}, followsNoLinks: true },
      ],
    ]);
  });

  it('lets a scan look neither behind an untrusted link nor into the state directory', async () => {
    write('/var/lib/openebs/key', 'secret');
    link('/srv/wiki/state', '/var/lib/openebs');
    link(`${CONFIG}/downloads`, dirname(SECRET));
    const sources = ['/srv/wiki/state', `${CONFIG}/downloads`, '/srv/none', CONFIG];
    const scanned: string[] = [];
    const run = (_ctx: unknown, { mounts = [], onLine }: Job) => {
      scanned.push(...mounts.map(({ source }) => source));
      onLine?.('directory 1 1 0');
      return Promise.resolve({ code: 0, errors: [] });
    };
    const places = sources.map((source) => stub<Place>({ kind: 'directory', source }));
    const scans = await createScanner({ run }, disk, () => [])(ctx, places, []);
    expect(sources.map((one) => scans.get(one)?.type)).toEqual([
      'special',
      'untrusted link',
      undefined,
      'directory',
    ]);
    expect(scanned).toEqual([REAL_CONFIG]);
  });
});

describe('an archive for another host', () => {
  it('keeps bytes, modes and links, and has nothing from behind a link', async () => {
    fs.writeFileSync(at(`${CONFIG}/bytes`), Buffer.alloc(300_000, 0xff), { mode: 0o640 });
    fs.chmodSync(at(`${CONFIG}/sub`), 0o2750);
    link(`${CONFIG}/out`, at(SECRET));
    execFileSync('mkfifo', [at(`${CONFIG}/pipe`)]);
    const archive = (await disk.pack(ctx, CONFIG))!;
    expect((await readFilesAndLinks(archive)).map(({ name }) => name)).toEqual([
      'config/bytes',
      'config/out',
      'config/sub/key',
    ]);
    fs.rmSync(at(`${CONFIG}/pipe`));
    await disk.unpack(ctx, '/copy/config', archive);
    const list = (directory: string) =>
      execFileSync('sh', ['-c', 'find -printf "%p %y %m %U %l\\n" | sort; cksum bytes'], {
        cwd: at(directory),
      }).toString();
    expect(list('/copy/config')).toBe(list(CONFIG));
  });

  it('is null above 1 MiB, and can be that of a large directory without its content', async () => {
    fs.writeFileSync(at(`${CONFIG}/large`), Buffer.alloc(2 ** 20));
    fs.chmodSync(at(CONFIG), 0o700);
    expect(await disk.pack(ctx, CONFIG)).toBeNull();
    await disk.unpack(ctx, '/copy/config', await disk.packEmpty(ctx, CONFIG));
    expect([fs.statSync(at('/copy/config')).mode & 0o777, fs.readdirSync(at('/copy/config'))]).toEqual([
      0o700,
      [],
    ]);
  });

  it('counts the paths of its entries, which grow with the square of its depth', async () => {
    const deep = join(CONFIG, ...Array<string>(15).fill('d'.repeat(250)));
    for (let count = 0; count < 300; count += 1) write(`${deep}/${String(count)}`, '');
    expect(await disk.pack(ctx, CONFIG)).toBeNull();
    expect(await disk.readSmall(ctx, CONFIG, 2 ** 20)).toBeNull();
  });

  it("is not written through a container's link, above its path or in it", async () => {
    const [file, directory] = [(await disk.pack(ctx, `${CONFIG}/sub/key`))!, (await disk.pack(ctx, CONFIG))!];
    link(`${CONFIG}/sub`, `../../..${dirname(SECRET)}`);
    await expect(disk.unpack(ctx, `${CONFIG}/sub/key`, file)).rejects.toThrow(UntrustedLinkError);
    await disk.unpack(ctx, CONFIG, directory);
    expect([contentOf(SECRET), contentOf(`${CONFIG}/sub/key`)]).toEqual(['secret', 'own']);
  });

  it.each([
    ['invalid_argument', [{ name: `config/../../..${SECRET}`, content: 'forged' }]],
    [
      'conflict',
      [
        { name: 'config/to', target: `../../..${dirname(SECRET)}` },
        { name: 'config/to/key', content: 'forged' },
      ],
    ],
  ])('fails with %s if its entries lead elsewhere', async (code, entries) => {
    await expect(disk.unpack(ctx, CONFIG, writeTar(entries))).rejects.toMatchObject({ code });
    expect(contentOf(SECRET)).toBe('secret');
  });
});

it('lets the engine go to a path first, and again after a pause or a failure', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const kindOf = vi.fn(() => Promise.resolve('file' as const));
  const findWritable = () => Promise.resolve([]);
  disk = new HostDisk({ files: { kindOf }, findRoot: () => Promise.resolve(root), findWritable });
  for (const file of ['/srv/wiki/.env', '/srv/wiki/.env', SECRET]) await read(file);
  expect(kindOf).toHaveBeenCalledTimes(2);
  vi.advanceTimersByTime(6000);
  kindOf.mockRejectedValue(new Error('the share hangs'));
  await expect(read(SECRET)).rejects.toThrow('hangs');
  await expect(read(SECRET)).rejects.toThrow('hangs');
});
