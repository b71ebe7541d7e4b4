/**
 * The part of a create that is special to `-o from=`. A clone is a new volume on the host and in the pool of
 * its origin. Its record begins the operation that copies the data (services/snapshots/clone.ts), because
 * that can take longer than Docker waits.
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { joinConditions, parsePlacement } from '../../lib/placement.js';
import { formatSize } from '../../lib/size.js';
import { sleep } from '../../lib/sleep.js';
import { newOperationRecord } from '../../cluster/state/operation-record.js';
import type { OperationRecord, VolumeRecord } from '../../cluster/state/records.js';
import {
  describeCloneDifference,
  parseCloneOptions,
  parseOrigin,
} from '../../config/volume-options/options.js';
import type { VolumeDeps } from '../deps.js';
import type { NewVolume } from '../placement.js';
import { isUnavailable } from '../records/liveness.js';
import type { VolumeKey } from '../records/known-volumes.js';
import { controllerOf, isShared, optionsOf, storingNode } from '../records/volume.js';
import { drainedNodeError } from '../volume-errors.js';

/** The name of the kind of operation. Its parameters are the `VolumeKey` of the clone. */
export const CLONE_OPERATION = 'clone';

/** The value of the option `from`. */
export interface CloneOrigin {
  readonly volume: string;
  /** Undefined: the volume as it is now. */
  readonly snapshot: string | undefined;
}

const POLL_MS = 25;

/** Splits the value of the option `from`. */
export function splitOrigin(from: string): CloneOrigin {
  const [volume = '', snapshot] = from.split('@');
  return { volume, snapshot };
}

/**
 * Reads the options of a create with `from`. If the clone exists already, it needs no origin.
 * @throws `invalid_argument`; `not_found` if the origin does not exist
 */
export async function readNewClone(
  ctx: Ctx,
  deps: VolumeDeps,
  name: string,
  options: Readonly<Record<string, string>>,
): Promise<NewVolume> {
  const joined = joinConditions(options);
  const existing = await deps.records.fetch(ctx, name);
  const model = existing ?? (await requireOrigin(ctx, deps, parseOrigin(joined['from'] ?? '')));
  const spec = parseCloneOptions(
    joined,
    { ...optionsOf(model), sizeBytes: model.wantedBytes },
    deps.extensions.options,
  );
  if (existing === null) deps.extensions.checkOptions(deps, spec);
  return { name, spec, placement: parsePlacement(joined, []), isShared: !deps.pools.of(spec.pool).hasHost };
}

/**
 * Returns the origin of a new clone.
 * @throws `not_found`; `invalid_argument` if the options do not fit it; `unavailable` if its host is;
 * `conflict` if that is drained
 */
export async function checkOrigin(ctx: Ctx, deps: VolumeDeps, request: NewVolume): Promise<VolumeRecord> {
  const { liveness, node, records } = deps;
  const origin = await requireOrigin(ctx, deps, request.spec.from);
  const host = storingNode(origin) ?? node;
  const mismatch = describeMismatch(deps, origin, request);
  const what = `volume ${request.name} cannot be a clone of ${origin.name}`;
  if (mismatch !== undefined) throw new AppError('invalid_argument', `${what}: ${mismatch}`);
  if (!isShared(origin) && records.isDrained(host))
    throw drainedNodeError(request.name, records.nodeName(host));
  if (host === node || !(isUnavailable(liveness, host) || liveness.isStopped(host))) return origin;
  const text = `${what} now, because the plugin on host ${records.nodeName(host)}, which has the data, does not run: bring it back`;
  throw new AppError('unavailable', text);
}

async function requireOrigin(ctx: Ctx, { records }: VolumeDeps, from: string): Promise<VolumeRecord> {
  const { volume: name } = splitOrigin(from);
  const origin = await records.fetch(ctx, name);
  if (origin?.status === 'ready') return origin;
  if (origin?.status === 'creating')
    throw new AppError('conflict', `option from: volume ${name} is not created yet: try again when it is`);
  const text = `option from: volume ${name} does not exist. Use its full name, as "docker volume ls" shows it: Compose begins that with the project`;
  throw new AppError('not_found', text);
}

function describeMismatch(
  { extensions, records }: VolumeDeps,
  origin: VolumeRecord,
  { spec, placement }: NewVolume,
): string | undefined {
  const difference = describeCloneDifference(optionsOf(origin), spec, extensions.options);
  if (difference !== undefined) return `its ${difference}. Leave that option out`;
  if (spec.sizeBytes < optionsOf(origin).sizeBytes)
    return `that has ${formatSize(optionsOf(origin).sizeBytes)}, and a clone cannot be smaller. Leave the option size out`;
  const host = storingNode(origin);
  if (host === null || placement === null) return undefined;
  const { node, constraints, affinities } = placement;
  const isSameHost = node === null || node === host || node === records.nodeName(host);
  if (isSameHost && constraints.length + affinities.length === 0) return undefined;
  return `a clone is stored on the host of its origin, ${records.nodeName(host)}. Leave node, constraint and affinity out`;
}

/** Marks the record of a new volume as a clone of `origin`. */
export function asCloneOf(volume: VolumeRecord, origin: VolumeRecord): VolumeRecord {
  return { ...volume, cloning: { originId: origin.id }, isPopulated: true };
}

/**
 * Returns the operation that copies the data of a new clone. It reserves no volume, so that the origin stays
 * free for others.
 */
export function newCloneOperation(clone: VolumeRecord, node: string): OperationRecord {
  const parameters: VolumeKey = { name: clone.name, id: clone.id };
  return newOperationRecord({ kind: CLONE_OPERATION, subject: clone.name, volumes: [], node, parameters });
}

/** True while the data of a clone is being copied. */
export function isBeingCopied(volume: VolumeRecord | null): boolean {
  return volume?.status === 'creating' && volume.cloning !== undefined && volume.failure === undefined;
}

/**
 * Waits while the data of a clone is being copied. Returns false if the signal has aborted first, or if its
 * host is unavailable.
 */
export async function waitUntilCopied(
  { signal }: Ctx,
  { liveness, node, records }: VolumeDeps,
  name: string,
): Promise<boolean> {
  for (;;) {
    const volume = records.volume(name);
    if (volume === null || !isBeingCopied(volume)) return true;
    const host = controllerOf(volume) ?? node;
    if (signal.aborted || (host !== node && isUnavailable(liveness, host))) return false;
    await sleep(POLL_MS, signal);
  }
}

/** Says for users why a clone has no data yet. Null for any other volume. */
export function describeCloning({ cloning, failure, from, name, status }: VolumeRecord): string | null {
  if (cloning === undefined || status !== 'creating') return null;
  if (failure === undefined)
    return `it is being copied from ${from}: "docker openebs operation ls" shows the progress`;
  return `${failure}. To try again, run "docker volume rm ${name}", and create it again`;
}
