/** Which directories git tracks, in repositories that the real git has made. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, realpathSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { createParser } from '../../../../../src/services/projects/definition/parser.js';
import { findInGitIndex } from '../../../../../src/services/projects/protection/git-index.js';
import { findGitReasons } from '../../../../../src/services/projects/protection/git.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { parser as inProcess } from '../../../../fakes/services/projects/parser.js';
import { ctx } from '../../../../fakes/volume-host.js';

let top: string;

beforeEach(() => {
  top = realpathSync(mkdtempSync(join(tmpdir(), 'git-')));
});

afterEach(() => {
  rmSync(top, { recursive: true });
});

function run(script: string): void {
  const git = 'git() { command git -c user.name=a -c user.email=a@example.com "$@"; }';
  const write = 'write() { for file; do mkdir -p "$(dirname "$file")"; echo text >"$file"; done; }';
  const env = { PATH: process.env['PATH'], GIT_ALLOW_PROTOCOL: 'file' };
  execFileSync('sh', ['-ec', [git, write, script].join('\n')], { cwd: top, env, stdio: 'pipe' });
}

/** The name of 200 bytes needs a number of two bytes in version 4. */
function createShop(options = ''): void {
  run(`git init ${options} shop; cd shop
    write compose.yaml a/${'x'.repeat(200)} app/functions/hello/index.ts app/database.txt app/data-old/one
    write app/data/.gitkeep app/data/sub/.keep app/data/.gitignore app/büro/ä
    git add .; git commit -m one; write app/data/rows app/new/rows`);
}

async function reasonsOf(directories: readonly string[], parser = inProcess) {
  const places = directories.map((one) => ({
    kind: 'directory' as const,
    isLeftOut: false,
    source: join(top, one),
  }));
  const reasons = await findGitReasons(ctx, { userDisk: realDisk(), parser }, places);
  return places.map(({ source }) => reasons.get(source) ?? null);
}

const FUNCTIONS = 'git tracks "app/functions/hello/index.ts"';
const DOUBT = expect.stringMatching(/^git may track its files /) as string;
const indexOfShop = () => join(top, 'shop/.git/index');

it.each([
  ['version 2', 2, '', 'true'],
  ['version 3', 3, '', 'write app/added; git add --intent-to-add app/added'],
  ['version 4', 4, '', 'git update-index --index-version 4'],
  ['SHA-256', 2, '--object-format=sha256', 'true'],
  ['SHA-256 and version 4', 4, '--object-format=sha256', 'git update-index --index-version 4'],
  ['a split', 2, '', 'git update-index --split-index; echo new >compose.yaml; git add compose.yaml'],
  ['a split and SHA-256', 2, '--object-format=sha256', 'git update-index --split-index'],
])(
  'finds tracked files, and no placeholders, in an index with %s',
  async (_title, version, options, change) => {
    createShop(options);
    run(`cd shop; ${change}`);
    expect(readFileSync(indexOfShop()).readUInt32BE(4)).toBe(version);
    const reasons = await reasonsOf(['functions', 'data', 'new', 'büro'].map((name) => `shop/app/${name}`));
    expect(reasons).toEqual([FUNCTIONS, null, null, 'git tracks "app/büro/ä"']);
  },
);

it('finds nothing without a repository, or before the first file is added', async () => {
  run('write plain/data/rows; git init new; write new/data/rows');
  expect(await reasonsOf(['plain/data', 'new/data'])).toEqual([null, null]);
});

it('finds a directory that is a clone or a submodule, and asks only the nearest repository', async () => {
  createShop();
  run('git init outer; cd outer; git clone ../shop clone; git submodule add ../shop module');
  const directories = ['clone', 'module', 'module/app/functions', 'module/app/data', 'other'];
  const some = expect.stringMatching(/^git tracks "a\/x/) as string;
  expect(await reasonsOf(directories.map((one) => `outer/${one}`))).toEqual([
    some,
    some,
    FUNCTIONS,
    null,
    null,
  ]);
  run('cd outer; git commit -m one; git submodule deinit module');
  expect(await reasonsOf(['outer/module'])).toEqual(['git tracks "module"']);
});

it('reads the own index of a second work tree, and follows a link to the project', async () => {
  createShop();
  run('ln -s shop/app link; cd shop; git worktree add ../second; git rm -r --cached app/büro');
  const reasons = await reasonsOf(['second/app/büro', 'shop/app/büro', 'link/functions']);
  expect(reasons).toEqual(['git tracks "app/büro/ä"', null, FUNCTIONS]);
});

it('counts all below a directory that a sparse index does not list', async () => {
  createShop();
  run('cd shop; git clean -fd; git sparse-checkout set --cone --sparse-index a');
  expect(await reasonsOf(['shop/app/functions', 'shop/data'])).toEqual(['git tracks "app"', null]);
});

it('keeps the directories of a repository whose index is incomplete or too large', async () => {
  createShop();
  run('cd shop; git update-index --split-index; rm .git/sharedindex.*');
  expect(await reasonsOf(['shop/app/data', 'other'])).toEqual([DOUBT, null]);
  truncateSync(indexOfShop(), 2 ** 30);
  expect(await reasonsOf(['shop/app/data'])).toEqual([expect.stringContaining('more than 16 MiB')]);
});

it('rejects an index that is cut off among its entries', () => {
  createShop();
  const index = readFileSync(indexOfShop());
  for (let length = 0; length < index.indexOf('TREE'); length += 1)
    expect(() => findInGitIndex(index.toString('base64', 0, length), [''])).toThrow('unknown format');
});

it('parses in the worker process', async () => {
  createShop();
  const parser = createParser();
  expect(await reasonsOf(['shop/app/functions'], parser)).toEqual([FUNCTIONS]);
  writeFileSync(indexOfShop(), 'DIRC');
  expect(await reasonsOf(['shop/app/data'], parser)).toEqual([DOUBT]);
});
