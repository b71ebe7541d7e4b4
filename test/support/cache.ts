/** Keeps in build/cache what tests need and what takes long to make, under a hash of its inputs. */
import { createHash } from 'node:crypto';
import {
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { waitFor } from './exec.js';
import { runIsAlive, runStamp } from './lab-leftovers.js';

const cache = join(import.meta.dirname, '../../build/cache');

export function hashOf(...inputs: readonly string[]): string {
  const hash = createHash('sha256');
  for (const input of inputs) hash.update(input).update('\0');
  return hash.digest('hex').slice(0, 16);
}

/**
 * Returns a folder of the cache. If it is missing, `make` creates it, and older folders of the same kind are
 * deleted. A lock lets only one of several parallel test files create it.
 */
export async function cached(
  kind: string,
  hash: string,
  make: (folder: string) => Promise<void>,
): Promise<string> {
  const folder = join(cache, `${kind}-${hash}`);
  if (existsSync(folder)) return folder;
  mkdirSync(cache, { recursive: true });
  const lock = join(cache, `${kind}.lock`);
  await waitFor(`no other test run creates ${folder}`, () => tryLock(lock), { timeoutMs: 1_200_000 });
  try {
    return existsSync(folder) ? folder : await createCached({ folder, kind, make });
  } finally {
    rmSync(lock);
  }
}

/** Tries to take the lock. Removes a stale lock, whose owner has died, so that the next try succeeds. */
function tryLock(lock: string): boolean {
  // `link` creates the lock together with its content. An empty lock would look like one of a dead owner.
  const own = `${lock}.${String(process.pid)}`;
  writeFileSync(own, runStamp());
  try {
    linkSync(own, lock);
    return true;
  } catch {
    if (existsSync(lock) && !runIsAlive(readFileSync(lock, 'utf8'))) rmSync(lock, { force: true });
    return false;
  } finally {
    rmSync(own);
  }
}

async function createCached({
  folder,
  kind,
  make,
}: {
  folder: string;
  kind: string;
  make: (folder: string) => Promise<void>;
}): Promise<string> {
  const unfinished = `${folder}.${String(process.pid)}`;
  try {
    await make(unfinished);
    const old = readdirSync(cache).filter(
      (name) => name.startsWith(`${kind}-`) && name !== basename(unfinished),
    );
    for (const name of old) rmSync(join(cache, name), { recursive: true, force: true });
    renameSync(unfinished, folder);
  } finally {
    rmSync(unfinished, { recursive: true, force: true });
  }
  return folder;
}
