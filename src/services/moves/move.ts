/**
 * The operation that moves a volume. It runs on the old host until the switch, so the loss of the new host cannot keep the volume or
 * its containers. It ends on the new host, so the old one is not needed after the switch. For a shared pool, the host on the other
 * side of the move does the work of both.
 *
 * INVARIANTS
 * - Until the switch, a failure or a cancellation leaves the volume as it was.
 * - If the new host cannot accept the data, the old one takes the volume back (remains.ts).
 * - However it ends, the containers that it has stopped start again (operations/stopped-containers.ts).
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import type { OperationKind, RunningOperation } from '../../operations/operation.js';
import type { VolumeUsers } from '../../operations/volume-users.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import {
  isInCutover,
  isAt,
  type Place,
  withDestination,
  withoutReplicas,
} from '../../volumes/records/moving.js';
import type { VolumeKey } from '../../volumes/records/volume-records.js';
import { activeReplica, isHeldExclusively, withController } from '../../volumes/records/volume.js';
import type { Departure, Departures } from './departures.js';
import type { MoveDeps } from './deps.js';
import { follow } from './following.js';
import { COPIED, MOVE } from './moves.js';
import { settleRoute } from './remains.js';

/** What the steps of a move work with. */
export interface MoveKindDeps extends MoveDeps {
  readonly users: VolumeUsers;
  readonly departures: Departures;
}

const placeShape = z.object({
  node: z.string(),
  pool: z.string().regex(poolPattern),
  isShared: z.boolean().optional(),
});

/** The parameters of a move. */
export const moveShape = z.object({
  from: placeShape,
  to: placeShape,
  restart: z.boolean(),
  after: z.object({ id: z.string(), step: z.string().optional() }).optional(),
});

/** What `moveShape` describes. */
export type MoveParameters = z.infer<typeof moveShape>;

type Move = RunningOperation<MoveParameters>;

/** The hosts that may have stopped containers. */
const checkpointShape = z.array(z.string()).default([]);

/** Other hosts clean up by themselves if they do not answer in this time. */
const CLEAN_UP_MS = 60_000;

/** A reboot of the new host must not undo hours of copying. No container has been stopped at that time. */
const FIRST_PASS_TIMEOUT_MS = 15 * 60_000;

/** Operation ID -> when this process has first failed to accept its data. */
type Failures = Map<string, number>;

/** Returns the kind of operation that moves a volume. */
export function moveKind(deps: MoveKindDeps): OperationKind<MoveParameters> {
  const failures: Failures = new Map();
  return {
    name: MOVE,
    isForAnyHost: true,
    parameters: moveShape,
    queuesWhenBusy: true,
    steps: [
      { name: 'copying the data', run: (ctx, move) => copy(ctx, deps, move) },
      { name: COPIED, run: (ctx, move) => takeVolume(ctx, deps, move) },
      {
        name: 'copying the changes',
        run: (ctx, move) => deps.departures.copyLast(ctx, departureOf(deps, move)),
      },
      {
        name: 'switching to the new place',
        isPointOfNoReturn: true,
        run: (ctx, move) => deps.departures.switchOver(ctx, departureOf(deps, move)),
      },
      {
        name: 'finishing',
        runsOn: ({ parameters }) => parameters.to.node,
        async run(ctx, move) {
          await awaitCutover(ctx, deps, move, failures);
          await finish(ctx, deps, move);
        },
      },
    ],
    undo: (ctx, move) => undo(ctx, deps, move),
  };
}

function volumeOf({ volumes: [volume] }: Move): VolumeKey {
  if (volume === undefined) throw new AppError('internal', 'the record of the move names no volume');
  return volume;
}

function departureOf({ failoverAfterMs }: MoveDeps, move: Move): Departure {
  const { from, to } = move.parameters;
  const progress = (doneBytes: number, totalBytes: number) => {
    move.reportProgress(doneBytes, totalBytes);
  };
  return { operation: move.id, volume: volumeOf(move), from, to, progress, timeoutMs: failoverAfterMs };
}

/** If no container may be stopped, none may start either. Then one pass is enough. */
async function copy(ctx: Ctx, deps: MoveKindDeps, move: Move): Promise<void> {
  const { departures, records } = deps;
  const { after, from, restart, to } = move.parameters;
  const timeoutMs = Math.max(FIRST_PASS_TIMEOUT_MS, deps.failoverAfterMs);
  const departure = { ...departureOf(deps, move), timeoutMs };
  const volume = await departures.read(ctx, departure);
  if (volume === null) return;
  await records.change(ctx, volume, (now) =>
    isAt(activeReplica(now), from) ? withDestination(withController(now, from.node), to) : now,
  );
  if (restart || after !== undefined) return departures.copyLive(ctx, departure);
  await takeVolume(ctx, deps, move);
  await departures.copyLast(ctx, departure);
}

