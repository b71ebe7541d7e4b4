import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import {
  agreedFilesOf,
  destinationOf,
  type FileChoices,
  planProjectFiles,
  type FilesPlan,
} from '../../../../../src/services/backups/cli/restore/compose-files.js';
import type { RestoredProject } from '../../../../../src/services/backups/restore/restore-requests.js';
import { writeProjectFiles } from '../../../../../src/services/backups/restore/project/files.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';

let root: string;
const at = (name: string) => join(root, name);
const read = (name: string) => fs.readFileSync(at(name), 'utf8');
const everything = () => fs.readdirSync(root, { recursive: true, encoding: 'utf8' }).toSorted();

beforeEach(() => {
  root = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'restore-')));
});
afterEach(() => {
  fs.rmSync(root, { recursive: true });
});

/** The first file is the Compose file. The content of each is `saved`. */
function shop(names: readonly string[], directory = at('shop'), mode = 0o640): RestoredProject {
  const { uid, gid } = userInfo();
  const paths = names.map((name) => (name.startsWith('/') ? name : `${directory}/${name}`));
  const copy = { mode, uid, gid, base64: btoa('saved'), directory: { mode: 0o750, uid, gid } };
  const files = paths.map((path) => ({ path, realPath: at('ignored'), copy }));
  return { name: 'shop', source: { directory, files: paths.slice(0, 1), envFiles: [] }, files };
}

function carryOut(plan: FilesPlan, project: RestoredProject): Promise<string[]> {
  const files = agreedFilesOf(plan, [], { filesIn: undefined, files: undefined });
  return writeProjectFiles(ctx, realDisk(), project, files);
}

async function restore(project: RestoredProject, choices: Partial<FileChoices> = {}): Promise<string[]> {
  const plan = await planProjectFiles(project, { filesIn: undefined, files: undefined, ...choices });
  const lines = await carryOut(plan, project);
  return [...lines, ...plan.notes, plan.start];
}

function write(name: string, text: string): void {
  fs.mkdirSync(join(at(name), '..'), { recursive: true });
  fs.writeFileSync(at(name), text);
}

it('writes the files where they were, without setuid, and has nothing to do when it is repeated', async () => {
  const project = shop(['compose.yaml', '.env', 'conf/app.env'], at('shop'), 0o4640);
  const start = `cd ${at('shop')} && docker compose up -d`;
  expect(await restore(project)).toEqual([
    `wrote ${project.files.map(({ path }) => path).join(', ')}`,
    start,
  ]);
  expect(read('shop/conf/app.env')).toBe('saved');
  expect(['shop', 'shop/.env'].map((name) => fs.statSync(at(name)).mode & 0o7777)).toEqual([0o750, 0o640]);
  expect(await restore(project)).toEqual([start]);
});

it('changes nothing if a file differs, unless the user says what to do', async () => {
  const project = shop(['compose.yaml', '.env']);
  write('shop/compose.yaml', 'newer');
  await expect(restore(project)).rejects.toThrow(`has another version of ${at('shop/compose.yaml')}`);
  expect(everything()).toEqual(['shop', 'shop/compose.yaml']);
  await restore(project, { files: 'keep' });
  expect(read('shop/compose.yaml')).toBe('newer');
  expect(read('shop/.env')).toBe('saved');
  await restore(project, { files: 'replace' });
  const kept = everything().filter((name) => name.includes('.before-restore-'));
  expect([read('shop/compose.yaml'), ...kept.map(read)]).toEqual(['saved', 'newer']);
});

it('does not replace a file that appears after the plan', async () => {
  const plan = await planProjectFiles(shop(['compose.yaml']), { filesIn: undefined, files: undefined });
  write('shop/compose.yaml', 'newer');
  await expect(carryOut(plan, shop(['compose.yaml']))).rejects.toThrow('somebody has created it meanwhile');
  expect(read('shop/compose.yaml')).toBe('newer');
});

it('leaves a file at its path if its successor cannot be written', async () => {
  write('shop/compose.yaml', 'newer');
  write('shop/compose.yaml.openebs-restore/file', '');
  await expect(restore(shop(['compose.yaml']), { files: 'replace' })).rejects.toMatchObject({
    code: 'conflict',
  });
  expect(read('shop/compose.yaml')).toBe('newer');
});

it('writes through no link', async () => {
  write('victim/file', 'mine');
  write('shop/compose.yaml', 'saved');
  fs.symlinkSync('../victim/file', at('shop/.env'));
  fs.symlinkSync('../victim', at('shop/conf'));
  await restore(shop(['compose.yaml', '.env']), { files: 'replace' });
  for (const name of ['conf/file', 'conf/new', 'conf/deeper/new'])
    await expect(restore(shop(['compose.yaml', name]), { files: 'replace' })).rejects.toThrow(
      'through no symbolic link',
    );
  expect(fs.readdirSync(at('victim'))).toEqual(['file']);
  expect(read('victim/file')).toBe('mine');
});

it('puts files from outside of the directory back, but not where other programs trust them', async () => {
  const trusted = ['.ssh/authorized_keys', at('home/ann/.bashrc'), '/etc/cron.d/openebs-forged'];
  const project = shop(['compose.yaml', '../up.env', ...trusted]);
  const { gaps } = await planProjectFiles(project, { filesIn: undefined, files: undefined });
  await restore(project);
  expect(fs.readdirSync(root)).toEqual(['shop', 'up.env']);
  expect(fs.readdirSync(at('shop'))).toEqual(['compose.yaml', 'restored-from-elsewhere']);
  expect(read('shop/restored-from-elsewhere/etc/cron.d/openebs-forged')).toBe('saved');
  expect(gaps).toEqual(trusted.map(() => expect.stringContaining('copy the file there') as string));
});

