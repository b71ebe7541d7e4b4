/** How a restored directory gets to its path, in real directories. */
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import type { CommandContext } from '../../../../../src/cli/command.js';
import type { Backup, SavedPlace } from '../../../../../src/services/backups/format.js';
import type { ProjectBackup } from '../../../../../src/services/backups/restore/restore-requests.js';
import { withOwnWritablePaths } from '../../../../../src/services/backups/cli/restore/compose-files.js';
import { planDirectories } from '../../../../../src/services/backups/cli/restore/project-directories.js';
import { stub } from '../../../../support/stub.js';
import type { RunningOperation } from '../../../../../src/operations/operation.js';
import type { BackupDeps } from '../../../../../src/services/backups/deps.js';
import { restoreDirectory } from '../../../../../src/services/backups/restore/project/directories.js';
import type {
  AgreedDirectory,
  ProjectRestore,
} from '../../../../../src/services/backups/restore/project/request.js';
import { findMountpoints } from '../../../../../src/services/backups/restore/project/mountpoints.js';
import { asEngine, MemoryEngine } from '../../../../fakes/memory-engine.js';
import { fakeRepositories } from '../../../../fakes/services/backups/restic.js';
import { noPathMounts } from '../../../../fakes/path-mounter.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';

let top: string;
let shop: string;
let mountpoints: string[];
let writablePaths: string[];
/** Returns the exit code of the job that syncs a directory. */
let sync: (directory: string) => number;

const CONFLICT = { code: 'conflict' };

beforeEach(() => {
  top = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'restored-')));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
  shop = join(top, 'shop');
  writablePaths = [];
  mountpoints = [];
  sync = () => 0;
  write('shop/data/file', 'present');
});

function write(file: string, text: string): void {
  fs.mkdirSync(join(top, file, '..'), { recursive: true });
  fs.writeFileSync(join(top, file), text);
}

const read = (file: string) => fs.readFileSync(join(top, file), 'utf8');

/** As for the plugin, the root directory of the host is not `/`: it is `top`. */
function restoreWith(fields: Partial<AgreedDirectory>, fill: (directory: string) => void) {
  const deps = stub<BackupDeps>({
    userDisk: realDisk(top),
    pathMounts: noPathMounts(),
    engine: asEngine(new MemoryEngine()),
    repositories: fakeRepositories(),
    restic: stub<BackupDeps['restic']>({
      restore(_ctx, _repository, { dataDirectory }) {
        fill(join(top, dataDirectory));
        return Promise.resolve({ fileCount: 1, sizeBytes: 1 });
      },
    }),
    jobs: stub({
      run(_ctx, { command, mounts: [mount] = [] }) {
        expect(command).toEqual(['sync', '--file-system', mount!.target]);
        return Promise.resolve({ code: sync(mount!.source), errors: [] });
      },
    }),
  });
  const parameters = stub<ProjectRestore>({
    request: stub({}),
    paths: [],
    writablePaths,
    mountpoints,
    agreedAt: new Date().toISOString(),
  });
  const operation = stub<RunningOperation<ProjectRestore>>({ id: 'own', parameters });
  const backup = stub<Backup>({ id: 'a'.repeat(64), name: 'shop_data' });
  const directory = { backup, project: backup, kind: 'directory', target: '/shop/data', spared: [] } as const;
  return restoreDirectory(ctx, deps, operation, { ...directory, ...fields });
}

function restore(spared: string[], meanwhile: (directory: string) => void = () => undefined) {
  return restoreWith({ spared }, (directory) => {
    meanwhile(directory);
    fs.writeFileSync(join(directory, 'file'), 'saved');
  });
}

it('keeps the former files, and leaves the places in it that the backup does not have', async () => {
  write('shop/data/cache/file', 'cached');
  const { notes = [] } = await restore(['cache', 'missing']);
  const [, kept = ''] = /kept in (.*)/.exec(notes.join()) ?? [];
  expect([read('shop/data/file'), read('shop/data/cache/file')]).toEqual(['saved', 'cached']);
  expect(fs.readFileSync(join(top, kept, 'file'), 'utf8')).toBe('present');
});

