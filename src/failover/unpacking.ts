/** Creates a project on this host from the parcel that it has received as a standby. No step calls another host. */
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import type { SavedContainer } from '../projects/manifest.js';
import { createContainers, createNetworks } from '../projects/replacement.js';
import { sparingNewerTags } from '../projects/sending/images.js';
import { introduceVolumes, type Parcel } from '../projects/sending/parcel.js';
import type { FailoverRecord } from '../state/failover-record.js';
import type { FailoverDeps } from './deps.js';
import type { StandbyParcel } from './parcels.js';

/**
 * Creates what is missing of the files, networks and containers, and leaves the containers stopped. It can be repeated. Returns the
 * containers for `startContainers`: those that should run have `wasRunning`.
 * @throws `not_found` if the parcel or a volume is missing; `conflict` if the engine refuses
 */
export async function unpackReceived(
  ctx: Ctx,
  deps: FailoverDeps,
  { name, version, running }: Pick<FailoverRecord, 'name' | 'version' | 'running'>,
): Promise<SavedContainer[]> {
  const { engine } = deps;
  const received = await deps.parcels.get({ name, version: version ?? '' });
  const parcel = await sparingNewerTags(ctx, engine, received.parcel);
  await requireVolumes(ctx, deps, parcel);
  await placeFiles(ctx, deps, received);
  await introduceVolumes(ctx, engine, parcel);
  await createNetworks(ctx, deps, parcel.networks);
  await createContainers(ctx, deps, parcel);
  return parcel.containers.map((one) => ({ ...one, wasRunning: running.includes(one.name) }));
}

/** The engine would create an empty volume in place of a missing one. */
async function requireVolumes(ctx: Ctx, { records }: FailoverDeps, { volumes }: Parcel): Promise<void> {
  for (const { name, id } of volumes)
    if (id !== null && (await records.fetch(ctx, name))?.id !== id)
      throw new AppError('not_found', `volume ${name} was removed: check "docker openebs trash ls"`);
}

/** Never overwrites what this host had before: it may belong to something else. */
async function placeFiles(ctx: Ctx, deps: FailoverDeps, received: StandbyParcel): Promise<void> {
  const placed = new Set(received.placed);
  for (const { path } of received.files)
    if ((await deps.hosts.kindOf(ctx, deps.node, path)) === 'missing') placed.add(path);
  if (placed.size > (received.placed?.length ?? 0))
    await deps.parcels.save({ ...received, placed: [...placed] });
  for (const { path, base64 } of received.files.filter((one) => placed.has(one.path)))
    await deps.hosts.unpack(ctx, path, Buffer.from(base64, 'base64'));
}
