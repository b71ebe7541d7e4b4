import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { RestoredProject } from '../../../../src/admin/messages.js';
import {
  type FileChoices,
  planProjectFiles,
  writeProjectFiles,
} from '../../../../src/cli/restore/compose-files.js';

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

async function restore(project: RestoredProject, choices: Partial<FileChoices> = {}): Promise<string[]> {
  const plan = await planProjectFiles(project, { filesIn: undefined, files: undefined, ...choices });
  return [...(await writeProjectFiles(plan)), ...plan.notes, plan.start];
}

function write(name: string, text: string): void {
  fs.mkdirSync(join(at(name), '..'), { recursive: true });
  fs.writeFileSync(at(name), text);
}

it('writes the files where they were, without setuid, and has nothing to do when it is repeated', async () => {
  const project = shop(['compose.yaml', '.env', 'conf/app.env'], at('shop'), 0o4640);
  const start = `cd ${at('shop')} && docker compose up -d`;
  expect(await restore(project)).toEqual([...project.files.map(({ path }) => `wrote ${path}`), start]);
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
  expect([read('shop/compose.yaml'), read('shop/.env')]).toEqual(['newer', 'saved']);
  await restore(project, { files: 'replace' });
  const kept = everything().filter((name) => name.includes('.before-restore-'));
  expect([read('shop/compose.yaml'), ...kept.map(read)]).toEqual(['saved', 'newer']);
});

it('does not replace a file that appears after the plan', async () => {
  const plan = await planProjectFiles(shop(['compose.yaml']), { filesIn: undefined, files: undefined });
  write('shop/compose.yaml', 'newer');
  await expect(writeProjectFiles(plan)).rejects.toThrow('somebody has created it meanwhile');
  expect(read('shop/compose.yaml')).toBe('newer');
});

it('writes through no link', async () => {
  write('victim/file', 'mine');
  write('shop/compose.yaml', 'saved');
  fs.symlinkSync('../victim/file', at('shop/.env'));
  fs.symlinkSync('../victim', at('shop/conf'));
  await restore(shop(['compose.yaml', '.env']), { files: 'replace' });
  for (const name of ['conf/file', 'conf/new', 'conf/deeper/new'])
    await expect(restore(shop(['compose.yaml', name]), { files: 'replace' })).rejects.toThrow('cannot write');
  expect([fs.readdirSync(at('victim')), read('victim/file')]).toEqual([['file'], 'mine']);
});

it('keeps files from outside of the directory, and from hidden directories, in a folder of their own', async () => {
  const lines = await restore(shop(['compose.yaml', '../up.env', at('else.env'), '.ssh/authorized_keys']));
  expect(fs.readdirSync(root)).toEqual(['shop']);
  expect(fs.readdirSync(at('shop'))).toEqual(['compose.yaml', 'restored-from-elsewhere']);
  expect(read(`shop/restored-from-elsewhere${at('up.env')}`)).toBe('saved');
  expect(lines.filter((line) => line.includes('copy the file there'))).toHaveLength(3);
});

it('lets no backup choose a directory of the system, a hidden one, or one with other files', async () => {
  write('home/notes', '');
  fs.symlinkSync('/etc', at('link'));
  const plan = (directory: string, name = 'compose.yaml') =>
    planProjectFiles(shop([name], directory), { filesIn: undefined, files: 'replace' });
  const ofPrograms = ['/root/bin', '/opt/containerd/bin', '/snap'];
  for (const directory of [
    '/etc/new.d',
    '/srv/../usr/lib/new',
    'etc/new',
    at('link/new'),
    at('.ssh'),
    ...ofPrograms,
  ])
    await expect(plan(directory)).rejects.toThrow('a backup may not write');
  for (const directory of ['/', at('home')]) await expect(plan(directory)).rejects.toThrow('has other files');
  await expect(plan(at('home'), 'notes')).rejects.toThrow('has other files');
});

it('adds no file to another project whose Compose file the backup only names', async () => {
  write('shop/compose.yaml', 'of another project');
  const { source } = shop(['compose.yaml']);
  await expect(restore({ ...shop(['compose.override.yaml']), source })).rejects.toThrow('has other files');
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
