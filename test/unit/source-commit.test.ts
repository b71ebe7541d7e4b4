/** The commit that the build gives to `docker openebs version`. */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

let top: string;
let head: string;

const sh = (script: string, name = 'sh') =>
  execFileSync('sh', ['-ec', script, name], { cwd: top, encoding: 'utf8' }).trim();
const commitOf = (folder: string) =>
  sh(`. ${folder}/plugin/lib.sh; source_commit`, `${folder}/plugin/build/cli.sh`);

beforeEach(() => {
  top = mkdtempSync(join(tmpdir(), 'source-commit-'));
  mkdirSync(join(top, 'plugin/build'), { recursive: true });
  for (const file of ['.gitattributes', 'package.json', 'plugin/lib.sh', 'plugin/build/cli.sh'])
    cpSync(file, join(top, file));
  sh(
    'git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -q --no-gpg-sign -m First',
  );
  head = sh('git rev-parse HEAD').slice(0, 8);
});

afterEach(() => {
  rmSync(top, { recursive: true });
});

it('is the commit of the work tree, and marks a change of the code but not of a page', () => {
  writeFileSync(join(top, 'README.md'), 'changed');
  expect(commitOf('.')).toBe(head);
  writeFileSync(join(top, 'plugin/new.sh'), '');
  expect(commitOf('.')).toBe(`${head}-dirty`);
});

it('is known in an archive that git has made', () => {
  sh('git archive --prefix=unpacked/ HEAD | tar -xf -; rm -rf .git');
  expect(commitOf('unpacked')).toBe(head);
});

it('is empty in a plain copy, also inside of another repository', () => {
  sh('mkdir copy; cp -r plugin package.json copy');
  expect(commitOf('copy')).toBe('');
});
