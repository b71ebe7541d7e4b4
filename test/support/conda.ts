/** Programs for tests that Debian does not have. They come from conda-forge and stay in build/cache. */
import { existsSync, mkdirSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { execOk } from './exec.js';

const cache = resolve(import.meta.dirname, '../../build/cache');

const hasMicromamba = (process.env['PATH'] ?? '')
  .split(delimiter)
  .some((folder) => existsSync(join(folder, 'micromamba')));

/** Null if `condaProgram` can install programs. Otherwise the reason why tests that need one are skipped. */
export const whyNoConda = hasMicromamba
  ? null
  : 'micromamba is missing: install it, so that the tests can get programs from conda-forge';

/** The file `installed` comes last, so the next call repeats an installation that was interrupted. */
const install = `
  [ ! -e "$1/installed" ] || exit 0
  rm -rf "$1"
  micromamba create --yes --quiet --prefix "$1" --override-channels --channel conda-forge "$2"
  touch "$1/installed"`;

/**
 * Returns the path of a program of a package, and installs the package at the first call. Several
 * processes may call it at once. The path is also valid on lab hosts.
 */
export async function condaProgram(name: string, version: string, program = name): Promise<string> {
  const folder = join(cache, `conda-${name}-${version}`);
  mkdirSync(cache, { recursive: true });
  // One lock for all packages, because they share micromamba's downloads.
  const locked = [join(cache, 'conda.lock'), 'sh', '-ec', install, 'sh', folder, `${name}==${version}`];
  if (!existsSync(join(folder, 'installed'))) await execOk('flock', locked, { timeoutMs: 600_000 });
  return join(folder, 'bin', program);
}
