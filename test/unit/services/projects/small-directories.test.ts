/** Snapshots and rollbacks of the small directories of a project, on a real file system. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { HostDisk } from '../../../../src/dataplane/user-files/disk.js';
import type { OperationRecord } from '../../../../src/cluster/state/records.js';
import { AppError } from '../../../../src/errors.js';
import { copySmallDirectories } from '../../../../src/services/projects/places/small-directories.js';
import type { Place } from '../../../../src/services/projects/model/place.js';
import type { ProjectSnapshotView } from '../../../../src/services/projects/project-requests.js';
import { deploymentOf, ProjectHost } from '../../../fakes/services/projects/project-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const CONFIG = '/srv/shop/config';
const SETTINGS = '/srv/shop/settings.ini';
const binds = ['data:/data', `${CONFIG}:/config`, `${SETTINGS}:/settings.ini`];
const file = { db: { image: 'db:1', binds } };
const onDisk = deploymentOf(file);
const TOO_LARGE = 'x'.repeat(2 ** 20);

let root: string;
let disk: HostDisk;
let shop: ProjectHost;

const at = (path: string) => join(root, path);
const contentOf = (path: string) => fs.readFileSync(at(path), 'utf8');

function write(path: string, text: string): void {
  fs.mkdirSync(dirname(at(path)), { recursive: true });
  fs.writeFileSync(at(path), text);
}

/** Describes all entries below /srv and /etc, without following links. */
function listing(): string[] {
  const format = ['-printf', '%p %y %m %U:%G %l\n', '-type', 'f', '-exec', 'cksum', '{}', '+'];
  return execFileSync('find', ['srv', 'etc', ...format], { cwd: root, encoding: 'utf8' })
    .split('\n')
    .toSorted();
}

async function snapshot(name: string): Promise<ProjectSnapshotView> {
  const begun = await shop.service.snapshot(ctx, { project: 'shop', name, onDisk });
  expect(await shop.settled()).toMatchObject({ state: 'succeeded' });
  return begun.snapshot;
}

async function rollBack(
  name: string,
  keepData = false,
): Promise<Partial<OperationRecord> & { keptAs: string }> {
  const { keptAs, operation } = await shop.service.rollbacks.begin(ctx, {
    project: 'shop',
    snapshot: name,
    keepData,
    onDisk,
  });
  await shop.settled();
  return { ...(await shop.service.deps.operations.get(ctx, operation)), keptAs };
}

beforeEach(async () => {
  root = fs.mkdtempSync(join(MEMORY_DIRECTORY, 'small-'));
  write(`${CONFIG}/app.conf`, 'old');
  write(`${CONFIG}/sub/key`, 'own');
  write(SETTINGS, 'old');
  write('/etc/key', 'secret');
  disk = new HostDisk({
    files: { kindOf: () => Promise.resolve('unknown') },
    findRoot: () => Promise.resolve(root),
    findWritable: () => Promise.resolve([CONFIG]),
  });
  shop = new ProjectHost();
  shop.disk.readTree = (_ctx, path, maxBytes) => disk.readTree(ctx, path, maxBytes);
  const placeInMemory = shop.disk.place.bind(shop.disk);
  shop.disk.place = (_ctx, tree, ifPresent) =>
    tree.realPath === onDisk.source.files[0]
      ? placeInMemory(ctx, tree, ifPresent)
      : disk.place(ctx, tree, ifPresent);
  await shop.start();
  shop.pull('db:1', '');
  await shop.createVolume('data', 'old rows');
  await shop.up(file);
});

afterEach(async () => {
  vi.restoreAllMocks();
  await shop.host.close();
  fs.rmSync(root, { recursive: true });
});

