/**
 * Rejects a schedule that would skip every snapshot while containers use its volume. The amount of data
 * decides, not the volume's size, so an empty volume can have a schedule in any pool. If it outgrows the
 * limit later, `status` warns before (`findLongHold`), and reports the skips that schedules.ts records.
 */
import type { Ctx } from '../../context.js';
import type { Pool } from '../../dataplane/pools/pool.js';
import type { SnapshotCost } from '../../dataplane/pools/snapshots.js';
import { AppError, hasCode } from '../../errors.js';
import { formatDuration } from '../../lib/duration.js';
import { few } from '../../lib/text.js';
import { parseSchedule } from '../../lib/time-schedule.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { replicaOf } from '../../volumes/records/volume.js';
import { keyOf } from '../../volumes/lookup.js';
import { runningController, runningUser } from './hosts.js';
import { checkRoutineSpaceRoute, estimateRoute, flushRoute } from './routes.js';
import type { ExtensionHost } from '../../volumes/extensions.js';
import { snapshotFields } from './volume-fields.js';
import { about, type Finding, wrong } from '../../lib/finding.js';
import { advice, command, commandLineOf, type Remedy } from '../../lib/remedy.js';

/** How long a scheduled snapshot may hold the writers of its volume. */
export const MAX_HOLD_MS = 1000;

/** `status` warns from this part of a limit on. */
const NEAR_LIMIT = 2 / 3;

/** Says that a snapshot would exceed `MAX_HOLD_MS`. */
export function describeLongHold({ holdMs }: SnapshotCost): string {
  const hold = formatDuration(Math.ceil(holdMs / 1000) * 1000);
  return `its containers could not write for about ${hold}, and a schedule allows ${formatDuration(MAX_HOLD_MS)}`;
}

/** Returns the cause and the remedy for a volume whose snapshots exceed a limit; empty if there is none. */
export function remedyForLongHold(volume: string, { isFragmented, isInstant }: SnapshotCost): string {
  if (isFragmented !== true)
    return isInstant
      ? ''
      : `The pool of ${volume} copies snapshots. To make them instant, run "${commandLineOf(moveCommand(volume))}"`;
  return (
    `The data of ${volume} is fragmented. The plugin rewrites it in the background, if its pool has room for that: ` +
    'remove snapshots, or make the pool larger'
  );
}

function moveCommand(volume: string): Remedy {
  return command`docker openebs volume move ${volume} --pool instant --restart`;
}

/** Returns about how long the copy for a snapshot holds the writers (hold-watch.ts); 0 if that is short. */
export function copyHoldMsOf(volume: VolumeRecord): number {
  const { copyHold } = snapshotFields.of(volume);
  return copyHold?.pool === replicaOf(volume).pool ? copyHold.ms : 0;
}

/**
 * Returns the warning if one snapshot of all these volumes nears the limit. It reads only their records.
 * @param run what the schedule makes
 */
export function findLongHold(
  all: readonly VolumeRecord[],
  maxHoldMs: number,
  run: 'snapshot' | 'backup' = 'snapshot',
): Finding | undefined {
  const copied = all.filter((volume) => copyHoldMsOf(volume) > 0);
  const holdMs = copied.reduce((sum, volume) => sum + copyHoldMsOf(volume), 0);
  const volumes = copied
    .toSorted((one, other) => copyHoldMsOf(other) - copyHoldMsOf(one))
    .map(({ name }) => name);
  const [slowest] = volumes;
  if (slowest === undefined || holdMs < NEAR_LIMIT * maxHoldMs) return undefined;
  const seconds = (ms: number) =>
    `${String(ms < 10_000 ? Math.round(ms / 100) / 10 : Math.round(ms / 1000))} s`;
  const limit = `${holdMs > maxHoldMs ? 'which is beyond' : 'and will fail beyond'} the limit of ${seconds(maxHoldMs)}`;
  const finding = wrong(
    'snapshot-slow',
    `${volumes.length === 1 ? 'volume' : 'volumes'} ${few(volumes.toSorted())}`,
    `each scheduled ${run} needs to hold writers for about ${seconds(holdMs)}, ${limit}: it copies ${few(volumes)}`,
    advice`make its snapshots instant: ${moveCommand(slowest)}`,
  );
  return about({ volumes }, finding);
}

