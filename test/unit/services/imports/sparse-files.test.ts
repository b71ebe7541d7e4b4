/** The contract of directories copies real sparse files. This is about a file system that fails. */
import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';

it('takes no file for a hole whose data it cannot find', () => {
  // Each seek in a pipe fails.
  const script = 'SparseFiles::for_each_difference(*STDIN, *STDIN, sub { 0 })';
  const compare = () =>
    execFileSync('perl', ['-Iplugin/roles', '-MSparseFiles', '-e', script], { input: '', stdio: 'pipe' });
  expect(compare).toThrow('cannot find the data of a sparse file');
});
