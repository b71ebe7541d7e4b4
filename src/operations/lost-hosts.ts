/**
 * Takes over the volumes of shared pools from a lost host. Their data is still available, so their schedules
 * and checks must continue.
 */
import type { Ctx } from '../context.js';
import type { OperationRecord, VolumeRecord } from '../cluster/state/records.js';
import type { VolumeDeps } from '../volumes/deps.js';
import { isUnavailable } from '../volumes/records/liveness.js';
import type { VolumeKey } from '../volumes/records/known-volumes.js';
import { controllerOf, isShared, withController } from '../volumes/records/volume.js';
import { isDuplicateNode } from '../volumes/volume-errors.js';
import type { OperationKind } from './operation.js';
import type { Operations } from './operations.js';

export interface LostHostsDeps extends Pick<
  VolumeDeps,
  'node' | 'records' | 'liveness' | 'failoverAfterMs' | 'duplicate'
> {
  readonly operations: Operations;
  readonly kinds: readonly OperationKind[];
}

/**
 * Makes this host the controller where it is the next candidate, and ends the operations that a lost host has
 * left. Answers from memory if there is nothing to do. Call it regularly.
 * @returns the names of the volumes that this host controls now
 */
export async function takeOverFromLostHosts(ctx: Ctx, deps: LostHostsDeps): Promise<string[]> {
  const { node, records } = deps;
  if (!records.current || !records.isOfCluster(node) || isDuplicateNode(deps)) return [];
  const own = records.volumes().filter((volume) => isShared(volume) && nextController(deps, volume) === node);
  const taken = own.filter((volume) => controllerOf(volume) !== node);
  for (const volume of taken) {
    await records.change(ctx, volume, (now) =>
      nextController(deps, now) === node ? withController(now, node) : now,
    );
    ctx.log.info({ volume: volume.name }, 'took over the schedules and checks of a volume in a shared pool');
  }
  await endAbandoned(ctx, deps, own);
  return taken.map(({ name }) => name);
}

/**
 * All hosts compute the same result. The controller does not change while a clone is copied, or, unless it is
 * lost, while an operation has reserved the volume.
 */
function nextController(deps: LostHostsDeps, volume: VolumeRecord): string | undefined {
  const { liveness, records } = deps;
  const controller = controllerOf(volume) ?? undefined;
  if (volume.cloning !== undefined) return controller;
  const running = records.nodes().filter((one) => !isUnavailable(liveness, one) && !liveness.isStopped(one));
  const user = running.find((one) => one === records.holder(volume.id));
  if (controller === undefined || isLost(deps, controller)) return user ?? running.toSorted()[0];
  // Prefers the host that uses the volume, because it is known to reach the pool.
  return volume.reservation === undefined ? (user ?? controller) : controller;
}

/** Otherwise an interrupted snapshot or backup would block all later ones, and the removal of the volume. */
async function endAbandoned(ctx: Ctx, deps: LostHostsDeps, volumes: readonly VolumeRecord[]): Promise<void> {
  const { kinds, operations, records } = deps;
  if (volumes.length === 0 || !records.nodes().some((node) => isLost(deps, node))) return;
  const ids = new Set(volumes.map(({ id }) => id));
  for (const operation of await operations.running(ctx)) {
    const kind = kinds.find(({ name }) => name === operation.kind);
    if (kind?.endsWithItsHost !== true || !isLost(deps, operation.node)) continue;
    if (!volumesOf(kind, operation).some(({ id }) => ids.has(id))) continue;
    await operations.abandon(ctx, operation);
    ctx.log.warn({ operation: operation.id, kind: operation.kind }, 'canceled an operation of a lost host');
  }
}

function volumesOf(kind: OperationKind, { parameters, volumes }: OperationRecord): readonly VolumeKey[] {
  const parsed = kind.parameters.safeParse(parameters);
  const unreserved = parsed.success ? kind.unreservedVolume?.(parsed.data) : undefined;
  return unreserved ? [unreserved, ...volumes] : volumes;
}

function isLost({ failoverAfterMs, liveness, node, records }: LostHostsDeps, other: string): boolean {
  return other !== node && (!records.isOfCluster(other) || isUnavailable(liveness, other, failoverAfterMs));
}
