/**
 * The operation that moves a volume. It runs on the old host until the switch, so losing the new host cannot
 * block the volume or its containers. It ends on the new host, so the old one is not needed after the switch.
 * For a shared pool, the host on the other side of the move does the work of both.
 *
 * INVARIANTS
 * - Until the switch, a failure or a cancellation leaves the volume as it was.
 * - If the new host cannot accept the data, the old one takes the volume back (leftovers.ts).
 */
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import { type Ctx, withDeadline } from '../../context.js';
import { AppError, isTemporary } from '../../errors.js';
import type { OperationKind, Retry, RunningOperation } from '../../operations/operation.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import {
  isInCutover,
  isAt,
  type ReplicaLocation,
  withDestination,
  withoutReplicas,
} from '../../volumes/records/moving.js';
import type { VolumeKey } from '../../volumes/records/known-volumes.js';
import { activeReplica, isHeldExclusively, withController } from '../../volumes/records/volume.js';
import { LostDataError } from '../../dataplane/pools/pool.js';
import { type OutgoingMove, type MoveSender, PassError, LostHostError } from './sender.js';
import { COPIED, MOVE } from './moves.js';
import { settleRoute } from './leftovers.js';
import type { Core } from '../core.js';

const locationShape = z.object({
  node: z.string(),
  pool: z.string().regex(poolPattern),
  isShared: z.boolean().optional(),
});

export const moveShape = z.object({
  from: locationShape,
  to: locationShape,
  restart: z.boolean(),
});

export type MoveParameters = z.infer<typeof moveShape>;

export type Move = RunningOperation<MoveParameters>;

/** Other hosts clean up by themselves if they do not answer in this time. */
const CLEAN_UP_MS = 60_000;

/**
 * Long enough that a reboot of the new host does not discard hours of copying. Containers still run during
 * this pass.
 */
const FIRST_PASS_TIMEOUT_MS = 15 * 60_000;

/** The new host has not accepted the data yet. */
class CutoverError extends AppError {}

/** The kind without its steps, which is enough to find a running move. */
export const MOVE_KIND = { name: MOVE, isForAnyHost: true, parameters: moveShape };

export function moveKind(core: Core, sender: MoveSender): OperationKind<MoveParameters> {
  return {
    ...MOVE_KIND,
    queuesWhenBusy: true,
    steps: [
      {
        name: 'copying the data',
        retry: retryPass(firstPassTimeoutMs(core)),
        run: (ctx, move) => copy(ctx, core, sender, move),
      },
      { name: COPIED, run: (ctx, move) => takeVolume(ctx, core, sender, move) },
      {
        name: 'copying the changes',
        retry: retryPass(core.failoverAfterMs),
        run: (ctx, move) => sender.copyLast(ctx, outgoingOf(core, move)),
      },
      {
        name: 'switching to the new location',
        isPointOfNoReturn: true,
        retry: retryPass(core.failoverAfterMs),
        run: (ctx, move) => sender.switchOver(ctx, outgoingOf(core, move)),
      },
      {
        name: 'finishing',
        runsOn: ({ parameters }) => parameters.to.node,
        retry: retryCutover(core),
        async run(ctx, move) {
          await awaitCutover(ctx, core, move);
          await finish(ctx, core, move);
        },
      },
    ],
    undo: (ctx, move) => undo(ctx, core, sender, move),
  };
}

function firstPassTimeoutMs({ failoverAfterMs }: Core): number {
  return Math.max(FIRST_PASS_TIMEOUT_MS, failoverAfterMs);
}

/**
 * Limits the retries, because a pass can fail forever: on a bad sector, or with a firewall between two live
 * hosts.
 */
function retryPass(forMs: number): Retry<MoveParameters> {
  return {
    // This host cannot recover lost data, and stopped containers do not wait for a lost host.
    on: (error) => isTemporary(error) && !(error instanceof LostDataError || error instanceof LostHostError),
    forMs,
    mayGiveUp: (error) => error instanceof PassError,
    describeGivingUp: ({ message }, move) =>
      `the move keeps failing, so volume ${volumeOf(move).name} stays where it is: ${message}`,
  };
}

/**
 * No container can use the volume before the cutover. So the move gives up if the old host can take it back.
 */
function retryCutover(core: Core): Retry<MoveParameters> {
  return {
    on: (error) => error instanceof CutoverError || isTemporary(error),
    forMs: core.failoverAfterMs,
    mayGiveUp: (error, { parameters }) =>
      error instanceof CutoverError && !isUnavailable(core.liveness, parameters.from.node),
    describeGivingUp: ({ message }, move) => describeReturn(core, move, message),
  };
}

function describeReturn(core: Core, { parameters }: Move, cause: string): string {
  return `${cause}. The volume returns to ${describeLocation(core, parameters.from)}`;
}

function volumeOf({ volumes: [volume] }: Move): VolumeKey {
  if (volume === undefined) throw new AppError('internal', 'the record of the move names no volume');
  return volume;
}

