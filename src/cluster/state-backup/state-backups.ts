/**
 * State backups on this host. Hosts without an etcd member create them too, because the only host with one
 * may be lost.
 */
import { mkdir, readdir, readFile, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { writeFileAtomic } from '../../lib/files.js';
import { runRecurring } from '../../lib/recurring.js';
import { sleep } from '../../lib/sleep.js';
import type { StateSnapshot } from '../state/state.js';
import { type StateBackupHead, type StateBackup, encodeStateBackup, decodeStateBackup } from './format.js';

/** A state backup on this host, as `cluster state-backup ls` lists it. */
export interface StateBackupFile extends Pick<
  StateBackupHead,
  'cluster' | 'createdAt' | 'keys' | 'revision'
> {
  /** Path on the host. */
  readonly file: string;
  readonly bytes: number;
}

export interface StateBackupsDeps {
  readonly paths: HostPaths;
  /** The ID of this host's cluster. */
  readonly cluster: string;
  /** Reads all records that a backup contains, as they were at one moment. */
  readonly read: (ctx: Ctx) => Promise<StateSnapshot>;
  /** Time between scheduled backups; 0: only on request. */
  readonly everyMs: number;
  readonly keep: number;
}

/** The end of the name of each state backup. */
export const STATE_BACKUP_SUFFIX = '.openebs-state.gz';
const MAKE_TIMEOUT_MS = 120_000;
const POLL_MS = 60_000;
const FIRST_MS = 30_000;

/** Returns how often to check for a due backup, and how old the newest one must be then. */
export function timingOf(everyMs: number): { readonly pollMs: number; readonly dueAgeMs: number } {
  const pollMs = Math.min(POLL_MS, everyMs);
  // A backup is made just after a poll, so one interval later it is not quite that old.
  return { pollMs, dueAgeMs: everyMs - pollMs / 2 };
}

/** Creates, lists and prunes the backups of shared state on this host. */
export class StateBackups {
  readonly #deps: StateBackupsDeps;
  /** Files that were read before, by name, time and size: a large backup takes long to read. */
  readonly #known = new Map<string, StateBackupFile>();

  constructor(deps: StateBackupsDeps) {
    this.#deps = deps;
  }

  async make(ctx: Ctx): Promise<string> {
    const { keep, paths, read } = this.#deps;
    const made = await writeStateBackup(paths, await read(withDeadline(ctx, MAKE_TIMEOUT_MS)));
    const byAge = (await this.list()).toSorted((one, other) => ageOf(one) - ageOf(other));
    // Keep the last backup of each former cluster: a host that has lost its state starts a new cluster, whose
    // backups lack the former volumes.
    const expired = byAge
      .slice(keep)
      .filter((one) => byAge.find(({ cluster }) => cluster === one.cluster) !== one);
    for (const { file } of expired.filter((one) => one.file !== made))
      await rm(paths.view(file), { force: true });
    return made;
  }

  async run(ctx: Ctx): Promise<void> {
    const { cluster, everyMs } = this.#deps;
    if (everyMs === 0) return;
    const { pollMs, dueAgeMs } = timingOf(everyMs);
    await sleep(FIRST_MS, ctx.signal);
    await runRecurring(ctx, {
      canWait: true,
      what: 'create a state backup',
      every: pollMs,
      run: async () => {
        const own = (await this.list()).filter((one) => one.cluster === cluster);
        if (own.every((one) => ageOf(one) >= dueAgeMs)) await this.make(ctx);
      },
    });
  }

  /** The newest first. Skips files that cannot be read. */
  async list(): Promise<StateBackupFile[]> {
    const { paths } = this.#deps;
    const names = await readdir(paths.view(paths.stateBackups)).catch(() => []);
    const found = await Promise.all(
      names
        .filter((name) => name.endsWith(STATE_BACKUP_SUFFIX))
        .map((name) => this.#describe(path.join(paths.stateBackups, name)).catch(() => null)),
    );
    return found
      .filter((one) => one !== null)
      .toSorted((one, other) => other.createdAt.localeCompare(one.createdAt));
  }

  async #describe(file: string): Promise<StateBackupFile> {
    const { paths } = this.#deps;
    const { mtimeMs, size: bytes } = await stat(paths.view(file));
    const version = `${file} ${String(mtimeMs)} ${String(bytes)}`;
    const before = this.#known.get(version);
    if (before) return before;
    const { cluster, createdAt, keys, revision } = (await readStateBackup(paths, file)).head;
    const found = { file, bytes, cluster, createdAt, keys, revision };
    this.#known.set(version, found);
    return found;
  }
}

/**
 * Returns the age of a backup. After the clock was set back, a backup can be from the future: then it counts
 * as old.
 */
function ageOf({ createdAt }: StateBackupFile): number {
  const ageMs = Date.now() - Date.parse(createdAt);
  return ageMs < 0 ? Infinity : ageMs;
}

/** Writes a state backup file, and returns its path on the host. */
export async function writeStateBackup(
  paths: HostPaths,
  snapshot: StateSnapshot,
  name?: string,
): Promise<string> {
  await mkdir(paths.view(paths.stateBackups), { recursive: true, mode: 0o700 });
  const now = new Date();
  const stamp = now.toISOString().replace(/[:.]/g, '-');
  const file = path.join(
    paths.stateBackups,
    name ?? `${stamp}-r${String(snapshot.revision)}${STATE_BACKUP_SUFFIX}`,
  );
  await writeFileAtomic(paths.view(file), await encodeStateBackup(snapshot, now));
  return file;
}

/**
 * Reads and checks a state backup.
 * @throws `not_found`, or `invalid_argument` for a wrong path or content
 */
export async function readStateBackup(paths: HostPaths, file: string): Promise<StateBackup> {
  const isVisible = file.startsWith('/var/lib/') && !file.split('/').includes('..');
  if (!isVisible)
    throw new AppError(
      'invalid_argument',
      `cannot read ${file}: the plugin can only read files below /var/lib on this host, so copy the file there`,
    );
  const content = await readFile(paths.view(file)).catch((cause: unknown) => {
    throw new AppError('not_found', `${file} cannot be read: ${AppError.from(cause).message}`, { cause });
  });
  return decodeStateBackup(file, content);
}
