/**
 * Counts the mounts of each volume on this host, by the mount id that Docker sends. Docker can mount the same
 * id twice at once (`docker cp` into a running container), and then sends two unmounts.
 *
 * A killed engine sends no unmounts, and mounts the same ids again after its start. So after a restart of the
 * plugin or of the engine, the ids of the earlier mounts say nothing, but their number does until upkeep.ts
 * has compared it with the engine's containers. Counts from before a reboot would never return to zero, so
 * the file is in a directory that is empty after a boot.
 */
import { mkdir, readFile, rm } from 'node:fs/promises';
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { Format } from '../../lib/formats/format.js';
import { writeFileAtomic } from '../../lib/files.js';
import type { Log } from '../../log.js';

const shape = z.object({
  bootId: z.string(),
  engineRun: z.string(),
  volumes: z.record(z.string(), z.record(z.string(), z.int().positive())),
});
export const countsFormat = new Format('mount counts', shape);

/** Mount id -> count. */
type Mounts = ReadonlyMap<string, number>;

/**
 * Stands for the mounts that this process has not seen: those of an earlier process, and of containers
 * without a count.
 */
const UNSEEN = '';

/**
 * The mount id of a path of the host (paths/path-mounts.ts). It is never saved: each process asks for that
 * mount again. Docker's ids have no space.
 */
export const PATH_MOUNT_ID = 'at its path';

/** Where the counts are saved, and how to tell that the engine has restarted. */
interface CountsOptions {
  readonly file: string;
  readonly bootId: string;
  readonly log: Log;
  readonly readEngineRun: () => string;
}

/**
 * Loads the counts of the previous process. They are empty if the file is missing, damaged or from an earlier
 * boot.
 * @param readEngineRun identifies the current run of the engine (docker/engine-run.ts)
 */
export async function loadMountCounts(
  file: string,
  bootId: string,
  log: Log,
  readEngineRun = () => '',
): Promise<MountCounts> {
  return new MountCounts(await read(file, bootId, log), { file, bootId, log, readEngineRun });
}

/**
 * The mounts of each volume on this host. Each change is saved before its call returns, except that of
 * `adopt`.
 */
export class MountCounts {
  /** IDs of the volumes that Docker is about to mount (preparation.ts, late-releases.ts). Never saved. */
  readonly expected = new Set<string>();
  readonly #volumes: Stored['volumes'];
  readonly #origins: MountOrigins;
  readonly #options: CountsOptions;
  readonly #save: () => Promise<void>;