it('moves a spared place over an empty directory, and reports one whose path has files', async () => {
  for (const name of ['cache', 'logs']) write(`shop/data/${name}/file`, 'spared');
  const { problems } = await restore(['cache', 'logs'], (directory) => {
    for (const name of ['cache', 'logs']) fs.mkdirSync(join(directory, name));
    fs.writeFileSync(join(directory, 'logs/file'), 'new');
  });
  expect([read('shop/data/cache/file'), read('shop/data/logs/file')]).toEqual(['spared', 'new']);
  expect(problems?.join()).toContain('and so is logs,');
});

it('writes nothing where its own disk is no longer mounted', async () => {
  expect(await findMountpoints(['/proc/missing/data', '/missing'])).toEqual(['/proc']);
  mountpoints = ['/disk'];
  await expect(restoreWith({ target: '/disk/shop/data' }, () => undefined)).rejects.toMatchObject({
    code: 'unavailable',
  });
  expect(fs.readdirSync(top)).toEqual(['shop']);
  await restore([]);
  expect(read('shop/data/file')).toBe('saved');
});

it('syncs the complete download before it changes the directory, and changes nothing if that fails', async () => {
  const seen: string[] = [];
  sync = (directory) => {
    seen.push(read(`${directory}/file`), read('shop/data/file'));
    return 1;
  };
  for (let attempt = 0; attempt < 2; attempt += 1) await expect(restore([])).rejects.toMatchObject(CONFLICT);
  expect(seen).toEqual(['saved', 'present', 'saved', 'present']);
  expect(read('shop/data/file')).toBe('present');
});

it('changes nothing if somebody has removed the download', async () => {
  sync = (directory) => {
    fs.rmSync(join(top, directory), { recursive: true });
    return 0;
  };
  await expect(restore([])).rejects.toMatchObject(CONFLICT);
  expect(read('shop/data/file')).toBe('present');
});

it('does not trust the mark of another operation', async () => {
  write('shop/.openebs-restore-data-aaaaaaaa/data/file', 'forged');
  fs.mkdirSync(join(shop, '.openebs-restore-data-aaaaaaaa/complete-other'));
  fs.chmodSync(join(shop, '.openebs-restore-data-aaaaaaaa'), 0o700);
  await restore([]);
  expect(read('shop/data/file')).toBe('saved');
});

it('changes nothing if the download fails', async () => {
  await expect(restore([], () => JSON.parse('{') as undefined)).rejects.toThrow();
  expect(read('shop/data/file')).toBe('present');
});

it.each(['user', 'container'])(
  'cannot be led elsewhere by a %s that may change the directory of the project',
  async (who) => {
    if (who === 'user') fs.chmodSync(shop, 0o777);
    else writablePaths.push('/shop');
    write('victim/data/file', 'victim');
    const restoring = restore([], (directory) => {
      expect(directory.startsWith(`${shop}/`)).toBe(false);
      fs.renameSync(shop, join(top, 'moved'));
      fs.symlinkSync(join(top, 'victim'), shop);
    });
    await expect(restoring).rejects.toMatchObject(CONFLICT);
    expect([read('victim/data/file'), read('moved/data/file')]).toEqual(['victim', 'present']);
  },
);

it('downloads through no link that an outer directory of the backup has brought', async () => {
  write('victim/file', 'victim');
  const staging = join(shop, '.openebs-restore-data-aaaaaaaa');
  fs.mkdirSync(staging, { mode: 0o700 });
  fs.symlinkSync(join(top, 'victim'), join(staging, 'data'));
  await expect(restore([])).rejects.toMatchObject(CONFLICT);
  expect([read('victim/file'), read('shop/data/file')]).toEqual(['victim', 'present']);
});

