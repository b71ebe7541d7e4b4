/** Moves the volumes of a project, each in a child that has the name of its volume. */
import type { Ctx } from '../../../context.js';
import { COPIED } from '../../moves/front.js';
import type { RunningOperation } from '../../../operations/operation.js';
import { storingNode } from '../../../volumes/records/volume.js';
import { type Definition, ownVolumeNames } from '../model/definition.js';
import type { ProjectDeps } from '../deps.js';
import type { Plan } from './plan.js';

/** The step of the project's move for which the moves of its volumes wait. */
export const LAST_PASS = 'copying the last changes';

type ProjectMove = RunningOperation<unknown>;

/**
 * Returns the project's volumes that are stored on a host other than `node`. Volumes in shared pools are not
 * included.
 */
export async function volumesNotOn(
  ctx: Ctx,
  { records }: ProjectDeps,
  definition: Pick<Definition, 'volumes'>,
  node: string,
): Promise<string[]> {
  const volumes = await Promise.all(ownVolumeNames(definition).map((name) => records.fetch(ctx, name)));
  return volumes.flatMap((volume) => (volume && (storingNode(volume) ?? node) !== node ? volume.name : []));
}

export async function beginVolumeMoves(
  ctx: Ctx,
  deps: ProjectDeps,
  { definition, node }: Plan,
  { children }: ProjectMove,
): Promise<void> {
  for (const volume of await volumesNotOn(ctx, deps, definition, node))
    await children.begin(ctx, volume, (parent) =>
      deps.moves.begin(ctx, { volume, node, restart: false, parent: { ...parent, step: LAST_PASS } }),
    );
}

/**
 * Waits until each move has made its first pass.
 * @throws `conflict` with the error of a move
 */
export function awaitFirstPasses(
  ctx: Ctx,
  _deps: ProjectDeps,
  { definition }: Plan,
  { children }: ProjectMove,
): Promise<void> {
  return children.awaitSuccess(ctx, ownVolumeNames(definition), COPIED);
}

export function finishVolumes(
  ctx: Ctx,
  _deps: ProjectDeps,
  { definition }: Plan,
  { children }: ProjectMove,
): Promise<void> {
  return children.awaitSuccess(ctx, ownVolumeNames(definition));
}