it('restores files, links, empty directories and modes, and keeps what the containers wrote until their stop', async () => {
  fs.mkdirSync(at(`${CONFIG}/empty`), 0o700);
  fs.symlinkSync('app.conf', at(`${CONFIG}/current`));
  write(`${CONFIG}/same`, 'same');
  const [before, { ino }] = [listing(), fs.statSync(at(`${CONFIG}/same`))];
  expect(await snapshot('good')).toMatchObject({ directories: [CONFIG, SETTINGS], leftBehind: [] });

  write(SETTINGS, 'new');
  fs.chmodSync(at(`${CONFIG}/app.conf`), 0o600);
  for (const name of ['empty', 'current']) fs.rmSync(at(`${CONFIG}/${name}`), { recursive: true });
  write(`${CONFIG}/current/file`, 'in place of the link');
  let newer: string[] = [];
  shop.whileCopying = () => {
    write(`${CONFIG}/added/late`, 'late');
    newer = listing();
  };
  const { keptAs, remarks } = await rollBack('good');
  expect(remarks).toEqual([
    `rolled back ${CONFIG}, and deleted 3 newer files in it`,
    `rolled back ${SETTINGS}`,
  ]);
  expect(listing()).toEqual(before);
  expect(fs.statSync(at(`${CONFIG}/same`)).ino).toBe(ino);

  shop.whileCopying = () => undefined;
  await rollBack(keptAs);
  expect(listing()).toEqual(newer);
});

it('writes through no link, opens no pipe, and restores no setuid', async () => {
  execFileSync('mkfifo', [at(`${CONFIG}/pipe`)]);
  const before = listing();
  write(`${CONFIG}/program`, 'old');
  fs.chmodSync(at(`${CONFIG}/program`), 0o4755);
  await snapshot('good');
  for (const name of ['sub', 'app.conf', 'program']) fs.rmSync(at(`${CONFIG}/${name}`), { recursive: true });
  fs.symlinkSync(at('/etc'), at(`${CONFIG}/sub`));
  fs.linkSync(at('/etc/key'), at(`${CONFIG}/app.conf`));
  await rollBack('good');
  expect(fs.statSync(at(`${CONFIG}/program`)).mode & 0o7777).toBe(0o755);
  expect(listing().filter((line) => !line.includes('program'))).toEqual(before);
});

furtherTest('brings back a directory that was deleted', async () => {
  const before = listing();
  await snapshot('good');
  fs.rmSync(at(CONFIG), { recursive: true });
  await rollBack('good');
  expect(listing()).toEqual(before);
});

it('leaves them as they are if the rollback keeps the data', async () => {
  await snapshot('good');
  write(SETTINGS, 'new');
  write(`${CONFIG}/added`, 'new');
  const newer = listing();
  expect(await rollBack('good', true)).toMatchObject({ state: 'succeeded', remarks: [] });
  expect(listing()).toEqual(newer);
});

it.each(sampleOf(['consume', 'Inbox']))(
  'deletes no file that another program has put into ./%s',
  async (name) => {
    const inbox = `/srv/shop/${name}`;
    write(`${inbox}/first.pdf`, 'scan');
    await shop.up({ db: { ...file.db, binds: [...binds, `${inbox}:/in`] } });
    expect((await snapshot('good')).leftBehind).toEqual([inbox]);
    for (const directory of [inbox, CONFIG]) write(`${directory}/second.pdf`, 'scan');
    await rollBack('good');
    expect([inbox, CONFIG].map((one) => fs.existsSync(at(`${one}/second.pdf`)))).toEqual([true, false]);
  },
);

const refusals: Record<string, () => unknown> = {
  'it has more than 1 MiB': () => {
    write(`${CONFIG}/log`, TOO_LARGE);
  },
  [`${CONFIG}/sub/PG_VERSION belongs to a database`]: () => {
    write(`${CONFIG}/sub/PG_VERSION`, '17');
  },
  [`${CONFIG}/state belongs to a database`]: () => {
    write(`${CONFIG}/state`, 'SQLite format 3\0');
  },
  'it has a git repository': () => {
    write(`${CONFIG}/.git/HEAD`, '');
  },
  'container proxy uses it too': () =>
    shop.engine.create(ctx, 'containers', 'proxy', {
      Image: 'db:1',
      HostConfig: { Binds: [`${CONFIG}/sub:/keys:ro`] },
    }),
};

