/** The fake directories of imports, and the real ones with the rsync of the image, pass the same suite. */
import * as fs from 'node:fs';
import type { FileHandle } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { SharingJobs } from '../../../../src/dataplane/jobs/jobs.js';
import { HostDisk } from '../../../../src/dataplane/user-files/disk.js';
import { guardSharingJobs } from '../../../../src/dataplane/user-files/guarded-jobs.js';
import { type CopyPair, JobDirectories } from '../../../../src/services/imports/directories.js';
import { createLog } from '../../../../src/log.js';
import { createFakeDirectories, type DirectoryWorld } from '../../../fakes/services/imports/directories.js';
import { sleep } from '../../../support/exec.js';
import { furtherTest } from '../../../support/exhaustive.js';
import { BUILD_MS, buildImage, createImageJobs } from '../../../support/image-jobs.js';
import { run } from '../../../support/real-pools.js';
import { describeDirectories, type DirectoriesUnderTest } from './directories-contract.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

/** The kernel stamps files with a clock that lags a little. */
const CLOCK_LAG_MS = 100;

function startFake(): DirectoriesUnderTest {
  const world: DirectoryWorld = {
    directories: new Map(),
    identities: new Map(),
    mounts: new Map(),
    guards: new Set(),
  };
  const copies = new Map<string, string>();
  const copy = '/mnt/v1/data';
  let made = 0;
  return {
    directories: createFakeDirectories(world, copies, (_method, _ctx, work) => Promise.resolve().then(work)),
    pathOf: (volume) => `/volumes/${volume}/_data`,
    copy,
    make(directory, text) {
      world.directories.set(directory, text);
      world.identities.set(directory, String(++made));
    },
    write: (directory, text) => world.directories.set(directory, text),
    changeUnnoticed: (directory) =>
      world.directories.set(directory, world.directories.get(directory)!.toUpperCase()),
    read: (directory) => (directory === copy ? copies.get('v1') : world.directories.get(directory)) ?? null,
  };
}

describeDirectories('in memory', ctx, startFake);

const disk = new HostDisk({
  files: { kindOf: () => Promise.resolve('unknown') },
  findRoot: () => Promise.resolve('/'),
  findWritable: () => Promise.resolve([]),
});

function startReal(wrap = (jobs: SharingJobs) => jobs, onStart?: () => void): DirectoriesUnderTest {
  const folder = fs.mkdtempSync(join(tmpdir(), 'import-'));
  onTestFinished(() => {
    fs.rmSync(folder, { recursive: true });
  });
  const copy = join(folder, 'copy');
  fs.mkdirSync(copy);
  const fileIn = (directory: string) => join(directory, 'file');
  // All writes of a test are within one second.
  let writes = 0;
  const stamp = (directory: string) => {
    fs.utimesSync(fileIn(directory), 0, 1_000_000_000 + writes / 100);
  };
  const write = (directory: string, text: string) => {
    writes += 1;
    fs.writeFileSync(fileIn(directory), text);
    stamp(directory);
    if (text === '') fs.rmSync(fileIn(directory));
  };
  return {
    directories: new JobDirectories(
      wrap(guardSharingJobs(createImageJobs(folder, onStart), disk)),
      disk,
      'test',
    ),
    pathOf(volume) {
      fs.mkdirSync(join(folder, 'volumes', volume), { recursive: true });
      return join(folder, 'volumes', volume, '_data');
    },
    copy,
    make(directory, text) {
      fs.rmSync(directory, { recursive: true, force: true });
      fs.mkdirSync(directory);
      write(directory, text);
    },
    write,
    changeUnnoticed(directory) {
      fs.writeFileSync(fileIn(directory), fs.readFileSync(fileIn(directory), 'utf8').toUpperCase());
      stamp(directory);
    },
    read(directory) {
      if (!fs.existsSync(directory)) return null;
      return fs.existsSync(fileIn(directory)) ? fs.readFileSync(fileIn(directory), 'utf8') : '';
    },
  };
}

/** Makes files in an origin with a script, and copies them. */
async function startWithFiles(script: string): Promise<{ host: DirectoriesUnderTest; pair: CopyPair }> {
  const host = startReal();
  const pair = await prepareCopy(host);
  run('sh', '-ec', `cd ${pair.from.directory}; ${script}`);
  await host.directories.copy(ctx, pair, 'times', () => undefined);
  return { host, pair };
}

/** Returns an origin with one file, and the place of its copy. */
async function prepareCopy(host: DirectoriesUnderTest): Promise<CopyPair> {
  const directory = host.pathOf('db');
  host.make(directory, 'rows');
  const { identity } = (await host.directories.inspect(ctx, directory))!;
  return { from: { directory, identity, volume: undefined }, to: host.copy };
}

