/** Chooses the snapshot for a rollback with `--data-only` and without `--at`. */
import type { Ctx } from '../../context.js';
import { dataBytesOf } from '../../dataplane/pools/snapshots.js';
import { allSharpDrops } from '../../lib/sharp-drops.js';
import type { ProjectDeps } from './deps.js';
import { type Manifest, volumesWithSnapshot } from './model/manifest.js';
import type { SavedVolume } from './model/definition.js';
import { RECENT_MS } from './rollback-target.js';
import { belongsToManifest, knownVolume } from './volume-operations.js';

/** A volume with no more than this share of its former data counts as emptied. */
const EMPTIED_SHARE = 0.1;

/**
 * Returns the newest snapshot that has data. A schedule goes on after `rm -rf`, so it skips those in which a
 * volume has lately been emptied.
 */
export async function findNewestData(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
): Promise<Manifest | undefined> {
  const { manifests } = await deps.store.list(project);
  const history = historyOfData(manifests.filter(({ state }) => state === 'complete'));
  const newest = history.at(-1);
  if (newest === undefined) return undefined;
  const beforeLosses = await Promise.all(
    volumesWithSnapshot(newest).map((volume) => findBeforeLoss(ctx, deps, history, volume)),
  );
  return history.find((one) => beforeLosses.includes(one)) ?? newest;
}

/**
 * Returns the snapshots from whose data the present data descends, the oldest first. The user has given up
 * those between a rollback of the data and its target.
 */
function historyOfData(snapshots: readonly Manifest[]): Manifest[] {
  let history: Manifest[] = [];
  /** By the name of a snapshot: the history that ends with it. */
  const histories = new Map<string, Manifest[]>();
  for (const snapshot of snapshots) {
    const { kind, name, rollback, update } = snapshot;
    const hasData = update?.failure === undefined && snapshot.volumes.every((one) => !one.lacksSnapshot);
    const withSnapshot = hasData ? [...history, snapshot] : history;
    histories.set(name, withSnapshot);
    if (kind !== 'rollback' || rollback?.keepData) history = withSnapshot;
    else history = histories.get(rollback?.snapshot ?? '') ?? history;
  }
  return history;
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
