/** Runs plugin/roles/BackupFiles.pm on real files, with programs of the shell in place of restic. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { parseSparseFiles } from '../../../../src/services/backups/restic/backup-files.js';

const MIB = 2 ** 20;
const hexOf = (text: string) => Buffer.from(text).toString('hex');

let top: string;
const at = (path: string) => join(top, path);

beforeEach(() => {
  top = fs.mkdtempSync(join(tmpdir(), 'backup-files-'));
  for (const directory of ['data/disks', 'target']) fs.mkdirSync(at(directory), { recursive: true });
  const file = fs.openSync(at('data/disks/vm'), 'w');
  for (let offset = 5; offset < 3 * MIB; offset += 2 ** 18) fs.writeSync(file, 'x'.repeat(5000), offset);
  fs.ftruncateSync(file, 4 * MIB + 1);
  fs.closeSync(file);
});

afterEach(() => {
  execFileSync('rm', ['-rf', top]);
});

function call(name: string, ...words: string[]): string {
  const perl = ['-Iplugin/roles', '-MBackupFiles', '-e', `BackupFiles::${name}(@ARGV)`, '--'];
  return execFileSync('perl', [...perl, ...words], { encoding: 'utf8', stdio: 'pipe' });
}

const scan = () => call('scan', at('data'), at('list'), '1', 'echo', 'backup');
const writeSparse = (...dump: string[]) =>
  call('write_sparse', at('target'), at('list'), at('data'), ...dump);

it('counts regular files as restic does, and lists the first link of each sparse one', () => {
  fs.linkSync(at('data/disks/vm'), at('data/link'));
  fs.symlinkSync('disks', at('data/soft'));
  fs.writeFileSync(at('data/zeros'), Buffer.alloc(MIB));
  // The description and the list count too.
  expect(scan()).toBe(
    '{"message_type":"sparse-list"}\n{"message_type":"scan","files":5}\nbackup --tag=sparse-list --tag=files=5\n',
  );
  expect(parseSparseFiles(fs.readFileSync(at('list'), 'utf8'))).toMatchObject([
    { sizeBytes: 4 * MIB + 1, hexPath: hexOf('/disks/vm') },
  ]);
});

it.each([
  [true, []],
  [true, [0]],
  [true, [0, 100, 200]],
  [false, [0, 1, 2, 3, 4]],
  [false, [1, 2, 3, 4, 299]],
])('lists %s as whether the holes are long in 300 MiB with data at %j', (hasLongHoles, offsetsMib) => {
  const file = fs.openSync(at('data/disks/vm'), 'w');
  for (const offset of offsetsMib) fs.writeSync(file, 'x', offset * MIB);
  fs.ftruncateSync(file, 300 * MIB);
  fs.closeSync(file);
  scan();
  expect(parseSparseFiles(fs.readFileSync(at('list'), 'utf8'))).toMatchObject([{ hasLongHoles }]);
});

it('counts each volume of a shared snapshot, and gives each its own list', () => {
  fs.mkdirSync(at('data/plain'));
  fs.writeFileSync(at('data/plain/file'), 'abc');
  for (const name of ['disks', 'plain']) fs.mkdirSync(at(`target/${name}`));
  const printed = call(
    'scan_parts',
    at('data'),
    at('target/list'),
    '2',
    'part=disks//,part=plain/daily/3',
    'echo',
  );
  expect(printed.trimEnd().split('\n').at(-1)).toBe(
    `--tag=files=5 --tag=part=disks///1/${String(4 * MIB + 1)} --tag=part=plain/daily/3/1/3`,
  );
  expect(parseSparseFiles(fs.readFileSync(at('target/disks/list'), 'utf8'))).toMatchObject([
    { hexPath: hexOf('/vm') },
  ]);
  expect(fs.readdirSync(at('target/plain'))).toEqual([]);
  expect(call('scan_parts', at('data'), at('target/list'), '1', 'part=plain//', 'echo')).toContain(
    '--tag=no-sparse-list --tag=files=2',
  );
});

it('counts what it cannot read as a file, and writes no empty list', () => {
  const script =
    'rm disks/vm; for level in $(seq 22); do mkdir above; mv disks above/$0; mv above disks; done';
  execFileSync('sh', ['-c', script, 'd'.repeat(200)], { cwd: at('data') });
  expect(scan()).toContain('--tag=no-sparse-list --tag=files=2');
  expect(fs.existsSync(at('list'))).toBe(false);
});

it('writes the content with its short holes, also over the file of an earlier attempt', () => {
  scan();
  fs.mkdirSync(at('target/disks'));
  fs.writeFileSync(at('target/disks/vm'), Buffer.alloc(MIB, 1));
  writeSparse('cat');
  expect(fs.readFileSync(at('target/disks/vm')).equals(fs.readFileSync(at('data/disks/vm')))).toBe(true);
  expect(fs.statSync(at('target/disks/vm')).blocks * 512).toBeLessThan(MIB / 4);
});

it('leaves no part of a file whose download fails', () => {
  scan();
  writeSparse('sh', '-c', 'echo part; exit 1');
  expect(fs.readdirSync(at('target/disks'))).toEqual([]);
});

it.each(['/../data/disks/vm', '/soft/disks/vm', '/../target/../data/disks/vm'])(
  'does not follow %s',
  (path) => {
    fs.symlinkSync('../data', at('target/soft'));
    fs.writeFileSync(at('list'), `1 1 ${hexOf(path)}\n`);
    writeSparse('echo');
    expect(fs.statSync(at('data/disks/vm')).size).toBe(4 * MIB + 1);
  },
);

it('chooses the files below the paths of a restore, those with the most holes first', () => {
  const paths = ['/a/small', '/a/large', '/ab', '/c'];
  const text = paths.map((path, index) => `${String(index)} 9 ${hexOf(path)}\n`).join('');
  const chosen = parseSparseFiles(`${text}nonsense\n`, ['/a', '/c']).map(({ hexPath }) => hexPath);
  expect(chosen).toEqual(['/c', '/a/large', '/a/small'].map(hexOf));
});
