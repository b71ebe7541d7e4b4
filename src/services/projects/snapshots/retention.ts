/**
 * Decides which snapshots of updates and of a schedule are deleted because of their number. The
 * user's own snapshots, and those that rollbacks have kept, are never deleted here.
 */
import type { Ctx } from '../../../context.js';
import { dataBytesOf } from '../../../dataplane/pools/snapshots.js';
import {
  applyRules,
  expiredOf,
  keepBySchedule,
  keepIf,
  keepNewest,
  NEVER_EXPIRES,
  type Retention,
  type Rule,
} from '../../../lib/retention.js';
import { copiesKeptForDrops } from '../../../lib/sharp-drops.js';
import { parseSchedule, type Schedule } from '../../../lib/time-schedule.js';
import type { ProjectDeps } from '../deps.js';
import { type Manifest, volumesWithSnapshot } from '../model/manifest.js';
import type { SavedVolume } from '../model/definition.js';
import { keptUpdatesOf } from '../model/kept-updates.js';
import type { ProjectState } from '../model/state.js';
import { removeSnapshot } from './removal.js';
import { findDeletedVolume, UsabilityCheck } from './usability.js';
import { belongsToManifest, knownVolume } from './volume-operations.js';

/**
 * Updates that follow each other within this time are a series, such as a bad update and the attempts to
 * repair it.
 */
const SERIES_PAUSE_MS = 6 * 3_600_000;

const UNCHECKED = 'it cannot be checked now';

/** The automatic snapshots of a project, each list with the oldest first. */
interface Automatic {
  readonly all: readonly Manifest[];
  readonly usable: readonly Manifest[];
  /** Those with data that the later ones lack, and the reasons for users. */
  readonly irreplaceable: ReadonlyMap<Manifest, readonly string[]>;
}

function updateRetention(automatic: Automatic, keep: number): Retention<Manifest> {
  const { all } = automatic;
  const first = firstOfLastSeries(all);
  return applyRules(all, [
    keepNewest('update', keep, all),
    keepIf('before the last series of updates', (one) => one === first),
    ...safetyRules(automatic),
  ]);
}

function scheduleRetention(automatic: Automatic, schedule: Schedule): Retention<Manifest> {
  return applyRules(automatic.all, [keepBySchedule(schedule, automatic.all), ...safetyRules(automatic)]);
}

/** What stays whatever the numbers are. */
function safetyRules({ irreplaceable, usable }: Automatic): Rule<Manifest>[] {
  return [keepIf('newest usable', (one) => one === usable.at(-1)), (one) => irreplaceable.get(one) ?? []];
}

export function snapshotScheduleOf({ protection }: Pick<ProjectState, 'protection'>): Schedule {
  return parseSchedule(protection?.options['snapshots'] ?? '') ?? new Map();
}

/** Returns a function that says why a snapshot of the project stays. */
export async function explainRetention(
  deps: ProjectDeps,
  check: UsabilityCheck,
  project: string,
): Promise<Rule<Manifest>> {
  const byName = new Map<string, readonly string[]>();
  for (const kind of ['update', 'schedule'] as const) {
    // With this failure, nothing is removed either.
    const automatic = await classifyAutomatic(deps, check, project, kind).catch(() => null);
    if (!automatic) continue;
    const state = (await deps.store.findState(project)) ?? {};
    const retention =
      kind === 'update'
        ? updateRetention(automatic, keptUpdatesOf(state) || automatic.all.length)
        : scheduleRetention(automatic, snapshotScheduleOf(state));
    for (const [{ name }, reasons] of retention) byName.set(name, reasons);
  }
  return ({ kind, name }) =>
    kind === 'manual' || kind === 'rollback' ? [NEVER_EXPIRES] : (byName.get(name) ?? [UNCHECKED]);
}

/**
 * Removes the snapshots of updates that have expired.
 * @throws `unavailable` if the host of a volume is down. Nothing is removed then
 */
export async function removeOldUpdates(ctx: Ctx, deps: ProjectDeps, project: string): Promise<void> {
  const keep = keptUpdatesOf((await deps.store.findState(project)) ?? {});
  if (keep === 0) return;
  const automatic = await classifyAutomatic(deps, new UsabilityCheck(ctx, deps), project, 'update');
  for (const manifest of expiredOf(updateRetention(automatic, keep)))
    await removeSnapshot(ctx, deps, manifest);
}

/**
 * Removes the scheduled snapshots that have expired.
 * @throws as `removeOldUpdates`
 */
export async function removeExpired(
  ctx: Ctx,
  deps: ProjectDeps,
  project: string,
  schedule: Schedule,
): Promise<void> {
  const automatic = await classifyAutomatic(deps, new UsabilityCheck(ctx, deps), project, 'schedule');
  for (const manifest of expiredOf(scheduleRetention(automatic, schedule)))
    await removeSnapshot(ctx, deps, manifest);
}

async function classifyAutomatic(
  deps: ProjectDeps,
  check: UsabilityCheck,
  project: string,
  wanted: 'update' | 'schedule',
): Promise<Automatic> {
  const { manifests } = await deps.store.list(project);
  const all = manifests.filter(({ kind, state }) => kind === wanted && state === 'complete');
  const usable: Manifest[] = [];
  const irreplaceable = new Map<Manifest, readonly string[]>();
  for (const manifest of all) {
    const found = await check.of(manifest);
    if (found.usable === 'yes' && manifest.update?.failure === undefined) usable.push(manifest);
    // It may be the last usable one.
    if (found.usable === 'unknown') irreplaceable.set(manifest, [UNCHECKED]);
  }
  const volumes = new Map(all.flatMap(volumesWithSnapshot).map((volume) => [volume.id, volume]));
  for (const volume of volumes.values())
    for (const [manifest, reason] of await irreplaceableFor(deps, check, all, volume))
      irreplaceable.set(manifest, [reason]);
  return { all, usable, irreplaceable };
}

/**
 * Finds the snapshots around a sharp drop in the size of a volume, and the last one of a volume that has left
 * the project.
 */
async function irreplaceableFor(
  deps: ProjectDeps,
  check: UsabilityCheck,
  all: readonly Manifest[],
  volume: SavedVolume,
): Promise<[Manifest, string][]> {
  const record = knownVolume(deps, volume);
  if (record === null && findDeletedVolume(deps, volume) === undefined) return [];
  const parts = record === null ? [] : await check.snapshotsOf(record.name);
  const copies = all.flatMap((manifest) => {
    const part = parts.find((snapshot) => belongsToManifest(manifest, snapshot));
    return part ? { manifest, bytes: dataBytesOf(part) } : [];
  });
  const found = [...copiesKeptForDrops(copies, ({ bytes }) => bytes)].map(
    ({ manifest }): [Manifest, string] => [manifest, `volume ${volume.name} has shrunk sharply at that time`],
  );
  const last = all.findLast(({ volumes }) => volumes.some(({ id }) => id === volume.id));
  if (last && last !== all.at(-1))
    found.push([last, `it is the last one with the former volume ${volume.name}`]);
  return found;
}

/** This snapshot has the last state that ran for a long time, so it undoes the whole series of updates. */
function firstOfLastSeries(automatic: readonly Manifest[]): Manifest | undefined {
  return automatic.findLast(({ createdAt }, index) => {
    const previous = automatic[index - 1];
    return previous === undefined || Date.parse(createdAt) - Date.parse(previous.createdAt) > SERIES_PAUSE_MS;
  });
}