it('writes nothing outside of the place that the user has named', async () => {
  await restore(shop(['compose.yaml', '../up.env']), { filesIn: at('new') });
  expect(fs.readdirSync(root)).toEqual(['new']);
  expect(read(`new/shop/restored-from-elsewhere${at('up.env')}`)).toBe('saved');
});

it.each([
  ['shop/data', false],
  ['shop/.data/db', false],
  ['media', false],
  ['shop/.git/hooks', true],
  ['.config/app', false],
  ['home/ann/.config/autostart', true],
  ['/etc/cron.d', true],
  ['/var/spool/cron', true],
  ['/root', true],
  ['/home/ada/.ssh', true],
  ['/', true],
  ['shop/link/cron.d', true],
])('decides whether the directory %s may go to its place', async (name, isElsewhere) => {
  fs.mkdirSync(at('shop'));
  fs.symlinkSync('/etc', at('shop/link'));
  const former = name.startsWith('/') ? name : at(name);
  const found = await destinationOf(shop(['compose.yaml']), former, { filesIn: undefined, files: undefined });
  expect(found).toEqual({
    isElsewhere,
    named: former,
    target: isElsewhere ? join(at('shop/restored-from-elsewhere'), former).replace(/\/$/, '') : former,
  });
});

it('writes through no link that appears after the plan', async () => {
  const plan = await planProjectFiles(shop(['compose.yaml']), { filesIn: undefined, files: undefined });
  write('victim/file', 'mine');
  fs.symlinkSync('victim', at('shop'));
  await expect(carryOut(plan, shop(['compose.yaml']))).rejects.toThrow('cannot write');
  expect(fs.readdirSync(at('victim'))).toEqual(['file']);
});

it('lets no backup choose a file of the system, or one that others trust', async () => {
  fs.symlinkSync('/etc', at('link'));
  const plan = (project: RestoredProject, filesIn?: string) =>
    planProjectFiles(project, { filesIn, files: 'replace' });
  for (const directory of [
    '/etc/new.d',
    '/srv/../usr/lib/new',
    'etc/cron.daily',
    at('link/sudoers.d'),
    at('.ssh'),
  ])
    await expect(plan(shop(['compose.yaml'], directory))).rejects.toThrow('a backup may not write');
  for (const [directory, file] of [
    ['/', '/etc/cron.d/forged'],
    ['/var', '/var/spool/cron/forged'],
  ] as const)
    await expect(plan(shop(['a.yaml', file], directory))).rejects.toThrow(
      `include ${file}, but a backup may not write`,
    );
  await expect(plan({ ...shop(['cron/forged']), name: 'spool' }, '/var')).rejects.toThrow(
    'a backup may not write',
  );
  await expect(plan({ ...shop(['app/forged']), name: 'lib' }, '/var')).rejects.toThrow(
    'a backup may not write',
  );
  await expect(plan({ ...shop(['forged']), name: 'link' }, root)).rejects.toThrow('through no symbolic link');
  expect((await plan(shop(['compose.yaml']), '/etc/compose')).directory).toBe('/etc/compose/shop');
});

it('names the directory to which a link leads, and keeps the files of a login out of it', async () => {
  write('home/ann/notes', '');
  fs.symlinkSync('home/ann', at('shop'));
  const plan = await planProjectFiles(shop(['.bash_aliases']), { filesIn: undefined, files: undefined });
  expect(plan.directory).toBe(at('home/ann'));
  expect(plan.files.map(({ target }) => target)).toEqual([
    at(`home/ann/restored-from-elsewhere${at('shop/.bash_aliases')}`),
  ]);
});

it('does not replace a directory that has files', async () => {
  write('shop/uploads/picture', 'mine');
  await expect(restore(shop(['uploads']), { files: 'replace' })).rejects.toThrow(
    'a directory with other files',
  );
});

it('leaves no directory behind for a file that it cannot write', async () => {
  const project = shop([`deep/${'x'.repeat(300)}`], at('new/a.yaml'));
  await expect(restore(project)).rejects.toThrow('cannot write');
  expect(everything()).toEqual([]);
});

it.each(['a\nto start project shop: evil', 'a\u202eb', 'a\0b'])('rejects the path %j', async (name) => {
  await expect(restore(shop([name]))).rejects.toThrow('invisible character');
  await expect(restore(shop(['compose.yaml'], at(name)))).rejects.toThrow('invisible character');
});

it('gives a home directory nothing that a login runs', async () => {
  write('home/ann/compose.yaml', 'saved');
  await restore(shop(['compose.yaml', '.env', '.bash_aliases', 'bin/ls'], at('home/ann')));
  expect(fs.readdirSync(at('home/ann'))).toEqual(['.env', 'compose.yaml', 'restored-from-elsewhere']);
});

it('writes to the place that the user names, and prints a command that is safe to paste', async () => {
  const lines = await restore(shop(["$(id)'.yml"], '/etc/compose/other'), { filesIn: at('srv') });
  expect(read("srv/shop/$(id)'.yml")).toBe('saved');
  expect(lines.at(-1)).toBe(`cd ${at('srv/shop')} && docker compose --file '$(id)'\\''.yml' up -d`);
});

it('names the project if its directory has another name', async () => {
  expect((await restore(shop(['compose.yaml'], at('app')))).at(-1)).toContain('--project-name shop up');
});
