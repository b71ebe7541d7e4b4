/**
 * Updates the Docker contexts when hosts join or leave, in each folder that `docker openebs` has registered.
 */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { CONTEXTS, isKnownContext, planContexts } from './docker-contexts.js';
import { unlessMissing } from '../../lib/files.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { retryUntilDone } from '../../lib/retry.js';
import type { HostFiles } from '../../docker/host-files.js';
import { AppError } from '../../errors.js';

export interface ContextFollowerDeps {
  /** All paths are those of this host. */
  readonly files: HostFiles;
  /** The file that lists the folders, as the plugin sees it. */
  readonly list: string;
  /** Directory of the plugin's sockets on the host. */
  readonly sockets: string;
}

/** Returns a function that takes the names of all hosts, and updates the contexts if they have changed. */
export function createContextFollower(
  ctx: Ctx,
  deps: ContextFollowerDeps,
): (hosts: readonly string[]) => void {
  const locks = new KeyedMutex();
  let known: readonly string[] = [];
  const update = () => retryUntilDone(ctx, 'update the Docker contexts', () => updateAll(ctx, deps, known));
  return (hosts) => {
    if (hosts.join() === known.join()) return;
    known = hosts;
    // Fails only when the plugin stops.
    locks.run('', ctx.signal, update).catch(() => undefined);
  };
}

async function updateAll(ctx: Ctx, deps: ContextFollowerDeps, hosts: readonly string[]): Promise<void> {
  const { files, list, sockets } = deps;
  const folders = (await unlessMissing(readFile(list, 'utf8')))?.split('\n') ?? [];
  for (const folder of folders.filter((line) => line !== '').map((line) => path.join(line, CONTEXTS))) {
    // This throws while the engine starts. If the user has removed the folder, the plugin does not recreate
    // it.
    if ((await files.kindOf(ctx, folder)) !== 'directory') continue;
    try {
      const existing = await files.read(ctx, folder);
      const contents = existing.map(({ content }) => content);
      const { remove, write } = planContexts(contents, sockets, hosts);
      const unknown = existing.find(
        ({ name, content }) => !isKnownContext(content) && write.some((one) => name.endsWith(one.name)),
      );
      if (unknown) throw new AppError('conflict', `${unknown.name} has an unknown format`);
      // The engine's API cannot delete a file, so this replaces it with a dangling link, which Docker
      // ignores.
      const entries = [...write, ...remove.map((name) => ({ name, target: 'removed' }))];
      if (entries.length > 0) await files.write(ctx, folder, entries);
    } catch (err) {
      ctx.log.warn({ err, folder }, 'cannot update the Docker contexts: run "docker openebs context update"');
    }
  }
}