/**
 * Checks the schedule that `volume update` is about to set. Accepts one that keeps no more than the present
 * one, because a lower number frees space. Also accepts it while a host of the volume is unavailable.
 * @throws `conflict`; `no_space`
 */
export async function checkNewSchedule(
  ctx: Ctx,
  deps: ExtensionHost,
  volume: VolumeRecord,
  schedule: string,
): Promise<void> {
  const present = parseSchedule(snapshotFields.of(volume).snapshotSchedule);
  const wanted = [...(parseSchedule(schedule) ?? [])];
  if (volume.status !== 'ready' || wanted.every(([period, count]) => count <= (present?.get(period) ?? 0)))
    return;
  const refusal = `a schedule would take no snapshot of volume ${volume.name}`;
  try {
    const controller = runningController(deps, volume);
    await flush(ctx, deps, volume).catch(() => undefined);
    const cost = await deps.link.request(ctx, controller, estimateRoute, keyOf(volume));
    // The schedule cures fragments itself.
    if (cost.holdMs > MAX_HOLD_MS && cost.isFragmented !== true)
      throw new AppError(
        'conflict',
        `${refusal} while it is in use: ${describeLongHold(cost)}. ${remedyForLongHold(volume.name, cost)}`,
      );
    await deps.link.request(ctx, controller, checkRoutineSpaceRoute, keyOf(volume));
  } catch (reason) {
    if (!hasCode(reason, 'unavailable', 'deadline_exceeded')) throw reason;
    ctx.log.info({ volume: volume.name, err: reason }, 'cannot check whether the schedule can run');
  }
}

/** The pool does not see what is still in the cache of the file system. */
async function flush(ctx: Ctx, deps: ExtensionHost, volume: VolumeRecord): Promise<void> {
  const user = runningUser(deps, volume);
  if (user !== undefined) await deps.link.request(ctx, user, flushRoute, keyOf(volume));
}

/**
 * Checks the schedule of a clone or an import, on the host that is about to copy `dataBytes` for it.
 * @throws `conflict`
 */
export async function checkScheduleOfNewVolume(
  pool: Pool,
  volume: VolumeRecord,
  dataBytes: number,
): Promise<void> {
  if (snapshotFields.of(volume).snapshotSchedule === '') return;
  const cost = await pool.estimateSnapshot(dataBytes);
  if (cost.holdMs <= MAX_HOLD_MS) return;
  throw new AppError(
    'conflict',
    `a schedule would take no snapshot of volume ${volume.name} while it is in use: ${describeLongHold(cost)}. Create it without the ` +
      `option snapshots, and set that later. ${remedyForLongHold(volume.name, cost)}`,
  );
}

/**
 * Checks that a move into a pool of this host does not break the volume's schedule. A schedule that already
 * skips snapshots does not block the move.
 * @throws `conflict`
 */
export async function checkScheduleOfMove(
  pool: Pool,
  volume: VolumeRecord,
  dataBytes: number,
): Promise<void> {
  const { snapshotSchedule, snapshotSkip } = snapshotFields.of(volume);
  if (snapshotSchedule === '' || snapshotSkip !== undefined) return;
  const cost = await pool.estimateSnapshot(dataBytes);
  if (cost.holdMs <= MAX_HOLD_MS) return;
  throw new AppError(
    'conflict',
    `in pool ${pool.name}, which copies snapshots, the schedule of volume ${volume.name} would take none: ${describeLongHold(cost)}. Choose a ` +
      `pool with instant snapshots ("docker openebs pool ls"), or end the schedule: docker openebs volume update ${volume.name} -o snapshots=none`,
  );
}
