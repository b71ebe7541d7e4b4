/**
 * The operation behind `docker openebs volume resize`. It runs on the host that stores the volume, or for a
 * shared pool on the host that asks. Convergence does the work (volumes/records/growth.ts): the operation
 * asks for the size, mounts a volume that nobody uses, and reports the result.
 */
import { z } from 'zod';
import { sizeLimits } from '../config/values.js';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { formatSize, parseSize, sizeSyntax } from '../lib/size.js';
import { pollUntil } from '../lib/poll.js';
import { quote } from '../lib/text.js';
import type { OperationRecord, VolumeRecord } from '../cluster/state/records.js';
import type { VolumeDeps } from '../volumes/deps.js';
import { describeGrowth, mustFileSystemGrow, withWantedSize } from '../volumes/records/growth.js';
import { isUnavailable } from '../volumes/records/liveness.js';
import { activeReplica, poolOf, replicaOf, storingNode, withController } from '../volumes/records/volume.js';
import type { Upkeep } from '../volumes/upkeep/upkeep.js';
import { type OperationKind, RETRY_NEVER, type RunningOperation } from './operation.js';
import type { Operations } from './operations.js';

export interface ResizeDeps extends Pick<VolumeDeps, 'node' | 'records' | 'pools' | 'liveness'> {
  readonly upkeep: Upkeep;
}

interface ResizeParameters {
  readonly sizeBytes: number;
}

type Resize = RunningOperation<ResizeParameters>;

const POLL_MS = 100;
/**
 * A resize cannot be canceled, so it must not keep its volume reserved for ever. The growth goes on without
 * it.
 */
const GROWTH_TIMEOUT_MS = 120_000;

export function resizeKind(deps: ResizeDeps): OperationKind<ResizeParameters> {
  return {
    name: 'resize',
    endsWithItsHost: true,
    isForAnyHost: true,
    parameters: z.object({ sizeBytes: z.int().positive().max(sizeLimits.maxBytes) }),
    steps: [
      // Only the user can bring missing data back.
      { name: 'checking the data', retry: RETRY_NEVER, run: (_ctx, resize) => check(deps, resize) },
      {
        name: 'extending the data',
        isPointOfNoReturn: true,
        run: (ctx, resize) => extendData(ctx, deps, resize),
      },
      { name: 'extending the file system', run: (ctx, resize) => extendFileSystem(ctx, deps, resize) },
    ],
  };
}

/**
 * Begins a resize, from any host.
 * @param size as the user has typed it
 * @throws `invalid_argument` for a wrong or smaller size; `unavailable` if the host with the data is down;
 *   what `Operations.begin` throws
 */
export async function beginResize(
  ctx: Ctx,
  deps: ResizeDeps & { readonly operations: Operations },
  name: string,
  size: string,
): Promise<OperationRecord> {
  const { liveness, operations, records } = deps;
  const sizeBytes = parseNewSize(size);
  const volume = await records.fetch(ctx, name);
  if (!volume) throw new AppError('not_found', `volume ${name} does not exist`);
  rejectIfSmaller(volume, sizeBytes);
  const node = storingNode(volume) ?? deps.node;
  if (node !== deps.node && (isUnavailable(liveness, node) || liveness.isStopped(node))) {
    const text = `volume ${name} cannot grow now, because the plugin on host ${records.nodeName(node)}, which has its data, does not run: bring it back`;
    throw new AppError('unavailable', text);
  }
  return operations.begin(ctx, resizeKind(deps), {
    subject: name,
    volumes: [name],
    node,
    parameters: { sizeBytes },
  });
}

function parseNewSize(text: string): number {
  const bytes = parseSize(text, sizeLimits.multipleBytes);
  if (bytes !== undefined && bytes <= sizeLimits.maxBytes) return bytes;
  const allowed = `${sizeSyntax}, up to ${formatSize(sizeLimits.maxBytes)}`;
  throw new AppError('invalid_argument', `the size ${quote(text)} is not allowed; allowed: ${allowed}`);
}