/** Saves the package with setfattr. */
const XATTR = 'require "syscall.ph"; my ($file, $name, $value) = @ARGV;';
const setAttribute = (file: string, name: string, value: Buffer) =>
  run(
    'perl',
    '-e',
    `${XATTR} $value = pack "H*", $value; syscall(SYS_setxattr(), $file, $name, $value, length $value, 0) == 0 or die $!`,
    file,
    name,
    value.toString('hex'),
  );

/** user::rw-, user:1234:r--, group::r--, mask::r--, other::r--, as the kernel stores it. */
const ACL = Buffer.from(
  '0200000001000600ffffffff02000400d204000004000400ffffffff10000400ffffffff20000400ffffffff',
  'hex',
);

describe('with real programs', () => {
  beforeAll(buildImage, BUILD_MS);

  describeDirectories('in jobs', ctx, startReal);

  it('notices and copies each change of owners, modes, links, attributes and ACLs', async () => {
    const host = startReal();
    const pair = await prepareCopy(host);
    const file = join(pair.from.directory, 'file');
    const twin = join(pair.from.directory, 'twin');
    run('cp', '--archive', file, twin);
    const copy = () => host.directories.copy(ctx, pair, 'contents', () => undefined);
    await copy();
    const changes = {
      owner: () => run('chown', '1234:5678', file),
      mode: () => run('chmod', '4644', file),
      attribute: () => setAttribute(file, 'trusted.note', Buffer.from('kept')),
      acl: () => setAttribute(file, 'system.posix_acl_access', ACL),
      'hard link': () => run('ln', '--force', file, twin),
    };
    for (const [name, change] of Object.entries(changes)) {
      change();
      expect(await host.directories.compare(ctx, pair, 'contents'), name).not.toBeNull();
      await copy();
    }
    expect(await host.directories.compare(ctx, pair, 'contents')).toBeNull();
    expect(fs.statSync(join(pair.to, 'twin'))).toMatchObject({ uid: 1234, gid: 5678, nlink: 2 });
  });

  it('keeps holes, and reports a volume that is too small', async () => {
    const host = startReal();
    const pair = await prepareCopy(host);
    run('mount', '-t', 'tmpfs', '-o', 'size=1M', 'copy', pair.to);
    // Lazy, because a lab host that has started meanwhile has a copy of the mount.
    onTestFinished(() => void run('umount', '--lazy', pair.to));
    const copy = () => host.directories.copy(ctx, pair, 'times', () => undefined);
    run('truncate', '--size=8M', join(pair.from.directory, 'sparse'));
    await copy();
    fs.writeFileSync(join(pair.from.directory, 'large'), Buffer.alloc(2 ** 21, 1));
    await expect(copy()).rejects.toMatchObject({ code: 'no_space' });
  });

  // Reading these holes would take hours.
  it('copies and compares a file with 8 TiB of holes, with each kind of change', async () => {
    const host = startReal();
    const pair = await prepareCopy(host);
    const name = 'disks/vm [1]*\\.img';
    const [file, copied] = [join(pair.from.directory, name), join(pair.to, name)];
    const writeAt = (offset: number, text: string) => {
      const handle = fs.openSync(file, 'r+');
      fs.writeSync(handle, text, offset);
      fs.closeSync(handle);
    };
    const stateOf = (one: string) => [
      run('stat', '-c', '%s %u %a %.9Y', one),
      run('dd', `if=${one}`, 'bs=1', 'count=4', `skip=${String(2 ** 42)}`, 'status=none'),
    ];
    const outside = host.pathOf('outside');
    fs.mkdirSync(outside);
    fs.symlinkSync(outside, dirname(copied));
    const changes = {
      creation: () => run('sh', '-c', 'mkdir "${0%/*}"; truncate -s 8T "$0"', file),
      data: () => {
        writeAt(2 ** 42, 'rows');
      },
      owner: () => run('chown', '1234', file),
      mode: () => run('chmod', '4600', file),
      size: () => run('truncate', '-s', '9T', file),
      hole: () => run('fallocate', '--punch-hole', '--offset', String(2 ** 42), '--length', '1M', file),
    };
    for (const [change, make] of Object.entries(changes)) {
      make();
      expect(await host.directories.compare(ctx, pair, 'times'), change).not.toBeNull();
      await host.directories.copy(ctx, pair, 'times', () => undefined);
      expect(stateOf(copied), change).toEqual(stateOf(file));
      expect(await host.directories.compare(ctx, pair, 'contents'), change).toBeNull();
    }

    for (const comparison of ['contents', { changedSince: 0 }] as const) {
      writeAt(2 ** 42, comparison === 'contents' ? 'late' : 'last');
      run('touch', '-r', copied, file);
      expect(await host.directories.compare(ctx, pair, 'times')).toBeNull();
      expect(await host.directories.compare(ctx, pair, 'contents')).toBe(name);
      await host.directories.copy(ctx, pair, comparison, () => undefined);
      expect(stateOf(copied)).toEqual(stateOf(file));
    }
    expect(await host.directories.compare(ctx, pair, { changedSince: 0 })).toBeNull();
    expect([fs.statSync(copied).blocks < 1000, fs.readdirSync(outside)]).toEqual([true, []]);
  });

  furtherTest('keeps the names of a file with 1 TiB of holes linked, with each kind of change', async () => {
    const { host, pair } = await startWithFiles('truncate -s 1T m; echo rows >>m; mkdir d; ln m d/z');
    const list = "find . -type f -printf '%p %n %s %T@ ' -exec tail -c 5 {} ';' | sort";
    const stateOf = (top: string) => run('sh', '-ec', `cd ${top}; ${list}`);
    const split = 'rm m; truncate -r a m; echo else >>m; truncate -r a m; touch -r a m';
    for (const change of ['ln m a', 'echo more >>a', split, 'ln -f m d/z', 'rm d/z', 'ln -f a m']) {
      run('sh', '-ec', `cd ${pair.from.directory}; ${change}`);
      expect(await host.directories.compare(ctx, pair, 'times'), change).not.toBeNull();
      await host.directories.copy(ctx, pair, 'times', () => undefined);
      // Other bytes with the same size and time are for the last pass of an import, as with rsync itself.
      if (change === split) await host.directories.copy(ctx, pair, { changedSince: 0 }, () => undefined);
      expect(stateOf(pair.to), change).toBe(stateOf(pair.from.directory));
      expect(await host.directories.compare(ctx, pair, 'contents'), change).toBeNull();
    }
  });

  it('reads a large file that has changed since a time in the copy, and not again in the comparison', async () => {
    const { host, pair } = await startWithFiles('yes | head -c 70M >table');
    const [file, copied] = [`${pair.from.directory}/table`, `${pair.to}/table`];
    run('sh', '-ec', 'echo rows | dd of=$0 bs=1M seek=33 conv=notrunc; touch -r $1 $0', file, copied);
    expect(await host.directories.compare(ctx, pair, { changedSince: 0 })).toBeNull();
    await host.directories.copy(ctx, pair, { changedSince: 0 }, () => undefined);
    run('cmp', file, copied);
    run('touch', file);
    expect(await host.directories.compare(ctx, pair, { changedSince: 0 })).toBe('table');
  });

  it('notices each kind of change since a time, in either directory', async () => {
    const { host, pair } = await startWithFiles('mkdir -p a/b; echo rows >a/b/file');
    const changes = [
      'echo more >>a/b/file',
      'chmod 600 a/b/file',
      'ln a/b/file link',
      'mv a/b a/c; touch -d 2020-01-01 a',
      'rm link',
      `touch ${pair.to}/a`,
    ];
    for (const change of changes) {
      await sleep(CLOCK_LAG_MS);
      const sinceMs = Date.now() - CLOCK_LAG_MS / 2;
      expect(await host.directories.hasChanged(ctx, pair, sinceMs), change).toBe(false);
      run('sh', '-ec', `cd ${pair.from.directory}; ${change}`);
      expect(await host.directories.hasChanged(ctx, pair, sinceMs), change).toBe(true);
    }
  });

  it('writes only what has changed into the copy of a large file', async () => {
    const { host, pair } = await startWithFiles('yes | head -c 70M >table; touch -d 2020-01-01 table');
    const [file, copied] = [`${pair.from.directory}/table`, `${pair.to}/table`];
    const { ino } = fs.statSync(copied);
    for (const change of ['echo rows | dd of=$0 bs=1M seek=33 conv=notrunc', 'truncate -s 65M $0']) {
      run('sh', '-ec', `${change}; touch -d "@$(stat -c %s $0)" $0`, file);
      await host.directories.copy(ctx, pair, 'times', () => undefined);
      run('cmp', file, copied);
      expect(await host.directories.compare(ctx, pair, 'times')).toBeNull();
      expect(fs.statSync(copied).ino).toBe(ino);
    }
  });

  it('takes an origin with other mounts below it for another directory', async () => {
    const host = startReal();
    const pair = await prepareCopy(host);
    const below = join(pair.from.directory, 'nas');
    run('mount', '--mkdir', '-t', 'tmpfs', 'nas', below);
    onTestFinished(() => void run('umount', '--lazy', below));
    expect(await host.directories.inspect(ctx, pair.from.directory)).toMatchObject({ mounts: ['nas'] });
    await expect(host.directories.compare(ctx, pair, 'times')).rejects.toMatchObject({ code: 'not_found' });
  });

  it('starts one container for a series', async () => {
    let starts = 0;
    const host = startReal(undefined, () => (starts += 1));
    const { directories } = host;
    const pair = await prepareCopy(host);
    const [from, to] = [pair.from.directory, host.pathOf('kept')];
    starts = 0;
    await directories.inSeries(ctx, { read: [from], written: [pair.to], renamed: from }, async () => {
      await directories.copy(ctx, pair, 'times', () => undefined);
      await directories.setAside(ctx, { from, to });
      const aside = { ...pair, from: { ...pair.from, directory: to } };
      expect(await directories.compare(ctx, aside, { changedSince: 0 })).toBeNull();
    });
    expect(starts).toBe(1);
  });

  it('inspects and deletes a directory in one container, and nothing beside it', async () => {
    let starts = 0;
    const host = startReal(undefined, () => (starts += 1));
    const { directories } = host;
    const parent = dirname(host.pathOf('hidden'));
    const [original, other] = [join(parent, '-r *'), join(parent, 'other')];
    for (const one of [original, other]) host.make(one, 'rows');
    const alone = await directories.inspect(ctx, original);
    starts = 0;
    await directories.inSeries(ctx, { read: [original], written: [parent] }, async () => {
      expect(await directories.inspect(ctx, original)).toEqual(alone);
      await directories.discard(ctx, original);
    });
    expect([starts, host.read(original), host.read(other)]).toEqual([1, null, 'rows']);
  });

  it('syncs the directories of both volumes after each rename', async () => {
    const synced: string[] = [];
    const sync = { path: '/spies/sync', mode: 0o755, content: '#!/bin/sh\necho "$1:" $(ls "$1")' };
    const spying = {
      files: [sync],
      onLine: (line: string) => synced.push(line),
    };
    const host = startReal((jobs) => ({
      ...jobs,
      run: (caller, job) =>
        jobs.run(caller, { ...job, ...spying, environment: { ...job.environment, PATH: '/spies:/usr/bin' } }),
    }));
    const pair = { from: host.pathOf('db'), to: host.pathOf('kept') };
    host.make(pair.from, 'rows');
    await host.directories.setAside(ctx, pair);
    expect(synced.splice(0)).toEqual(['/volumes/db:', '/volumes/kept: _data', '/volumes: db kept']);
    await host.directories.putBack(ctx, pair);
    expect(synced.splice(0)).toEqual(['/volumes/db: _data', '/volumes/kept:', '/volumes: db kept']);
  });

  it('creates a private directory without a container, but not its parent, and not through a link', async () => {
    let starts = 0;
    const host = startReal(undefined, () => (starts += 1));
    const parent = dirname(host.pathOf('db'));
    const [created, link, missing] = [join(parent, 'copy'), join(parent, 'link'), join(parent, 'missing')];
    await host.directories.create(ctx, created);
    expect([starts, fs.statSync(created).mode & 0o777]).toEqual([0, 0o700]);
    fs.symlinkSync(created, link);
    for (const one of [link, join(link, 'inner')])
      await expect(host.directories.create(ctx, one)).rejects.toMatchObject({ code: 'conflict' });
    await expect(host.directories.create(ctx, join(missing, 'copy'))).rejects.toMatchObject({
      code: 'not_found',
    });
    expect([fs.readdirSync(created), fs.existsSync(missing)]).toEqual([[], false]);
  });

  it('syncs the list of volumes without a container', async () => {
    let starts = 0;
    const host = startReal(undefined, () => (starts += 1));
    const removed = host.pathOf('db');
    const volumes = dirname(dirname(removed));
    fs.rmSync(dirname(removed), { recursive: true });
    await using handle = await fs.promises.open(volumes);
    const synced: string[] = [];
    const spy = vi.spyOn(Object.getPrototypeOf(handle) as FileHandle, 'sync');
    onTestFinished(() => {
      spy.mockRestore();
    });
    spy.mockImplementation(async function (this: FileHandle) {
      synced.push(await fs.promises.readlink(`/proc/self/fd/${String(this.fd)}`));
    });
    await host.directories.syncVolumes(ctx, removed);
    expect({ starts, synced }).toEqual({ starts: 0, synced: [volumes] });
    fs.rmdirSync(volumes);
    await expect(host.directories.syncVolumes(ctx, removed)).rejects.toMatchObject({ code: 'not_found' });
  });
});