it.each(Object.entries(refusals))('neither keeps nor replaces it if %s', async (reason, prepare) => {
  const withoutUndo = () => shop.tracking.reports.all().flatMap((report) => report.placesWithoutUndo);
  await shop.tracking.tracker.inspect(ctx, 'shop');
  await snapshot('good');
  expect(withoutUndo()).toEqual([]);
  write(SETTINGS, 'new');
  write(`${CONFIG}/app.conf`, 'new');
  await prepare();

  const { leftBehind, notes } = await snapshot('later');
  expect(leftBehind).toEqual([CONFIG]);
  expect(notes.join()).toContain(`not kept: bind mount ${CONFIG} of service db, because ${reason}`);
  expect(withoutUndo()).toEqual([CONFIG]);

  expect(await shop.service.rollbacks.plan(ctx, { project: 'shop', snapshot: 'good', onDisk })).toMatchObject(
    {
      directories: [SETTINGS],
      unchanged: [CONFIG],
      refusals: [expect.stringContaining(reason)],
    },
  );
  expect((await rollBack('good')).remarks?.[0]).toContain(`not rolled back: ${CONFIG}`);
  expect([contentOf(`${CONFIG}/app.conf`), contentOf(SETTINGS)]).toEqual(['new', 'old']);
});

it('has no directory with a link that Docker would follow', async () => {
  await shop.up({ db: { ...file.db, binds: [...binds, `${CONFIG}/live/key:/key:ro`] } });
  fs.symlinkSync('/etc', at(`${CONFIG}/live`));
  expect((await snapshot('bad')).notes.join()).toContain(`the project uses the symbolic link ${CONFIG}/live`);
});

it.each([CONFIG, `${CONFIG}/sub`, '/srv/shop'])('copies nothing of a volume at %s', async (key) => {
  const places = [stub<Place>({ kind: 'volume', source: 'shop_config', key })];
  const facts = { project: 'shop', deployment: onDisk, places };
  const earlier = [{ path: CONFIG, realPath: CONFIG, archive: '' }];
  expect(await copySmallDirectories(ctx, shop.service.deps, facts, earlier)).toEqual({
    copies: [],
    refusals: new Map([[CONFIG, `${key} is an openebs volume`]]),
  });
});

it('changes nothing if the directory outgrows the limit before the containers stop', async () => {
  await snapshot('good');
  shop.contents.set('data', 'new rows');
  shop.whileCopying = () => {
    write(`${CONFIG}/log`, TOO_LARGE);
  };
  expect((await rollBack('good')).error).toContain('it has more than 1 MiB: repeat the command');
  expect([shop.contents.get('data'), contentOf(`${CONFIG}/log`)]).toEqual(['new rows', TOO_LARGE]);
});

it('overwrites no file that somebody has edited after the stop', async () => {
  await snapshot('good');
  write(SETTINGS, 'new');
  vi.spyOn(shop.disk, 'place').mockImplementationOnce((_ctx, tree, ifPresent) => {
    write(SETTINGS, 'edited');
    return disk.place(ctx, tree, ifPresent);
  });
  expect((await rollBack('good')).remarks).toEqual([expect.stringContaining(`not rolled back: ${SETTINGS}`)]);
  expect(contentOf(SETTINGS)).toBe('edited');
});

it('finishes a directory that an attempt has left half restored', async () => {
  const before = listing();
  await snapshot('good');
  write(`${CONFIG}/app.conf`, 'new');
  write(`${CONFIG}/sub/key`, 'new');
  vi.spyOn(shop.disk, 'place').mockImplementationOnce(() => {
    write(`${CONFIG}/app.conf`, 'old');
    write(`${CONFIG}/sub/key.0123abcd.tmp`, 'ow');
    return Promise.reject(new AppError('unavailable', 'the disk does not answer'));
  });
  expect(await rollBack('good')).toMatchObject({ state: 'succeeded' });
  expect(listing()).toEqual(before);
});
