/**
 * Keeps the own files of suspended containers from their removal until their successors have them. They can
 * be secrets, so only root can read them.
 */
import { createReadStream } from 'node:fs';
import { mkdir, readdir, rename, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { mustSucceed, runCommand } from '../../dataplane/command.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import type { DockerClient } from '../../docker/client.js';
import { readOwnFiles, writeOwnFiles } from '../../docker/own-files.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { AppError } from '../../errors.js';
import {
  childOf,
  exists,
  isUnfinished,
  removeDurably,
  syncPath,
  unlessMissing,
  writeFileAtomic,
} from '../../lib/files.js';

/** An error has named such an archive, and it is the only copy. So only the user deletes it. */
const UNDELIVERED = '-undelivered.tar';

/** Has a directory for each operation, with a tar archive for each container. An empty file means none. */
export class KeptFiles {
  readonly #paths: HostPaths;
  readonly #engine: DockerClient;

  constructor(paths: HostPaths, engine: DockerClient) {
    this.#paths = paths;
    this.#engine = engine;
  }

  /** Reads the files of a stopped container, unless it has not run since the last call. */
  async save(ctx: Ctx, operation: string, { id, name }: SavedContainer): Promise<void> {
    const inspected = await this.#engine.inspect(ctx, 'containers', id);
    if (inspected === null) return;
    const directory = this.#paths.view(this.#directoryOf(operation));
    const file = childOf(directory, `${id}-${String(Date.parse(inspected.State.FinishedAt))}.tar`);
    if (await exists(file)) return;
    try {
      await mkdir(directory, { recursive: true, mode: 0o700 });
      await syncPath(path.dirname(directory));
      for (const older of await this.#namesOf(operation, id)) await rm(path.join(directory, older));
      await writeFileAtomic(file, (await readOwnFiles(ctx, this.#engine, id)) ?? '');
    } catch (reason) {
      throw AppError.from(
        reason,
        'internal',
        `cannot keep the files of container ${name} in ${this.#paths.suspensions}`,
      );
    }
  }

  /**
   * Gives them to the successor of a container.
   * @param create returns the ID of the successor, and so does this
   * @param warn as for `writeOwnFiles`
   */
  async restore(
    ctx: Ctx,
    operation: string,
    { id, name }: SavedContainer,
    create: () => Promise<string>,
    warn: (warning: string) => void,
  ): Promise<string> {
    const archive = (await this.#namesOf(operation, id)).find((one) => !isUnfinished(one));
    if (archive === undefined) return create();
    const onHost = (file: string) => childOf(this.#directoryOf(operation), file);
    const file = this.#paths.view(onHost(archive));
    if ((await stat(file)).size === 0) return create();
    try {
      const successor = await create();
      const read = () => Promise.resolve(chunksOf(file));
      // A prune can remove the successor too, before its start.
      if (await writeOwnFiles(ctx, this.#engine, name, read, warn))
        await rename(file, this.#paths.view(onHost(`${successor}-0.tar`)));
      return successor;
    } catch (cause) {
      const kept = onHost(id + UNDELIVERED);
      await rename(file, this.#paths.view(kept));
      await syncPath(path.dirname(file));
      const { code, message } = AppError.from(cause);
      throw new AppError(code, `${message.trim()} (its own files are in ${kept})`, { cause });
    }
  }

  /** Leaves the archives that no successor has taken. */
  async remove(ctx: Ctx, operation: string): Promise<void> {
    const directory = this.#paths.view(this.#directoryOf(operation));
    const names = (await unlessMissing(readdir(directory))) ?? [];
    const spare = names.filter((name) => !name.endsWith(UNDELIVERED));
    const sizes = await Promise.all(spare.map(async (name) => (await stat(path.join(directory, name))).size));
    if (sizes.some((size) => size > 0)) await syncContainers(ctx, directory);
    if (spare.length === names.length) return removeDurably(directory);
    for (const name of spare) await removeDurably(path.join(directory, name));
  }

  async #namesOf(operation: string, id: string): Promise<string[]> {
    const names = await unlessMissing(readdir(this.#paths.view(this.#directoryOf(operation))));
    return (names ?? []).filter((name) => name.startsWith(`${id}-`));
  }

  #directoryOf(operation: string): string {
    return childOf(this.#paths.suspensions, operation);
  }
}

/**
 * The engine does not sync what it unpacks into a container. It keeps containers on the disk of the plugin's
 * own root, or with containerd's image store below /var/lib.
 */
async function syncContainers(ctx: Ctx, belowVarLib: string): Promise<void> {
  mustSucceed(
    'sync',
    await runCommand(ctx, 'sync', ['--file-system', '/', belowVarLib], { timeoutMs: Infinity }),
  );
}

/** Opens the file only when it is read. A stream that nobody reads would fail unheard after a rename. */
async function* chunksOf(file: string): AsyncGenerator<Buffer> {
  yield* createReadStream(file);
}
