/** Moves the volumes of a project, each in an operation of its own. The checkpoint of the project's move has their IDs. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { describeStall, follow, unlessOver } from '../../moves/following.js';
import { COPIED } from '../../moves/moves.js';
import type { RunningOperation } from '../../../operations/operation.js';
import type { OperationRecord } from '../../../cluster/state/records.js';
import { storingNode } from '../../../volumes/records/volume.js';
import { ownVolumeNames } from '../manifest.js';
import type { Bundle } from '../sending/bundle.js';
import type { MoveDeps, Plan } from './plan.js';

/** The step of the project's move for which the moves of its volumes wait. */
export const LAST_PASS = 'copying the last changes';

type Parent = Pick<RunningOperation<unknown>, 'id' | 'checkpoint' | 'saveCheckpoint' | 'reportProgress'>;

/** By the name of the volume. */
const begunShape = z.record(z.string(), z.string()).default({});

/** Returns the volumes of a project that another host stores than this node. A volume of a pool for all hosts is not among them. */
export async function volumesNotOn(
  ctx: Ctx,
  { records }: MoveDeps,
  bundle: Pick<Bundle, 'volumes'>,
  node: string,
): Promise<string[]> {
  const volumes = await Promise.all(ownVolumeNames(bundle).map((name) => records.fetch(ctx, name)));
  return volumes.flatMap((volume) => (volume && (storingNode(volume) ?? node) !== node ? volume.name : []));
}

/** Begins the moves, and waits until each has made its first pass. */
export async function copyVolumes(
  ctx: Ctx,
  deps: MoveDeps,
  { bundle, node }: Plan,
  parent: Parent,
): Promise<void> {
  const after = { id: parent.id, step: LAST_PASS };
  for (const volume of await volumesNotOn(ctx, deps, bundle, node)) {
    const begun = begunShape.parse(parent.checkpoint());
    if (volume in begun) continue;
    const move = await deps.moves.begin(ctx, { volume, node, restart: false, after }).catch(asFinal);
    await failPoint('after project has begun an operation');
    if (move) await parent.saveCheckpoint(ctx, { ...begun, [volume]: move.id });
  }
  await followAll(ctx, deps, parent, COPIED);
}

/** A move is also refused as `unavailable` if the new host is drained or full. The runner would retry that for ever. */
function asFinal(cause: unknown): never {
  throw hasCode(cause, 'unavailable') ? new AppError('conflict', cause.message, { cause }) : cause;
}

/**
 * Checks that no move has failed while another one was copying.
 * @throws `conflict` with its error
 */
export async function checkVolumeMoves(ctx: Ctx, { operations }: MoveDeps, parent: Parent): Promise<void> {
  for (const id of idsOf(parent)) rejectIfFailed(await operations.get(ctx, id));
}

/** Waits for the end of the moves. */
export function finishVolumes(ctx: Ctx, deps: MoveDeps, _plan: Plan, parent: Parent): Promise<void> {
  return followAll(ctx, deps, parent);
}

/** Cancels the moves where that is still possible, and waits until none keeps containers from its volume. */
export async function endVolumeMoves(ctx: Ctx, deps: MoveDeps, parent: Parent): Promise<void> {
  for (const id of idsOf(parent)) await deps.operations.cancel(ctx, id).catch(unlessOver);
  for (const id of idsOf(parent)) await follow(ctx, deps, { id }).catch(unlessOver);
}

function idsOf(parent: Parent): string[] {
  return Object.values(begunShape.parse(parent.checkpoint()));
}

/** Waits until each move is in this step or has succeeded, and reports the sum of their progress. */
async function followAll(ctx: Ctx, deps: MoveDeps, parent: Parent, step?: string): Promise<void> {
  const reported = new Map<string, NonNullable<OperationRecord['progress']>>();
  const sum = (field: 'doneBytes' | 'totalBytes') =>
    [...reported.values()].reduce((all, one) => all + one[field], 0);
  const onChange = (move: OperationRecord) => {
    if (move.progress !== null) reported.set(move.id, move.progress);
    const stall = describeStall(move);
    if (reported.size > 0 || stall !== undefined)
      parent.reportProgress(sum('doneBytes'), sum('totalBytes'), stall);
  };
  const ended = new AbortController();
  const following = { ...ctx, signal: AbortSignal.any([ctx.signal, ended.signal]) };
  const followOne = async (id: string) => {
    const move = await follow(following, deps, { id, step }, onChange);
    rejectIfFailed(move);
    const totalBytes = reported.get(id)?.totalBytes ?? 0;
    reported.set(id, { doneBytes: totalBytes, totalBytes });
  };
  try {
    await Promise.all(idsOf(parent).map(followOne));
  } finally {
    ended.abort();
  }
}

function rejectIfFailed({ state, ending, error, subject }: OperationRecord): void {
  if (['failed', 'canceled'].includes(ending ?? state))
    throw new AppError('conflict', error || `the move of volume ${subject} was canceled`);
}
