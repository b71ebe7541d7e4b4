/**
 * Creates a project on this host from the bundle that it has received as a standby. No step calls another
 * host.
 */
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { createNetworks } from '../../docker/creation.js';
import { type Definition, hasFixedAddress } from '../projects/front.js';
import { digestOf, namesIn } from '../../docker/archives.js';
import type { FailoverRecord } from './failover-record.js';
import { isArchiveSubset, isReplaceable } from './archives.js';
import type { FailoverDeps } from './deps.js';
import type { StandbyBundle } from './bundles.js';
import { titleOf } from './records.js';

/**
 * Projects that fail over together can share files and directories. The second one must not replace what the
 * first one has mounted.
 */
const fileLocks = new KeyedMutex();

/**
 * Creates what is missing of the files, networks and containers, and leaves the containers stopped. It can be
 * repeated. Returns the containers for `Projects.start`: those that should run have `wasRunning`.
 * @throws `not_found` if the bundle or a volume is missing; `conflict` if the engine refuses
 */
export async function unpackReceived(
  ctx: Ctx,
  deps: FailoverDeps,
  { name, version, running }: Pick<FailoverRecord, 'name' | 'version' | 'running'>,
): Promise<SavedContainer[]> {
  const received = await deps.bundles.get({ name, version: version ?? '' });
  const { definition } = received;
  await requireVolumes(ctx, deps, definition);
  await fileLocks.run(deps.node, ctx.signal, () => placeFiles(ctx, deps, received));
  await reserveFixedSubnets(ctx, deps, name);
  await deps.projects.create(ctx, definition);
  return definition.containers.map((one) => ({ ...one, wasRunning: running.includes(one.name) }));
}

/**
 * Creates the networks with fixed subnets of the other projects that fail over from the same host. Otherwise
 * the engine could assign one of those subnets to this project.
 */
async function reserveFixedSubnets(ctx: Ctx, deps: FailoverDeps, own: string): Promise<void> {
  const { failovers, node, bundles } = deps;
  const from = failovers.get(own)?.takeover?.from;
  const failsOverHere = (record: FailoverRecord) =>
    record.takeover ? record.node === node : record.node === from && record.standby === node;
  for (const { name, running, version } of failovers.all().filter(failsOverHere)) {
    if (name === own || version === null || running.length === 0) continue;
    const received = await bundles.find({ name, version });
    // That project reports its own failures.
    if (received && hasFixedAddress(received.definition))
      await createNetworks(ctx, deps, received.definition.networks).catch(() => undefined);
  }
}

/** The engine would create an empty volume in place of a missing one. */
async function requireVolumes(ctx: Ctx, { records }: FailoverDeps, { volumes }: Definition): Promise<void> {
  for (const { name, id } of volumes)
    if (id !== null && (await records.fetch(ctx, name))?.id !== id)
      throw new AppError(
        'not_found',
        `volume ${name} was removed: check "docker openebs volume ls --deleted"`,
      );
}

/**
 * Overwrites only files that the project itself left on this host. Other files may belong to something else.
 */
async function placeFiles(ctx: Ctx, deps: FailoverDeps, received: StandbyBundle): Promise<void> {
  const placed = new Set(received.placed);
  const kept: Record<string, string> = {};
  for (const file of received.files.filter(({ path }) => !placed.has(path))) {
    const { mustWrite, ownDigest } = await compareFile(ctx, deps, received, file);
    if (mustWrite) placed.add(file.path);
    if (ownDigest !== undefined) kept[file.path] = ownDigest;
  }
  // In a later attempt, a file that differs can also be the user's repair.
  if (received.placed === undefined) await deps.bundles.noteKeptFiles(received.name, kept);
  if (placed.size > (received.placed?.length ?? 0))
    await deps.bundles.save({ ...received, placed: [...placed] });
  for (const { path, base64 } of received.files.filter((one) => placed.has(one.path)))
    await deps.userDisk.unpack(ctx, path, Buffer.from(base64, 'base64'));
  // From now on, a changed file is a user's repair, which the next attempt must keep.
  if (placed.size > 0) await deps.bundles.save({ ...received, placed: [] });
}

/** @returns `ownDigest` if this host keeps another version of the file */
async function compareFile(
  ctx: Ctx,
  { bundles, userDisk }: FailoverDeps,
  { name, placed }: StandbyBundle,
  { path, base64 }: StandbyBundle['files'][number],
): Promise<{ readonly mustWrite: boolean; readonly ownDigest?: string | undefined }> {
  if ((await userDisk.kindOf(ctx, path)) === 'missing') return { mustWrite: true };
  const archive = Buffer.from(base64, 'base64');
  const names = await namesIn(archive);
  if (names.length === 0) return { mustWrite: false };
  const present = await userDisk.pack(ctx, path).catch((reason: unknown) => {
    if (hasCode(reason, 'conflict')) return null;
    throw reason;
  });
  const ownDigest = present ? await digestOf(present) : undefined;
  if (ownDigest === (await digestOf(archive))) return { mustWrite: false };
  // Another project may have created the directory with some of the files. Completes it only in the first
  // attempt: later, a user may have deleted files on purpose.
  if (present && placed === undefined && (await isArchiveSubset(present, archive)))
    return { mustWrite: true };
  if (present && (await isReplaceable(present, (await bundles.formerFiles(name))[path], names)))
    return { mustWrite: true };
  ctx.log.warn(
    { project: titleOf(name), path },
    'this host keeps its own version of a file of the project: check it before you run Compose',
  );
  return { mustWrite: false, ownDigest };
}
