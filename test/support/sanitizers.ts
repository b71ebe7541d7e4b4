/**
 * Builds the C code of plugin/roles/ with AddressSanitizer and UndefinedBehaviorSanitizer, with the compiler
 * of this machine.
 */
import { spawnSync } from 'node:child_process';
import { copyFileSync, globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { cached, hashOf } from './cache.js';
import { execOk } from './exec.js';

const repository = join(import.meta.dirname, '../..');
/** The folder with the C code of the product. */
export const rolesFolder = join(repository, 'plugin/roles');
/** The folder with the fuzzers. */
export const fuzzFolder = join(repository, 'test/fuzz');

const flags = [
  '-g1',
  // The fuzzers leave out the names of unused parameters.
  '-std=gnu2x',
  '-fsanitize=address,undefined',
  '-fno-sanitize-recover=all',
  // On kernels with much address randomization, a relocatable program can land in the memory of the
  // sanitizer, and crash at its start.
  '-no-pie',
  join(fuzzFolder, 'sanitizer-options.c'),
];

/** Returns why this machine cannot build or run a program with sanitizers, or null if it can. */
export function whyNoSanitizers(): string | null {
  const folder = mkdtempSync(join(tmpdir(), 'sanitizers-'));
  const { status, stderr } = spawnSync('sh', ['-c', 'gcc "$@" -xc - && ./a.out', 'sh', ...flags], {
    cwd: folder,
    input: 'int main(void) { return 0; }',
    encoding: 'utf8',
  });
  rmSync(folder, { recursive: true });
  if (status === 0) return null;
  return `this machine cannot build or run C with sanitizers (plugin/dev/setup.sh test installs gcc): ${stderr.trim()}`;
}

/**
 * Builds a program with sanitizers, which end it at the first error. If a file defines `__wrap_NAME`, that
 * function gets all calls of NAME.
 *
 * @param headers the folder in which `#include` finds the files of the product
 */
export async function buildSanitized(
  program: string,
  files: readonly string[],
  headers = rolesFolder,
): Promise<void> {
  const text = files.map((file) => readFileSync(file, 'utf8')).join('\n');
  const wraps = Array.from(text.matchAll(/__wrap_(\w+)\(/g), ([, name = '']) => `-Wl,--wrap=${name}`);
  await execOk('gcc', [...flags, `-I${headers}`, ...wraps, '-o', program, ...files]);
}

/** The sources of the programs, as in compile.sh. */
const sourcesOf = {
  'openebs-gate': ['gate.c', 'waiting-room.c'],
  'openebs-mounter': [
    'mounter.c',
    'watcher.c',
    'host-mount.c',
    'path-mount.c',
    'grow.c',
    'sharing.c',
    'file-time.c',
    'copy.c',
    'draft.c',
    'defragment.c',
    'freeze.c',
    'pool.c',
    'pool-balloon.c',
    'read.c',
    'confine.c',
    'windows.c',
    'chunks.c',
    'send.c',
    'receive.c',
  ],
};

/** Builds a program once for all test files, and returns its path. */
async function sanitizedProgram(name: keyof typeof sourcesOf): Promise<string> {
  const inputs = globSync([`${rolesFolder}/*.[ch]`, `${fuzzFolder}/*.c`, import.meta.filename]).toSorted();
  const compiler = await execOk('gcc', ['--version']);
  const hash = hashOf(compiler, ...inputs.map((file) => readFileSync(file, 'utf8')));
  const built = await cached(`sanitized-${name}`, hash, async (folder) => {
    mkdirSync(folder);
    await buildSanitized(
      join(folder, name),
      sourcesOf[name].map((file) => join(rolesFolder, file)),
    );
  });
  return join(built, name);
}

/**
 * Puts a program of the roles into a folder: with sanitizers, or as it is in the image if this machine has
 * none.
 */
export async function provideProgram(name: keyof typeof sourcesOf, folder: string): Promise<void> {
  const reason = whyNoSanitizers();
  if (reason === null) {
    copyFileSync(await sanitizedProgram(name), join(folder, name));
  } else {
    console.warn(`${name} runs without sanitizers: ${reason}`);
    linkBuiltProgram(name, folder);
  }
}

/** Puts a program of the roles into a folder, as it is in the image. */
export function linkBuiltProgram(name: keyof typeof sourcesOf, folder: string): void {
  symlinkSync(join(repository, 'build/image/usr/local/lib/openebs', name), join(folder, name));
}