it('takes nothing from where a link leads that has replaced the staging directory', async () => {
  write('victim/data/file', 'victim');
  await restore([], (directory) => {
    fs.renameSync(dirname(directory), join(shop, 'moved'));
    fs.symlinkSync(join(top, 'victim'), dirname(directory));
  }).catch(() => undefined);
  expect(fs.readdirSync(join(top, 'victim'))).toEqual(['data']);
});

describe('a place that is one file', () => {
  const restoreFile = (fill: (directory: string) => void) =>
    restoreWith({ kind: 'file', target: '/shop/data/file' }, fill);

  it('gets the file of its backup', async () => {
    await restoreFile((directory) => {
      fs.writeFileSync(join(directory, 'former'), 'saved');
    });
    expect(read('shop/data/file')).toBe('saved');
  });

  it('does not come from where a link leads that has replaced its download', async () => {
    write('victim/key', 'victim');
    await restoreFile((directory) => {
      fs.renameSync(directory, join(shop, 'moved'));
      fs.symlinkSync(join(top, 'victim'), directory);
    }).catch(() => undefined);
    expect([read('victim/key'), read('shop/data/file')]).toEqual(['victim', 'present']);
  });

  it('stays as it is if its backup has a link', async () => {
    const restoring = restoreFile((directory) => {
      fs.symlinkSync('/etc', join(directory, 'link'));
    });
    await expect(restoring).rejects.toMatchObject(CONFLICT);
    expect(read('shop/data/file')).toBe('present');
  });
});

/** Plans the restore of a project with these directories. */
async function plan(sources: readonly string[]) {
  const places = sources.map((source) =>
    stub<SavedPlace>({
      kind: 'directory',
      source,
      key: source,
      backup: source,
      isShare: false,
      isLeftOut: false,
    }),
  );
  const source = { directory: shop, files: [], envFiles: [] };
  const more = {
    files: [],
    volumes: [],
    images: [],
    placeholders: [],
    externalNetworks: [],
    gaps: [],
    notes: [],
  };
  const project: ProjectBackup = { ...more, name: 'shop', places, source, writablePaths };
  const context = stub<CommandContext>({
    engine: stub<CommandContext['engine']>({ ask: () => Promise.resolve([]) }),
  });
  const backups = sources.map((name) => stub<Backup>({ name, id: 'a'.repeat(64) }));
  const choices = { all: false, files: undefined, filesIn: undefined };
  return planDirectories(
    context,
    await withOwnWritablePaths(project, choices),
    { directories: backups, repository: 'main' },
    choices,
  );
}

it("restores through root's link, and through none in a directory of the project or of another container", async () => {
  write('victim/below/file', 'victim');
  for (const name of ['disk', 'foreign']) fs.mkdirSync(join(top, name));
  fs.symlinkSync('../disk', join(shop, 'own'));
  for (const name of ['shop/data/last', 'shop/data/middle', 'foreign/link'])
    fs.symlinkSync(join(top, 'victim'), join(top, name));
  writablePaths.push(join(top, 'foreign'));
  const names = ['shop/data/last', 'shop/data/middle/below', 'foreign/link', 'shop/own', 'shop/data'];
  const { directories, gaps } = await plan(names.map((name) => join(top, name)));
  expect(directories.map(({ target }) => target)).toEqual([join(top, 'disk'), join(shop, 'data')]);
  expect(gaps).toHaveLength(3);
});

it('names one move for nested directories that it may not restore to their place', async () => {
  const { directories, gaps } = await plan([shop, '/etc/app.d/backups', '/etc/app.d']);
  expect(directories).toHaveLength(3);
  expect(gaps.map((gap) => gap.split(': ').at(-1))).toEqual([
    `mkdir -p /etc && mv -T ${shop}/restored-from-elsewhere/etc/app.d /etc/app.d`,
  ]);
});
