/** The contract of directories copies sparse files with rsync. These tests need none. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

it('copies a sparse file with several names once, and links them', () => {
  const cwd = mkdtempSync(join(tmpdir(), 'sparse-files-'));
  onTestFinished(() => {
    rmSync(cwd, { recursive: true });
  });
  const script = `mkdir -p from/d to; truncate -s 100G from/m; echo rows >>from/m; ln from/m from/d/z
    ln -s /bin/true rsync
    run() { PATH=$PWD:$PATH perl -I"$0" -MSparseFiles -e 'SparseFiles::run(@ARGV)' -- $1 costly 0 rsync from/ to/; }
    run copy; run compare; stat -c %h to/m; tail -c 5 to/d/z
    ln from/m from/new; run compare`;
  const printed = execFileSync('sh', ['-ec', script, resolve('plugin/roles')], { cwd, encoding: 'utf8' });
  expect(printed).toBe('2\nrows\n>f d/z\n');
});

it('takes no file for a hole whose data it cannot find', () => {
  // Each seek in a pipe fails.
  const script = 'SparseFiles::for_each_difference(*STDIN, *STDIN, sub { 0 })';
  const compare = () =>
    execFileSync('perl', ['-Iplugin/roles', '-MSparseFiles', '-e', script], { input: '', stdio: 'pipe' });
  expect(compare).toThrow('cannot find the data of a sparse file');
});
