/**
 * Starts, changes and removes the targets of this host. Each is a container with tgtd
 * (plugin/roles/Target.pm).
 */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { type RoleContainers, parseRoleName, targetName } from '../roles/role-container.js';
import {
  findUsedName,
  hasLastWrite,
  holdForTarget,
  identifyBacking,
  inodeOf,
  markIfOlder,
  markOutdated,
  removeSecondName,
} from '../pools/file/identity.js';
import { requireDisk } from '../pools/file/pool-identity.js';
import { type PoolPaths, probePool } from '../pools/file/pool-probe.js';
import { verify } from '../pools/file/verification.js';
import { Keeper } from './keeper.js';
import {
  canRecreate,
  type DetailedObservation,
  isReleased,
  matchesSpec,
  observeTarget,
} from './observation.js';
import { readServedAt, recordLost } from './served-record.js';
import {
  readAdmission,
  type ServedFile,
  servesInitiator,
  targetContainer,
  type TargetOptions,
} from './target-container.js';
import type { Targets, TargetSpec } from './targets.js';

export function createTargets(options: TargetOptions): Targets {
  const { roles, paths, image } = options;
  const keeper = new Keeper(options);
  const staleFiles: StaleFiles = new Map();
  return {
    async list() {
      const parsed = (await roles.list()).map(parseRoleName);
      return parsed.flatMap((one) => (one?.role === 'target' ? [one.volumeId] : []));
    },
    observe: (ctx, replica) => observeTarget(ctx, options, replica),
    readAdmission: (volumeId) => readAdmission(roles, volumeId),
    matches: (spec, observed, mayRest = false) => matchesSpec(options, spec, { ...observed, mayRest }),
    isReleased,
    canRecreate: (observed) => canRecreate(observed, image),
    ensure: (ctx, spec) => ensure(ctx, options, spec),
    async release(ctx, spec) {
      const observed = await observeTarget(ctx, options, spec);
      await roles.updateSpec(ctx, targetContainer(options, spec, await prepare(options, spec, observed)));
      if (observed.status !== null) await releaseIfUnused(ctx, paths, spec);
    },
    cutOff: (ctx, spec) => cutOff(ctx, options, spec),
    recreate: (ctx, spec) => recreate(ctx, options, spec, staleFiles),
    async sleep(ctx, spec) {
      // A target syncs its file when it stops.
      await probePool(paths, spec.pool, 'sync');
      await roles.sleep(ctx, targetContainer(options, spec), image);
    },
    async remove(ctx, volumeId, pool) {
      if (pool !== undefined) await probePool(paths, pool);
      // No initiator is logged in when a target is removed, so it needs no time to drain.
      await roles.remove(ctx, targetName(volumeId), 0);
    },
    startKeeper: (ctx) => keeper.start(ctx),
    maintainKeeper: (ctx) => keeper.maintain(ctx),
  };
}

async function ensure(ctx: Ctx, options: TargetOptions, spec: TargetSpec): Promise<void> {
  const { roles, paths } = options;
  const file = await prepare(options, spec, await observeTarget(ctx, options, spec));
  const container = targetContainer(options, spec, file);
  if (file.refusal !== undefined) {
    // Updates the spec anyway, because the previous initiator must lose the volume. The target then fails,
    // which is intended.
    await roles.updateSpec(ctx, container).catch(() => undefined);
    throw file.refusal;
  }
  await roles.ensure(ctx, container);
  await releaseIfUnused(ctx, paths, spec);
}

async function cutOff(ctx: Ctx, options: TargetOptions, spec: TargetSpec): Promise<void> {
  const { roles, paths } = options;
  // The records may have another attachment than the one that the target serves.
  const admit = await readAdmission(roles, spec.volumeId);
  if (admit !== null) await recordLost(paths, spec.volumeId, admit.chapUser);
  const refusal = new AppError('conflict', `the target of volume ${spec.volume} must not serve its file`);
  // The target then fails, which is intended.
  await roles
    .updateSpec(ctx, targetContainer(options, { ...spec, admit }, { refusal }))
    .catch(() => undefined);
}

/**
 * Chooses the file to serve, and records a lost file. Call it before each change of the spec, because that
 * change makes the target forget why it has stopped.
 */
async function prepare(
  options: TargetOptions,
  spec: TargetSpec,
  observed: DetailedObservation,
): Promise<ServedFile> {
  const { roles, paths } = options;
  const { account, use } = observed.served;
  if (!options.recordsAreCurrent()) await rejectOlderEpoch(roles, spec);
  if (observed.isFileLost && account !== null && use !== undefined) {
    await markIfOlder(paths, spec, { ...use, servedAt: await readServedAt(paths, spec.volumeId) });
    await recordLost(paths, spec.volumeId, account);
  }
  return servesInitiator(spec) ? chooseFile(paths, spec, observed) : {};
}

/**
 * An initiator keeps the file that it has written to, whatever has happened to the backing file. A new one
 * gets only valid data.
 */