  constructor(stored: Stored, options: CountsOptions) {
    this.#volumes = stored.volumes;
    this.#origins = new MountOrigins(stored, options.readEngineRun);
    this.#options = options;
    this.#save = createWriter(options.file, () =>
      textOf(options.bootId, { engineRun: this.#origins.engineRun, volumes: this.#volumes }),
    );
  }

  /** Returns the number of the volume's mounts. */
  total(volumeId: string): number {
    return sum(this.#mountsOf(volumeId).values());
  }

  hasPathMount(volumeId: string): boolean {
    return this.#mountsOf(volumeId).has(PATH_MOUNT_ID);
  }

  /** Returns the number of the mounts that Docker has asked for. */
  ofDocker(volumeId: string): number {
    return sum(withoutPath(this.#mountsOf(volumeId)).values());
  }

  /** Removes the counts of Docker's mounts. */
  clearOfDocker(volumeId: string): Promise<void> {
    return this.clear(volumeId, this.hasPathMount(volumeId) ? PATH_MOUNT_ID : undefined);
  }

  /** Returns where the newest of the volume's mounts comes from. */
  originOf(volumeId: string): MountOrigin {
    return this.#origins.of(volumeId);
  }

  /** Returns the IDs of the volumes that have mounts. */
  volumes(): string[] {
    return [...this.#volumes.keys()];
  }

  /**
   * Counts a mount.
   * @throws `unavailable` if the count cannot be saved. Then the mount is not counted: the engine sends no
   * unmount for it.
   */
  async add(volumeId: string, mountId: string): Promise<void> {
    this.#origins.followEngine();
    this.#set(volumeId, mountId, this.#countOf(volumeId, mountId) + 1);
    try {
      await failPoint('before count add');
      await this.#save();
      await failPoint('after count add');
    } catch (reason) {
      this.#set(volumeId, mountId, this.#countOf(volumeId, mountId) - 1);
      throw AppError.from(reason, 'unavailable', notWritten(this.#options.file));
    }
  }

  /**
   * Counts an unmount. An unknown mount id counts as one of the unseen mounts. Returns false if there is
   * none.
   */
  async drop(volumeId: string, mountId: string): Promise<boolean> {
    const { file, log } = this.#options;
    const id = this.#mountsOf(volumeId).has(mountId) ? mountId : UNSEEN;
    const count = this.#countOf(volumeId, id);
    if (count === 0) return false;
    this.#set(volumeId, id, count - 1);
    // The unmount succeeds anyway: after a restart, upkeep.ts compares the counts with the containers.
    await failPoint('before count drop');
    await this.#save().catch((err: unknown) => {
      log.warn({ err }, `${notWritten(file)}: the plugin counts them again when it restarts`);
    });
    await failPoint('after count drop');
    return true;
  }

  /** Removes all counts of the volume. If `keep` is given, then counts one mount with that id. */
  async clear(volumeId: string, keep?: string): Promise<void> {
    const hadCounts = this.#volumes.delete(volumeId);
    if (keep !== undefined) this.#set(volumeId, keep, 1);
    if (hadCounts) await this.#save();
  }

  /**
   * Corrects the number of unseen mounts.
   * @param holders the number of containers that use the volume
   * @param isQuiet no other container can be starting with it, so there are no more mounts than holders
   */
  adopt(volumeId: string, holders: number, isQuiet = true): void {
    const unseen = this.#countOf(volumeId, UNSEEN);
    const missing = Math.max(0, holders - (this.ofDocker(volumeId) - unseen));
    if (missing === unseen || (missing < unseen && !isQuiet)) return;
    this.#set(volumeId, UNSEEN, missing);
    // If this fails, the next process corrects the number again.
    this.#save().catch(() => undefined);
  }

  #mountsOf(volumeId: string): Mounts {
    return this.#volumes.get(volumeId) ?? new Map<string, number>();
  }

  #countOf(volumeId: string, mountId: string): number {
    return this.#mountsOf(volumeId).get(mountId) ?? 0;
  }

  #set(volumeId: string, mountId: string, count: number): void {
    const others = [...this.#mountsOf(volumeId)].filter(([id]) => id !== mountId);
    const mounts = new Map(count > 0 ? [...others, [mountId, count]] : others);
    if (mounts.size > 0) this.#volumes.set(volumeId, mounts);
    else this.#volumes.delete(volumeId);
  }
}

/**
 * Where the newest of a volume's counted mounts comes from. The engine lists no container for a mount while
 * it starts one, or copies files. No such work survives a restart of the engine, so mounts of the origin
 * `container` last only while their containers run.
 */
export type MountOrigin = 'this process' | 'earlier process' | 'container';

interface Stored {
  readonly engineRun: string;
  readonly volumes: Map<string, Mounts>;
}

class MountOrigins {
  /** The run of the engine that has asked for the mounts; empty: unknown. */
  engineRun: string;
  readonly #volumes: Stored['volumes'];
  readonly #readEngineRun: () => string;
  /** IDs of the volumes that an earlier process has mounted for this run of the engine. */
  readonly #inherited: Set<string>;

  constructor({ engineRun, volumes }: Stored, readEngineRun: () => string) {
    this.engineRun = engineRun;
    this.#volumes = volumes;
    this.#readEngineRun = readEngineRun;
    this.#inherited = new Set(volumes.keys());
  }

  of(volumeId: string): MountOrigin {
    this.followEngine();
    const ids = [...withoutPath(this.#volumes.get(volumeId) ?? new Map()).keys()];
    if (ids.some((id) => id !== UNSEEN)) return 'this process';
    return this.#inherited.has(volumeId) ? 'earlier process' : 'container';
  }

  /** With live-restore, the plugin outlives the engine. */
  followEngine(): void {
    const [before, now] = [this.engineRun, this.#readEngineRun()];
    if (now === '' || now === before) return;
    this.engineRun = now;
    if (before === '') return;
    this.#inherited.clear();
    for (const [id, mounts] of this.#volumes) {
      const ofDocker = withoutPath(mounts);
      const ofPath = [...mounts].filter(([mountId]) => mountId === PATH_MOUNT_ID);
      if (ofDocker.size > 0) this.#volumes.set(id, new Map([...ofPath, ...asUnseen(ofDocker.values())]));
    }
  }
}

function textOf(bootId: string, { engineRun, volumes }: Stored): string {
  const ofDocker = [...volumes].map(([id, mounts]) => [id, withoutPath(mounts)] as const);
  const counted = Object.fromEntries(
    ofDocker.filter(([, mounts]) => mounts.size > 0).map(([id, mounts]) => [id, Object.fromEntries(mounts)]),
  );
  return countsFormat.encode({ bootId, engineRun, volumes: counted });
}

function withoutPath(mounts: Mounts): Mounts {
  return new Map([...mounts].filter(([id]) => id !== PATH_MOUNT_ID));
}

function asUnseen(counts: Iterable<number>): Mounts {
  return new Map([[UNSEEN, sum(counts)]]);
}

const notWritten = (file: string) => `cannot write ${file}, which counts the containers that use each volume`;

/** Returns a function that writes the current text to the file. The writes run one after the other. */
function createWriter(file: string, textOf: () => string): () => Promise<void> {
  let writing = Promise.resolve();
  return () => {
    const text = textOf();
    writing = writing
      .catch(() => undefined)
      .then(async () => {
        await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
        await writeFileAtomic(file, text);
      });
    return writing;
  };
}

function sum(counts: Iterable<number>): number {
  return [...counts].reduce((total, count) => total + count, 0);
}

async function read(file: string, bootId: string, log: Log): Promise<Stored> {
  const nothing: Stored = { engineRun: '', volumes: new Map() };
  await mkdir(path.dirname(file), { recursive: true, mode: 0o700 });
  try {
    const stored = countsFormat.decode(await readFile(file, 'utf8'), file);
    if (stored.bootId !== bootId) return nothing;
    const volumes = new Map(
      Object.entries(stored.volumes).map(([id, mounts]) => [id, asUnseen(Object.values(mounts))]),
    );
    return { engineRun: stored.engineRun, volumes };
  } catch (err) {
    if ((err as NodeJS.ErrnoException).code !== 'ENOENT') {
      log.warn(
        { err, file },
        'the file with the number of containers that use each volume is damaged: counting the containers again',
      );
      await rm(file, { force: true });
    }
    return nothing;
  }
}