function outgoingOf({ failoverAfterMs }: Core, move: Move): OutgoingMove {
  const { from, to } = move.parameters;
  const progress = (doneBytes: number, totalBytes: number) => {
    move.reportProgress(doneBytes, totalBytes);
  };
  return { operation: move.id, volume: volumeOf(move), from, to, progress, timeoutMs: failoverAfterMs };
}

/** If the move may not stop containers, it takes the volume exclusively at once. Then one pass is enough. */
async function copy(ctx: Ctx, core: Core, sender: MoveSender, move: Move): Promise<void> {
  const { records } = core;
  const { from, restart, to } = move.parameters;
  const outgoing = { ...outgoingOf(core, move), timeoutMs: firstPassTimeoutMs(core) };
  const volume = await sender.read(ctx, outgoing);
  if (volume === null) return;
  await records.change(ctx, volume, (now) =>
    isAt(activeReplica(now), from) ? withDestination(withController(now, from.node), to) : now,
  );
  if (restart || move.parent?.step !== undefined) return sender.copyLive(ctx, outgoing);
  await takeVolume(ctx, core, sender, move);
  await sender.copyLast(ctx, outgoing);
}

async function takeVolume(ctx: Ctx, core: Core, sender: MoveSender, move: Move): Promise<void> {
  const { users } = core;
  if ((await sender.read(ctx, outgoingOf(core, move))) === null) return;
  await move.awaitParent(ctx);
  await users.takeVolumes(ctx, move, {
    restart: move.parameters.restart,
    offersRestart: move.parent?.step === undefined,
  });
}

async function finish(ctx: Ctx, core: Core, move: Move): Promise<void> {
  const { events, records } = core;
  const { from, to } = move.parameters;
  const { name } = volumeOf(move);
  const problems = await move.containers.resume(ctx);
  const oldHost = records.nodeName(from.node);
  const moved = `volume ${name} is in ${describeLocation(core, to)} now`;
  const isClean = await settleOn(ctx, core, from, move);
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
 * Lets the storing plan accept the data (volumes/storing/cutover.ts).
 * @throws `not_found` if the data is missing; CutoverError after any other failure of that plan
 */
async function awaitCutover(ctx: Ctx, core: Core, move: Move): Promise<void> {
  const { records, snapshotChanges, work } = core;
  const { to } = move.parameters;
  const { name } = volumeOf(move);
  await records.fetch(ctx, name);
  const failure = await work.lockAndConverge(ctx, name).then(
    () => null,
    (reason: unknown) => AppError.from(reason),
  );
  const volume = await records.fetchRecord(ctx, name);
  if (volume === null || !isAt(activeReplica(volume), to))
    throw new AppError('conflict', `volume ${name} was moved or removed meanwhile: repeat the command`);
  if (!isInCutover(volume)) return snapshotChanges.note(ctx, volume);
  const text = `cannot put the data of volume ${name} in its place: ${failure?.message ?? 'try again'}`;
  if (failure?.code === 'not_found')
    throw new AppError('not_found', describeReturn(core, move, text), { cause: failure });
  throw new CutoverError(failure?.code ?? 'unavailable', text, { cause: failure });
}

async function undo(ctx: Ctx, core: Core, sender: MoveSender, move: Move): Promise<void> {
  const { records } = core;
  const key = volumeOf(move);
  sender.forget(move.id);
  const volume = await records.fetchRecord(ctx, key.name);
  if (volume?.reservation?.operation !== move.id) return;
  await records.change(ctx, key, (now) => withoutReplicas(now, ({ state }) => state === 'creating'));
  // Changing the hold also converges the volume, which may fail. The containers must still be restarted.
  await move.hold(ctx, 'none').catch((reason: unknown) => {
    if (isHeldExclusively(records.volume(key.name) ?? volume)) throw reason;
  });
  // Once the hold has ended, the old host takes the volume back. That must happen before the containers
  // start.
  if (isInCutover(volume)) await settleOn(ctx, core, move.parameters.from, move);
  const problems = await move.containers.resume(ctx);
  if (problems.length > 0) await move.remark(ctx, ...problems);
  await settleOn(ctx, core, move.parameters.to, move);
}

function describeLocation({ records }: Core, { node, pool, isShared }: ReplicaLocation): string {
  return isShared === true ? `pool ${pool}` : `pool ${pool} of host ${records.nodeName(node)}`;
}

/**
 * Lets a host delete what it no longer needs of the volume. Returns false if that host has to do it later.
 */
async function settleOn(
  ctx: Ctx,
  core: Core,
  { node, pool, isShared }: ReplicaLocation,
  move: Move,
): Promise<boolean> {
  if (node !== core.node && isUnavailable(core.liveness, node)) return false;
  const request = { ...volumeOf(move), pool: isShared === true ? pool : undefined };
  try {
    await core.link.request(withDeadline(ctx, CLEAN_UP_MS), node, settleRoute, request);
    return true;
  } catch (err) {
    ctx.signal.throwIfAborted();
    ctx.log.info({ volume: volumeOf(move).name, err }, 'cannot clean up after the move yet');
    return false;
  }
}
