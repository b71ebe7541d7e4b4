/**
 * Turns an RBD image that exists into a volume, without a copy.
 *
 * INVARIANTS
 * - The record says `ready` and `formatted` from its start. So no plan creates, formats or deletes the data,
 *   whatever fails here.
 * - The record comes before the image gets its new name. After a crash in between, the same command finishes
 *   the import.
 */
import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { sizeLimits } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { Ceph, CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import { findUnmovedFiles } from '../../dataplane/file-systems/imported-files.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { ForeignImage, type ImageFacts } from '../../dataplane/pools/ceph/foreign-image.js';
import { imageOf } from '../../dataplane/pools/ceph/names.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { formatSize } from '../../lib/size.js';
import { few, quote } from '../../lib/text.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { VolumeWork } from '../converge/volume-work.js';
import { type OptionDeps, readNewVolume } from '../placement.js';
import { activeReplica, parseVolumeName, withActiveReplica } from '../records/volume.js';
import { newVolumeRecord } from '../requests/creation.js';
import type { VolumeService } from '../requests/volume-service.js';
import { takenNameError } from '../volume-errors.js';
import { missingPoolError } from './ceph-pools.js';

export interface ImageImportDeps extends OptionDeps {
  readonly node: string;
  readonly ceph: Ceph;
  readonly paths: HostPaths;
  readonly work: VolumeWork;
  readonly service: VolumeService;
}

export const imageImportShape = z.strictObject({
  volume: z.string(),
  image: z
    .string()
    .regex(/^[^\p{Cc}/@-][^\p{Cc}/@]{0,254}$/u, 'give only the name of the image, without its pool'),
  options: z.record(z.string(), z.string()),
  /** Only checks. */
  isPreview: z.boolean().optional(),
});
/** What `volume import --rbd-image` asks for. */
export type ImageImport = z.infer<typeof imageImportShape>;

/** The image already determines these options. */
const FIXED_OPTIONS = ['size', 'fs', 'mkfs', 'uid', 'gid', 'mode', 'provision', 'from'];

/**
 * Imports the image, and mounts it once. Succeeds if it is that volume already. Returns what the user should
 * know.
 * @throws `invalid_argument`, `not_found`, `in_use`, `conflict`: then nothing has changed; `unavailable`
 */
export async function importImage(ctx: Ctx, deps: ImageImportDeps, request: ImageImport): Promise<string[]> {
  const { service, work } = deps;
  const name = parseVolumeName(request.volume);
  const fixed = FIXED_OPTIONS.find((option) => Object.hasOwn(request.options, option));
  if (fixed !== undefined)
    throw new AppError(
      'invalid_argument',
      `option ${fixed}: an imported image stays as it is. Leave that option out`,
    );
  const volume = await work.locks.run(ctx, name, () => adopt(ctx, deps, request));
  if (request.isPreview === true || deps.records.usedBy(volume) !== undefined) return [];
  // The first mount moves the files to where containers and backups look for them.
  const mountId = `import-${randomUUID()}`;
  await service.mount(ctx, name, mountId).catch((cause: unknown) => {
    const { code, message } = AppError.from(cause);
    const text =
      `the image is now volume ${name}, with the name ${imageOf(volume.id)} in Ceph, but its first mount has failed: ${message}. ` +
      'Then repeat this command: until the volume has been mounted, its backups are empty';
    throw new AppError(code, text, { cause });
  });
  const unmoved = await findUnmovedFiles(deps.paths.mountpoint(volume.id)).finally(() =>
    service.unmount(ctx, name, mountId),
  );
  if (unmoved.length === 0) return [];
  return [
    `containers do not see these files, because they are immutable and cannot move: ${few(unmoved.map((file) => quote(file)))}. While ` +
      'the volume is mounted, its host has them in the directory above its mountpoint',
  ];
}

async function adopt(ctx: Ctx, deps: ImageImportDeps, request: ImageImport): Promise<VolumeRecord> {
  const { ceph, records } = deps;
  const pool = choosePool(deps, request);
  const image = new ForeignImage(ceph, pool, request.image);
  const isAdopted = ({ id }: VolumeRecord) => new ForeignImage(ceph, pool, imageOf(id)).exists(ctx);
  const known = await records.fetch(ctx, request.volume);
  if (known && !isImportOf(known, pool, request)) throw takenNameError(request.volume);
  if (known && (await isAdopted(known))) return known;
  rejectIfOwn(deps, request.image);
  const facts = await image.examine(ctx);
  const volume =
    known ?? recordOf(ctx, deps, { ...request, options: { ...request.options, pool: pool.name } }, facts);
  if (request.isPreview === true) return volume;
  if (!known && !(await records.insert(ctx, volume, null))) throw takenNameError(request.volume);
  await failPoint('before imported image is renamed');
  await image.adopt(ctx, volume.id).catch(async (cause: unknown) => {
    if (await isAdopted(volume).catch(() => Promise.reject(unfinishedError(volume, cause)))) return;
    // Only a refusal is final: Ceph may still carry out a request that it has not answered.
    if (!hasCode(cause, 'not_found', 'in_use', 'conflict')) throw unfinishedError(volume, cause);
    await records.delete(ctx, volume);
    throw cause;
  });
  return volume;
}

function unfinishedError({ name }: VolumeRecord, cause: unknown): AppError {
  const text = `the import of volume ${name} is not finished: ${AppError.from(cause).message}. Then repeat this command`;
  return new AppError('unavailable', text, { cause });
}

function isImportOf(volume: VolumeRecord, pool: CephPool, { image }: ImageImport): boolean {
  const isInPool = activeReplica(volume).pool === pool.name;
  return isInPool && volume.importedImage === image && volume.from === '' && volume.status === 'ready';
}

function choosePool({ ceph, records }: ImageImportDeps, { options }: ImageImport): CephPool {
  const names = ceph.pools().map(({ name }) => name);
  const name = options['pool'] ?? (names.length > 1 ? records.cephPools.defaultPool() : (names[0] ?? 'ceph'));
  if (name === undefined)
    throw new AppError('invalid_argument', `name the pool of the image with -o pool=NAME: ${few(names)}`);
  const pool = ceph.find(name);
  if (pool) return pool;
  throw missingPoolError(name);
}

/** Images of a cluster that was lost have no record, so they can be imported. */
function rejectIfOwn({ records }: ImageImportDeps, image: string): void {
  const volumes = [...records.volumes(), ...records.trash.all().map(({ volume }) => volume)];
  const owner = volumes.find(({ id }) => image.split('.')[0] === imageOf(id));
  if (owner)
    throw new AppError(
      'conflict',
      `RBD image ${quote(image)} belongs to volume ${owner.name}: for a copy, create a volume with -o from=${owner.name}`,
    );
}

function recordOf(ctx: Ctx, deps: ImageImportDeps, request: ImageImport, facts: ImageFacts): VolumeRecord {
  const { fs, generation, sectorBytes, sizeBytes } = facts;
  if (sizeBytes % sizeLimits.multipleBytes !== 0 || sizeBytes > sizeLimits.maxBytes)
    throw new AppError(
      'invalid_argument',
      `RBD image ${quote(request.image)} has ${String(sizeBytes)} bytes, but a volume has a multiple of ${formatSize(sizeLimits.multipleBytes)}, ` +
        `up to ${formatSize(sizeLimits.maxBytes)}: round its size up with "rbd resize"`,
    );
  const defaults = { ...deps.defaults, fs, sizeBytes };
  const { spec } = readNewVolume(ctx, deps, request.volume, request.options, defaults);
  const volume = newVolumeRecord(
    request.volume,
    { ...spec, sectorBytes, importedImage: request.image },
    deps.node,
  );
  const shared = withActiveReplica(volume, { node: null, controller: deps.node, state: 'ready', generation });
  return { ...shared, status: 'ready', formatted: true };
}
