/** `unprotect` of a project that gets its volumes from an override file. */
import { beforeEach, expect, it } from 'vitest';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import type { Definition } from '../../../../../src/services/projects/model/definition.js';
import { inDirectory, stateFormat } from '../../../../../src/services/projects/model/state.js';
import { rejectIfOverridden } from '../../../../../src/services/projects/protection/override-file.js';
import { FakeDisk } from '../../../../fakes/user-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const FILE = '/srv/my shop/compose.override.yaml';
const conversions = [
  { volume: 'shop_data', from: 'directory', source: '/srv/my shop/data', mounts: [] },
  { volume: 'shop_cache', from: 'local volume', source: 'shop_cache', mounts: [] },
];
const former = {
  since: '',
  options: {},
  kept: [],
  excluded: [],
  directory: '/srv/my shop',
  conversions,
  override: FILE,
};
const text = JSON.stringify({
  id: 'a'.repeat(32),
  lineage: 'a'.repeat(32),
  databases: {},
  protection: former,
});
const protection = stateFormat.decode(text, 'state').protection!;

let disk: FakeDisk;
let directories: string[];
let definition: Definition;

beforeEach(async () => {
  disk = new FakeDisk(
    new Map([[FILE, '# Written by "docker openebs project protect", which replaces any change.\n']]),
  );
  directories = [];
  disk.kindOf = (_ctx, path) => Promise.resolve(directories.includes(path) ? 'directory' : 'missing');
  const files = [(await disk.readFile(ctx, FILE, 1000))!];
  definition = stub<Definition>({
    project: 'shop',
    deployment: stub({ files, source: stub({ directory: '/srv/my shop' }) }),
  });
});

const check = (known: typeof protection.overrideFile) =>
  rejectIfOverridden(ctx, stub<ProjectDeps>({ userDisk: stub(disk) }), definition, known);

it('refuses with the steps that are left, until the directory is back and the file is gone', async () => {
  const copy = "-v shop_data:/from:ro -v '/srv/my shop/data.from-openebs':/to";
  await expect(check(protection.overrideFile)).rejects.toThrow(copy);
  await expect(check(protection.overrideFile)).rejects.toThrow(`rm '${FILE}'`);
  disk.files.delete(FILE);
  await expect(check(protection.overrideFile)).rejects.toThrow(copy);
  directories.push('/srv/my shop/data');
  await check(protection.overrideFile);
  // `unprotect` itself then returns the rest.
  expect(protection.converted).toEqual(['shop_cache']);
});

it('copies a volume also over a directory that somebody has put at its path, and stops at a failure', async () => {
  directories.push('/srv/my shop/data');
  const error = (await check(protection.overrideFile).catch((reason: unknown) => reason)) as Error;
  const commands = error.message.split('\n').filter((line) => line.startsWith('  '));
  expect(commands.join('\n')).toMatch(/-v shop_data:\/from[^]*--backup=numbered[^]*rm '.*override.yaml'/);
  expect(commands.filter((line) => !line.endsWith(' &&'))).toEqual([
    '  docker openebs project unprotect shop',
  ]);
});

it('refuses by the file alone if the state has lost its conversions', async () => {
  await expect(check(undefined)).rejects.toThrow('/proc/moved-to-openebs-volume/VOLUME');
});

it('never asks to remove a file that the user has rewritten', async () => {
  disk.files.set(FILE, 'services: {}\n');
  directories.push('/srv/my shop/data');
  await check(protection.overrideFile);
});

it('follows the project to another directory', () => {
  expect(inDirectory(protection, '/opt/shop').overrideFile).toEqual({
    path: '/opt/shop/compose.override.yaml',
    directories: [{ path: '/opt/shop/data', volume: 'shop_data' }],
  });
});
