/** Decides which of the snapshots that the provider service has taken are deleted: by their number, or for space. */
import type { Ctx } from '../context.js';
import { AppError, hasCode } from '../errors.js';
import { few } from '../lib/text.js';
import type { ProjectDeps } from './deps.js';
import type { Manifest } from './manifest.js';
import { removeSnapshot } from './removal.js';

/** Updates that follow each other within this time are a series, such as a bad update and the attempts to repair it. */
const SERIES_GAP_MS = 6 * 3_600_000;

/** Removes the oldest automatic snapshots. The newest `keep` stay, and so does the first of the last series. */
export async function removeOldUpdates(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  keep: number,
): Promise<void> {
  const automatic = await listAutomatic(deps, project);
  const spared = firstOfLastSeries(automatic);
  for (const manifest of automatic.slice(0, -keep))
    if (manifest !== spared) await removeSnapshot(ctx, deps, manifest);
}

/**
 * Removes automatic snapshots, the oldest first, until the pools have the space for a snapshot of the volumes. The first of the last
 * series stays.
 * @returns the names of the removed snapshots
 * @throws `no_space`
 */
export async function makeRoom(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  volumes: readonly string[],
): Promise<string[]> {
  const automatic = await listAutomatic(deps, project);
  const spared = firstOfLastSeries(automatic);
  const expendable = automatic.filter((manifest) => manifest !== spared);
  const removed: string[] = [];
  for (;;) {
    try {
      await deps.snapshots.checkSpace(ctx, volumes);
      return removed;
    } catch (reason) {
      if (!hasCode(reason, 'no_space')) throw reason;
      const oldest = expendable.shift();
      if (oldest === undefined) {
        const { manifests } = await deps.files.list(project);
        // After a rollback without room for a copy, the snapshot that it has kept is the one that takes space.
        const kept = manifests.filter(({ kind, state }) => kind === 'rollback' && state === 'complete');
        throw noRoomError(reason, project, removed, [...(spared ? [spared] : []), ...kept]);
      }
      await removeSnapshot(ctx, deps, oldest);
      removed.push(oldest.name);
    }
  }
}

async function listAutomatic({ files }: ProjectDeps, project: string): Promise<Manifest[]> {
  const { manifests } = await files.list(project);
  return manifests.filter(({ kind, state }) => kind === 'update' && state === 'complete');
}

/** It has the last state that has run for long, so it is the way back from the whole series. */
function firstOfLastSeries(automatic: readonly Manifest[]): Manifest | undefined {
  return automatic.findLast(({ createdAt }, index) => {
    const previous = automatic[index - 1];
    return previous === undefined || Date.parse(createdAt) - Date.parse(previous.createdAt) > SERIES_GAP_MS;
  });
}

function noRoomError(
  cause: AppError,
  project: string,
  removed: readonly string[],
  spared: readonly Manifest[],
): AppError {
  const sentences = [cause.message];
  if (removed.length > 0) sentences.push(`The plugin has already deleted ${few(removed)}`);
  if (spared.length > 0)
    sentences.push(
      `If the project works now, you can run "docker openebs project rm ${project} ${spared.map(({ name }) => name).join(' ')}"`,
    );
  return new AppError('no_space', sentences.join('. '), { cause });
}