async function chooseFile(
  paths: PoolPaths,
  spec: TargetSpec,
  { status, served }: DetailedObservation,
): Promise<ServedFile> {
  const account = spec.admit?.chapUser;
  const isAdmitted = status !== null && status.account === account;
  if (isAdmitted || served.account === account) {
    await requireDisk(paths, spec.pool);
    if (isAdmitted) return { name: status.opened ?? undefined };
    return served.use === undefined ? {} : { name: await findUsedName(paths, spec, served.use) };
  }
  try {
    await verify(paths, spec);
    const name = await holdForTarget(paths, spec);
    return { name, identity: (await identifyBacking(paths, spec)) ?? undefined };
  } catch (reason) {
    return { refusal: AppError.from(reason) };
  }
}

/**
 * Call it while the target runs with this spec: its lock on the file then proves that no device uses the
 * second name.
 */
async function releaseIfUnused(ctx: Ctx, paths: PoolPaths, spec: TargetSpec): Promise<void> {
  if (spec.admit !== null) return;
  await removeSecondName(paths, spec).catch((err: unknown) => {
    ctx.log.debug({ volume: spec.volume, err }, 'cannot remove the second name of the backing file');
  });
}

/**
 * Volume ID -> identity of the backing file that the plugin sees, for volumes whose target sees another file
 * even after it was recreated.
 */
type StaleFiles = Map<string, string | null>;

async function recreate(
  ctx: Ctx,
  options: TargetOptions,
  spec: TargetSpec,
  staleFiles: StaleFiles,
): Promise<void> {
  const { roles, paths } = options;
  const { volumeId } = spec;
  const before = await observeTarget(ctx, options, spec);
  const backing = await identifyBacking(paths, spec);
  if (before.hasOtherFile === true && staleFiles.get(volumeId) === backing) throw otherDisk(spec);
  // This comes first and must succeed, because only the running target knows the last write to the other
  // file.
  if (before.hasOtherFile === true) await markIfOlderDisk(paths, spec, before);
  // Its initiator may have written to the other file.
  const rejectLast = async () => {
    if (before.hasOtherFile === true && before.lastAccount)
      await recordLost(paths, volumeId, before.lastAccount);
  };
  const file = await prepare(options, spec, before);
  // Records this twice: before the removal, because the plugin may be killed then, and after it, because the
  // target records its account again when it stops.
  await rejectLast();
  // The new target fails too, because it rejects the last initiator.
  const recreated = roles.recreate(ctx, targetContainer(options, spec, file), rejectLast);
  await recreated.catch(() => undefined);
  if ((await observeTarget(ctx, options, spec)).hasOtherFile === true) {
    // Somebody may have mounted or unmounted a disk meanwhile. Then the next attempt can succeed.
    if (backing !== (await identifyBacking(paths, spec))) throw changedDisk(spec);
    staleFiles.set(volumeId, backing);
    throw otherDisk(spec);
  }
  staleFiles.delete(volumeId);
  if (file.refusal !== undefined) throw file.refusal;
  await recreated;
}

/**
 * Marks the backing file as outdated unless it has the last write to the former disk. So a complete copy of
 * that disk can be used at once.
 * @param before the target that served the former disk
 */
async function markIfOlderDisk(
  paths: PoolPaths,
  spec: TargetSpec,
  before: DetailedObservation,
): Promise<void> {
  const { admitted, changed, file } = before.status ?? {};
  const isServing = typeof admitted === 'string';
  if (!isServing && spec.admit?.chapUser !== before.lastAccount) return;
  // A target that admits nobody may have started with a copy, so its own file says nothing about the last
  // write.
  const recorded = isServing ? undefined : before.served.use;
  const last = recorded ?? { inode: inodeOf(file), changedAt: changed ?? undefined };
  if (!(await hasLastWrite(paths, spec, last))) await markOutdated(paths, spec, file ?? '');
}

function changedDisk({ pool, volume }: TargetSpec): AppError {
  const text = `the disk of pool ${pool} has changed while the VSM of volume ${volume} started: try again`;
  return new AppError('unavailable', text);
}

function otherDisk({ pool, volume }: TargetSpec): AppError {
  const text = `the disk of pool ${pool} was replaced, but the plugin still has the former one, so volume ${volume} cannot be served: disable and enable the plugin`;
  return new AppError('unavailable', text);
}

/**
 * Cached records may describe an earlier attachment than the target's spec. Applying them would admit a host
 * that has lost the volume to another one. So they must not have a lower epoch, except after etcd was
 * restored from a state backup.
 */
async function rejectOlderEpoch(
  roles: RoleContainers,
  { volume, volumeId, admit }: TargetSpec,
): Promise<void> {
  const { epoch = 0 } = (await readAdmission(roles, volumeId)) ?? {};
  if (!admit || admit.epoch >= epoch) return;
  throw new AppError(
    'unavailable',
    `etcd does not answer, and this host's copy of the records is too old for volume ${volume} (the copy has attachment number ${String(admit.epoch)}, the latest is number ` +
      `${String(epoch)}): the volume is unavailable until etcd answers`,
  );
}
