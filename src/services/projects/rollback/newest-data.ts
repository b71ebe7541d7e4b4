/** Chooses the snapshot for a rollback with `--data-only` and without `--at`. */
import type { Ctx } from '../../../context.js';
import { dataBytesOf } from '../../../dataplane/pools/snapshots.js';
import { boundPathsOf } from '../../../docker/container-spec.js';
import { allSharpDrops } from '../../../lib/sharp-drops.js';
import type { ProjectDeps } from '../deps.js';
import { ancestorsOf, RECENT_MS } from '../snapshots/history.js';
import { existingDirectories, type Manifest, volumesWithSnapshot } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';
import { belongsToManifest, knownVolume } from '../snapshots/volume-operations.js';

/** A volume with no more than this share of its former data counts as emptied. */
const EMPTIED_SHARE = 0.1;

/**
 * Returns the newest snapshot that has data. A schedule goes on after `rm -rf`, so it skips those in which a
 * volume has lately been emptied or replaced, or a directory deleted.
 */
export async function findNewestData(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
): Promise<Manifest | undefined> {
  const { manifests } = await deps.store.list(project);
  const complete = manifests.filter(({ state }) => state === 'complete');
  const history = ancestorsOf(complete, 'data').filter(hasData);
  const newest = history.at(-1);
  if (newest === undefined) return undefined;
  const beforeLosses = await Promise.all(
    volumesWithSnapshot(newest).map((volume) => findBeforeLoss(ctx, deps, history, volume)),
  );
  const beforeDeletion = await findBeforeDeletion(ctx, deps, history, newest);
  const beforeReplacements = await findBeforeReplacements(deps, project, history);
  return (
    history.find((one) => [...beforeLosses, ...beforeReplacements, beforeDeletion].includes(one)) ?? newest
  );
}

/** Returns the last snapshot of each volume that an empty one has lately replaced. */
async function findBeforeReplacements(
  { store }: ProjectDeps,
  project: string,
  history: readonly Manifest[],
): Promise<Manifest[]> {
  const { losses = [] } = (await store.findState(project)) ?? {};
  return losses
    .filter(
      ({ kind, noticedAt }) => kind === 'replaced volume' && Date.now() - Date.parse(noticedAt) <= RECENT_MS,
    )
    .flatMap(({ id }) => history.findLast(({ volumes }) => volumes.some((one) => one.id === id)) ?? []);
}

/** Returns the last recent snapshot with a small directory that the containers mount, and that is gone. */
async function findBeforeDeletion(
  ctx: Ctx,
  { userDisk }: ProjectDeps,
  history: readonly Manifest[],
  newest: Manifest,
): Promise<Manifest | undefined> {
  const has = (manifest: Manifest, directory: string) =>
    existingDirectories(manifest).some(({ path }) => path === directory);
  const recent = history.filter(({ createdAt }) => Date.now() - Date.parse(createdAt) <= RECENT_MS);
  for (const directory of newest.containers.flatMap(({ spec }) => boundPathsOf(spec))) {
    const last = recent.findLast((one) => has(one, directory));
    if (last && last !== newest && (await userDisk.kindOf(ctx, directory)) === 'missing') return last;
  }
  return undefined;
}

function hasData({ update, volumes }: Manifest): boolean {
  return update?.failure === undefined && volumes.every(({ lacksSnapshot }) => !lacksSnapshot);
}

/** Returns the last snapshot with the data of a volume that is still emptied in the newest one. */
async function findBeforeLoss(
  ctx: Ctx,
  deps: ProjectDeps,
  history: readonly Manifest[],
  volume: SavedVolume,
): Promise<Manifest | undefined> {
  const record = knownVolume(deps, volume);
  const parts = record === null ? [] : await deps.snapshots.list(ctx, record.name);
  const copies = history.flatMap((manifest) => {
    const part = parts.find((snapshot) => belongsToManifest(manifest, snapshot));
    return part ? { manifest, bytes: dataBytesOf(part) } : [];
  });
  const newestBytes = copies.at(-1)?.bytes ?? 0;
  const loss = allSharpDrops(copies, ({ bytes }) => bytes).findLast(
    ({ after, before }) =>
      newestBytes <= before.bytes * EMPTIED_SHARE &&
      Date.now() - Date.parse(after.manifest.createdAt) <= RECENT_MS,
  );
  return loss?.copies.findLast(({ bytes }) => bytes * EMPTIED_SHARE >= newestBytes && bytes > 0)?.manifest;
}
