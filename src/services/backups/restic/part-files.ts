/**
 * Reads the plugin's own files of all backups in a shared snapshot with one start of restic. The restore of a
 * project needs two of each: its description, and its list of sparse files.
 */
import type { Ctx } from '../../../context.js';
import { readEntries } from '../../../docker/tar.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { isWithin } from '../../../lib/paths.js';
import { OWN_FILES_PATH } from '../format.js';
import type { ResticCommands } from './commands.js';
import { hasProblem, type Repository } from './restic.js';
import { pathInPart } from './shared-snapshots.js';

/** By their absolute paths in the snapshot. Null: each must be read by itself. */
type Files = ReadonlyMap<string, Buffer> | null;

/** A hundred descriptions have far less, unless they list very many sparse files. */
const MAX_ARCHIVE_BYTES = 4 * 2 ** 20;
/** Not longer, because a later verification must read the repository again. */
const KEPT_MS = 60_000;

export class PartFiles {
  readonly #commands: ResticCommands;
  readonly #locks = new KeyedMutex();
  /** By the ID of the repository and that of the snapshot. */
  readonly #known = new Map<string, Files>();

  constructor(commands: ResticCommands) {
    this.#commands = commands;
  }

  /** Returns null if they are too large or damaged: those of this backup may be intact. */
  async read(ctx: Ctx, repository: Repository, snapshotId: string, part: string): Promise<Files> {
    const files = await this.#readAll(ctx, repository, snapshotId);
    // restic can end its archive without an error at a directory that it cannot read.
    const hasPart = [...(files?.keys() ?? [])].some((file) =>
      isWithin(file, pathInPart(part, OWN_FILES_PATH)),
    );
    return hasPart ? files : null;
  }

  #readAll(ctx: Ctx, repository: Repository, snapshotId: string): Promise<Files> {
    const key = `${repository.id} ${snapshotId}`;
    return this.#locks.run(key, ctx.signal, async () => {
      if (!this.#known.has(key)) {
        this.#known.set(key, await this.#dump(ctx, repository, snapshotId));
        setTimeout(() => this.#known.delete(key), KEPT_MS).unref();
      }
      return this.#known.get(key) ?? null;
    });
  }

  async #dump(ctx: Ctx, repository: Repository, snapshotId: string): Promise<Files> {
    const command = { words: ['dump', '--archive=tar', '--', snapshotId, OWN_FILES_PATH] };
    try {
      const archive = await this.#commands.readBytes(ctx, repository, command, MAX_ARCHIVE_BYTES);
      const files = (await readEntries(archive)).filter(({ entry }) => entry.type === 'file');
      return new Map(files.map(({ content, entry }) => [`/${entry.name}`, content]));
    } catch (reason) {
      if (hasProblem(reason, 'failed', 'damaged')) return null;
      throw reason;
    }
  }
}