async function takeVolume(ctx: Ctx, deps: MoveKindDeps, move: Move): Promise<void> {
  const { departures, users } = deps;
  const { after, restart } = move.parameters;
  if ((await departures.read(ctx, departureOf(deps, move))) === null) return;
  if (after !== undefined && (await follow(ctx, deps, after)).state !== 'running')
    throw new AppError(
      'conflict',
      `operation ${after.id}, which has begun this move, has ended: repeat the command`,
    );
  await users.takeVolumes(ctx, move, {
    restart,
    offersRestart: after === undefined,
    async beforeStop(node) {
      const nodes = checkpointShape.parse(move.checkpoint());
      if (!nodes.includes(node)) await move.saveCheckpoint(ctx, [...nodes, node]);
    },
  });
}

async function finish(ctx: Ctx, deps: MoveKindDeps, move: Move): Promise<void> {
  const { events, records, users } = deps;
  const { from, to } = move.parameters;
  const { name } = volumeOf(move);
  const problems = await users.start(ctx, move.id, checkpointShape.parse(move.checkpoint()));
  const oldHost = records.nodeName(from.node);
  const moved = `volume ${name} is in ${describePlace(deps, to)} now`;
  const isClean = await settleOn(ctx, deps, from, move);
  await move.remark(
    ctx,
    isClean ? moved : `${moved}. Host ${oldHost} deletes the old data as soon as it can`,
  );
  const attributes = { from: from.isShared === true ? `pool ${from.pool}` : oldHost, pool: to.pool };
  ctx.log.info({ volume: name, ...attributes }, 'the volume has moved');
  events.note({ type: 'volume', action: 'move', actorId: name, attributes });
  if (problems.length > 0) throw new AppError('conflict', `${moved}. But ${problems.join('. Also, ')}`);
}

/**
 * Lets the storing plan accept the data (volumes/storing/cutover.ts). No container can use the volume before that, so this gives up
 * if the data is missing, or if it keeps failing while the old host could take the volume back.
 */
async function awaitCutover(ctx: Ctx, deps: MoveKindDeps, move: Move, failures: Failures): Promise<void> {
  const { failoverAfterMs, liveness, records, snapshotChanges, work } = deps;
  const { from, to } = move.parameters;
  const { name } = volumeOf(move);
  await records.fetch(ctx, name);
  const failure = await work.lockAndConverge(ctx, name).then(
    () => null,
    (reason: unknown) => AppError.from(reason),
  );
  const volume = await records.fetchRecord(ctx, name);
  const since = failures.get(move.id) ?? performance.now();
  failures.delete(move.id);
  if (volume === null || !isAt(activeReplica(volume), to))
    throw new AppError('conflict', `volume ${name} was moved or removed meanwhile: repeat the command`);
  if (!isInCutover(volume)) return snapshotChanges.note(ctx, volume);
  const text = `cannot put the data of volume ${name} in its place: ${failure?.message ?? 'try again'}`;
  const isOverdue = performance.now() - since >= failoverAfterMs && !isUnavailable(liveness, from.node);
  if (isOverdue || hasCode(failure, 'not_found')) {
    const outcome = `The volume returns to ${describePlace(deps, from)}`;
    throw new AppError('conflict', `${text}. ${outcome}`, { cause: failure });
  }
  failures.set(move.id, since);
  throw new AppError('unavailable', text, { cause: failure });
}

async function undo(ctx: Ctx, deps: MoveKindDeps, move: Move): Promise<void> {
  const { departures, records, users } = deps;
  const key = volumeOf(move);
  departures.forget(move.id);
  const volume = await records.fetchRecord(ctx, key.name);
  if (volume?.reservation?.operation !== move.id) return;
  await records.change(ctx, key, (now) => withoutReplicas(now, ({ state }) => state === 'creating'));
  // The convergence that follows the change of the hold may fail. That must not keep the containers from starting.
  await move.hold(ctx, 'none').catch((reason: unknown) => {
    if (isHeldExclusively(records.volume(key.name) ?? volume)) throw reason;
  });
  // Without the hold, the old host takes the volume back. The containers need it.
  if (isInCutover(volume)) await settleOn(ctx, deps, move.parameters.from, move);
  const problems = await users.start(ctx, move.id, checkpointShape.parse(move.checkpoint()));
  if (problems.length > 0) await move.remark(ctx, problems.join('. Also, '));
  await settleOn(ctx, deps, move.parameters.to, move);
}

function describePlace({ records }: MoveDeps, { node, pool, isShared }: Place): string {
  return isShared === true ? `pool ${pool}` : `pool ${pool} of host ${records.nodeName(node)}`;
}

/** Lets a host delete what it no longer needs of the volume. Returns false if that host has to do it later. */
async function settleOn(
  ctx: Ctx,
  deps: MoveKindDeps,
  { node, pool, isShared }: Place,
  move: Move,
): Promise<boolean> {
  if (node !== deps.node && isUnavailable(deps.liveness, node)) return false;
  const request = { ...volumeOf(move), pool: isShared === true ? pool : undefined };
  try {
    await deps.link.request(withDeadline(ctx, CLEAN_UP_MS), node, settleRoute, request);
    return true;
  } catch (err) {
    ctx.signal.throwIfAborted();
    ctx.log.info({ volume: volumeOf(move).name, err }, 'cannot clean up after the move yet');
    return false;
  }
}
