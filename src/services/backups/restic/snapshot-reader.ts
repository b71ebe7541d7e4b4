/** Reads the snapshots of a repository, also if some of their files are damaged. */
import type { Ctx } from '../../../context.js';
import { OWN_TAG } from '../format.js';
import type { ResticCommands } from './commands.js';
import { repositoryError } from './failures.js';
import { hasProblem, type Repository } from './restic.js';
import { sharedPrefixOf } from './shared-snapshots.js';
import { SnapshotList } from './snapshot-list.js';

export const MAX_LIST_BYTES = 48 << 20;
/** How many IDs one command lists, and how many of these commands may crash. Each takes about a second. */
export const LIST_BATCH = 500;
const MAX_LIST_CRASHES = 50;

export class SnapshotReader {
  readonly #commands: ResticCommands;

  constructor(commands: ResticCommands) {
    this.#commands = commands;
  }

  /** Reads the snapshots that have these backups, or all of the plugin. */
  async readList(ctx: Ctx, repository: Repository, ids: readonly string[]): Promise<SnapshotList> {
    const list = new SnapshotList();
    try {
      await this.#readSnapshots(
        ctx,
        repository,
        list,
        ids.length > 0 ? ['--', ...new Set(ids.map((id) => sharedPrefixOf(id) ?? id))] : [`--tag=${OWN_TAG}`],
      );
    } catch (reason) {
      if (ids.length > 0 || !hasProblem(reason, 'failed')) throw reason;
      return this.#listAroundCrashes(ctx, repository);
    }
    return list;
  }

  /**
   * restic skips a snapshot that it cannot decrypt, but crashes on a file of less than 16 bytes. Halving the
   * IDs finds such files.
   */
  async #listAroundCrashes(ctx: Ctx, repository: Repository): Promise<SnapshotList> {
    const command = { words: ['list', 'snapshots'] };
    const text = await this.#commands.read(ctx, repository, command, MAX_LIST_BYTES);
    const list = new SnapshotList();
    let crashes = 0;
    const hasRead = (ids: readonly string[]) =>
      this.#readSnapshots(ctx, repository, list, ['--', ...ids]).then(
        () => true,
        (reason: unknown) => {
          crashes += 1;
          if (!hasProblem(reason, 'failed') || crashes > MAX_LIST_CRASHES) throw reason;
          return false;
        },
      );
    const read = async (ids: readonly string[]): Promise<void> => {
      if (ids.length <= LIST_BATCH && (await hasRead(ids))) return;
      if (ids.length <= 1) return;
      const half = Math.ceil(ids.length / 2);
      await read(ids.slice(0, half));
      await read(ids.slice(half));
    };
    await read(text.match(/^[0-9a-f]{64}$/gm) ?? []);
    return list;
  }

  async #readSnapshots(
    ctx: Ctx,
    repository: Repository,
    list: SnapshotList,
    filter: readonly string[],
  ): Promise<void> {
    const commands = this.#commands;
    const onOutput = (chunk: Buffer) => {
      if (!list.add(chunk)) throw repositoryError(commands.attemptOn(repository), 'too many backups');
    };
    await commands.run(ctx, repository, { words: ['snapshots', '--json', ...filter], onOutput });
  }

  /** Reads the shared snapshots that have any of these backups. */
  async readShared(ctx: Ctx, repository: Repository, ids: readonly string[]): Promise<SnapshotList> {
    const prefixes = [...new Set(ids.flatMap((id) => sharedPrefixOf(id) ?? []))];
    const list = new SnapshotList();
    for (let first = 0; first < prefixes.length; first += LIST_BATCH)
      await this.#readSnapshots(ctx, repository, list, ['--', ...prefixes.slice(first, first + LIST_BATCH)]);
    return list;
  }
}