function rejectIfSmaller({ name, wantedBytes }: VolumeRecord, sizeBytes: number): void {
  if (sizeBytes >= wantedBytes) return;
  throw new AppError(
    'invalid_argument',
    `volume ${name} has ${formatSize(wantedBytes)}, and cannot shrink to ${formatSize(sizeBytes)}. Instead, stop its containers, create a ` +
      `smaller volume with "docker volume create -d openebs -o size=SIZE NEW", and copy the data with ` +
      `"docker run --rm -v ${name}:/from:ro -v NEW:/to debian:trixie cp -a /from/. /to/"`,
  );
}

function volumeOf({ records }: ResizeDeps, { volumes: [key] }: Resize): VolumeRecord {
  const volume = key ? records.volume(key.name) : null;
  if (volume !== null && volume.id === key?.id) return volume;
  throw new AppError('conflict', 'the volume was removed meanwhile');
}

async function check(deps: ResizeDeps, resize: Resize): Promise<void> {
  const volume = volumeOf(deps, resize);
  // Another resize may have ended since the request.
  rejectIfSmaller(volume, resize.parameters.sizeBytes);
  await poolOf(deps.pools, volume).verify(replicaOf(volume));
}

async function extendData(ctx: Ctx, deps: ResizeDeps, resize: Resize): Promise<void> {
  const { sizeBytes } = resize.parameters;
  await deps.records.change(ctx, volumeOf(deps, resize), (now) =>
    withController(withWantedSize(now, sizeBytes), deps.node),
  );
  deps.upkeep.followGrowth(volumeOf(deps, resize).name);
  const isGrown = (volume: VolumeRecord) => activeReplica(volume).sizeBytes >= sizeBytes;
  const volume = await waitFor(ctx, deps, resize, (now) => isGrown(now) || now.wantedBytes < sizeBytes);
  if (isGrown(volume)) return;
  const { name, growthFailure } = volume;
  const why =
    growthFailure ?? `has not grown yet. The plugin keeps trying: see "docker volume inspect ${name}"`;
  // Clears the failure, because the operation reports it. The volume is unchanged, so its status must not
  // keep showing it.
  await deps.records.change(ctx, volume, (now) => ({ ...now, growthFailure: undefined }));
  throw new AppError('conflict', `volume ${name} ${why}`);
}

async function extendFileSystem(ctx: Ctx, deps: ResizeDeps, resize: Resize): Promise<void> {
  const isUnused = (volume: VolumeRecord) => deps.records.usedBy(volume) === undefined;
  const isDecided = (volume: VolumeRecord) =>
    !mustFileSystemGrow(volume) ||
    volume.growthFailure !== undefined ||
    (volume.growsAtNextMount === true && !isUnused(volume));
  let volume = await waitFor(ctx, deps, resize, (now) => isDecided(now) || isUnused(now));
  if (!isDecided(volume) && isUnused(volume)) {
    // Convergence repeats a mount that fails. If another host was faster, that one grows the file system.
    await resize.hold(ctx, 'mounted').catch((err: unknown) => {
      ctx.log.info({ volume: volume.name, err }, 'cannot mount the volume for its resize yet');
    });
    volume = await waitFor(ctx, deps, resize, isDecided);
  }
  // So that the volume is free when the command returns. If this fails, the end of the operation frees it.
  await resize.hold(ctx, 'none').catch(() => undefined);
  if (!mustFileSystemGrow(volume)) return;
  const text = `volume ${volume.name}: ${describeGrowth(volume) ?? ''}`;
  if (volume.growthFailure !== undefined) throw new AppError('conflict', text);
  await resize.remark(ctx, text);
}

/**
 * Returns the record of the volume as soon as it fulfills the condition, or as it is after
 * `GROWTH_TIMEOUT_MS`. Reads from memory.
 */
async function waitFor(
  ctx: Ctx,
  deps: ResizeDeps,
  resize: Resize,
  condition: (volume: VolumeRecord) => boolean,
): Promise<VolumeRecord> {
  const isDone = () => condition(volumeOf(deps, resize));
  if (!(await pollUntil(ctx, { everyMs: POLL_MS, forMs: GROWTH_TIMEOUT_MS }, isDone)))
    ctx.signal.throwIfAborted();
  return volumeOf(deps, resize);
}
