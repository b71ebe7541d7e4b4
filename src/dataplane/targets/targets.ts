/** Starts, changes and observes the targets of this host. */
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { identifyBacking, hasChangedSince, markOutdated, readBackingSize } from '../store/file/identity.js';
import { backingDirectory, BACKING_FILE } from '../store/file/layout.js';
import type { Replica, ReplicaKey } from '../store/store.js';
import { Keeper } from './keeper.js';
import type { Mounter } from '../mounts/mounter.js';
import {
  generationOf,
  type RoleObservation,
  type RoleSpec,
  SLEEP_MARKER,
  targetName,
} from '../roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../roles/role-container.js';
import { findOtherDevice } from '../store/file/other-devices.js';
import { requireDisk } from '../store/file/pool-disks.js';
import { probePool, type Pools } from '../store/file/pool-probe.js';

/** The only initiator that may log in to a target, and its CHAP account. Each attachment of the volume has its own account. */
export interface Admission {
  readonly initiatorIqn: string;
  readonly chapUser: string;
  readonly chapSecret: string;
  readonly epoch: number;
  /** The only IP address from which the target accepts the initiator; undefined if it accepts any address. */
  readonly onlyFrom?: string | undefined;
}

/** One VSM (virtual storage machine): a container in which tgtd serves one volume's backing file. */
export interface TargetSpec extends Replica {
  /** Name of the volume. */
  readonly volume: string;
  readonly iqn: string;
  readonly address: string;
  readonly port: number;
  readonly admit: Admission | null;
  /** The host that stores the volume uses the backing file directly (direct-access.ts), so tgtd does not run. */
  readonly isDirect: boolean;
  /**
   * The initiator runs on the host that stores the volume. A power failure stops both, so the target need not reject the
   * initiator's account afterwards (Target.pm).
   */
  readonly isLocal: boolean;
}

export interface TargetOptions {
  readonly roles: RoleContainers;
  readonly paths: Pools;
  readonly mounter: Pick<Mounter, 'fileOf'>;
  readonly cluster: string;
  /** Name of the image of this version of the plugin. */
  readonly image: string;
  /** How long a target keeps running after SIGTERM while it is in use (DRAIN_TIMEOUT), in whole seconds. */
  readonly drainSeconds: number;
  /** Identifies the current boot of the host. */
  readonly bootId: string;
  /** False while specs come from cached records, which may be older than the spec that the target serves. */
  readonly recordsAreCurrent: () => boolean;
}

/** The targets of this host. Each serves one replica of the file store to the initiator of its attachment. */
export interface Targets {
  /** Looks at the target of a replica. Works without the engine. */
  observe(ctx: Ctx, replica: ReplicaKey): Promise<TargetObservation>;
  /**
   * Returns the initiator that the target admits, even if the target does not run. Null: none.
   * @throws `internal` if its files are unreadable: somebody may have written to the volume then
   */
  readAdmission(volumeId: string): Promise<Admission | null>;
  /** True if the target already serves this spec. For a direct spec, and with `mayRest`, its container need not run. */
  matches(spec: TargetSpec, observed: TargetObservation, mayRest?: boolean): boolean;
  /** True if this host uses the backing file directly, so the target does not use it (`isDirect` in the spec). */
  isReleased(observed: TargetObservation): boolean;
  canRecreate(observed: TargetObservation): CanRecreate;
  /**
   * Starts or changes the target so that it serves exactly this spec.
   * @throws `conflict` if the port is taken
   */
  ensure(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /** For a spec with `isDirect`: makes the target close the backing file. Works without the engine, even if no target runs. */
  release(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /** Like `ensure`, but in a new container of this plugin's image. */
  recreate(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /** Stops a target that admits no initiator, until the next `ensure`. Idempotent. */
  sleep(ctx: Ctx, spec: TargetSpec): Promise<void>;
  /**
   * Removes the container and its spec. Idempotent.
   * @throws `unavailable` if the disk of `pool` does not answer: no container that writes to it can be removed then
   */
  remove(ctx: Ctx, volumeId: string, pool?: string): Promise<void>;
  /**
   * Repairs the keeper (keeper.ts).
   * @throws if it does not start
   */
  maintainKeeper(ctx: Ctx): Promise<void>;
}

export function createTargets(options: TargetOptions): Targets {
  return { ...observedTargets(options), ...changedTargets(options), ...sleepingTargets(options) };
}

function changedTargets(options: TargetOptions) {
  const { roles, paths } = options;
  const observed = observedTargets(options);
  /** Volume ID -> file of the plugin, if the new target, too, has another one. */
  const misled = new Map<string, string | null>();
  const containerOf = async (spec: TargetSpec): Promise<RoleContainer> => {
    if (!options.recordsAreCurrent()) await rejectOlderEpoch(roles, spec);
    return targetContainer(options, spec);
  };
  return {
    async ensure(ctx: Ctx, spec: TargetSpec): Promise<void> {
      if (spec.admit !== null && !spec.isDirect) await requireDisk(paths, spec.pool);
      await reportTakenPort(roles.ensure(ctx, await containerOf(spec)));
    },
    release: async (ctx: Ctx, spec: TargetSpec) => roles.updateSpec(ctx, await containerOf(spec)),
    async recreate(ctx: Ctx, spec: TargetSpec): Promise<void> {
      const { volumeId } = spec;
      const { hasOtherFile, lastAccount, status } = await observed.observe(ctx, spec);
      const file = await identifyBacking(paths, spec);
      if (hasOtherFile === true && misled.get(volumeId) === file) throw otherDisk(spec);
      // Its initiator may have written to the other file. In place, because a full disk has no space for a new note.
      const rejectLast = async () => {
        const note = path.join(paths.view(paths.container(targetName(volumeId))), 'served');
        if (hasOtherFile === true && lastAccount)
          await writeFile(note, `${lastAccount} lost\n`, { flag: 'r+' });
      };
      const container = await containerOf(spec);
      // Before the removal, because the plugin may be killed then, and after it, because the target notes its account when it stops.
      await rejectLast();
      // The new target fails too, because it rejects the last initiator.
      const recreated = reportTakenPort(roles.recreate(ctx, container, rejectLast));
      await recreated.catch(() => undefined);
      if ((await observed.observe(ctx, spec)).hasOtherFile === true) {
        misled.set(volumeId, file);
        throw otherDisk(spec);
      }
      const wasUsed = typeof status?.admitted === 'string' || spec.admit?.chapUser === lastAccount;
      if (hasOtherFile === true && wasUsed) await noteOlderDisk(paths, spec, status);
      await recreated;
    },
    async remove(ctx: Ctx, volumeId: string, pool?: string): Promise<void> {
      if (pool !== undefined) await probePool(paths, pool);
      // No initiator is logged in when a target is removed, so it needs no time to drain.
      await roles.remove(ctx, targetName(volumeId), 0);
    },
  };
}

function sleepingTargets(options: TargetOptions) {
  const { roles, paths, image } = options;
  const keeper = new Keeper(options);
  return {
    async sleep(ctx: Ctx, spec: TargetSpec): Promise<void> {
      // A target syncs its file when it stops.
      await probePool(paths, spec.pool, 'sync');
      await keeper.takeOver(ctx, () => roles.sleep(ctx, targetContainer(options, spec), image));
    },
    maintainKeeper: (ctx: Ctx) => keeper.maintain(ctx),
  };
}

/** `status`: of the target that served the former disk. A complete copy of that disk can be used at once. */
async function noteOlderDisk(
  paths: Pools,
  spec: TargetSpec,
  status: TargetObservation['status'],
): Promise<void> {
  const { changed, file } = status ?? {};
  if (!(await hasChangedSince(paths, spec, changed ?? Infinity))) await markOutdated(paths, spec, file ?? '');
}

function otherDisk({ pool, volume }: TargetSpec): AppError {
  const text = `the disk of pool ${pool} was replaced, but the plugin still has the former one, so volume ${volume} cannot be served: disable and enable the plugin`;
  return new AppError('unavailable', text);
}

/** Reports a taken port as `conflict`, so that the caller tries another port. */
async function reportTakenPort(serving: Promise<unknown>): Promise<void> {
  await serving.catch((reason: unknown) => {
    if (!(reason instanceof AppError && reason.message.includes('port taken'))) throw reason;
    throw new AppError('conflict', reason.message, { cause: reason });
  });
}

/**
 * Cached records may describe an earlier attachment than the target's spec. Applying them would admit a host that has lost the
 * volume to another one. So they must not have a lower epoch, except after etcd was restored from a backup.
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

function targetContainer(options: TargetOptions, spec: TargetSpec): RoleContainer {
  return {
    container: {
      name: targetName(spec.volumeId),
      command: ['target'],
      labels: {
        'openebs.role': 'target',
        'openebs.cluster': options.cluster,
        'openebs.volume': spec.volume,
      },
      binds: [{ source: backingDirectory(options.paths, spec), target: '/pool' }],
      // tgtd needs none: it opens files of its own user, and listens on a port above 1023.
      capabilities: [],
      devices: [],
      deviceRules: [],
      securityOptions: ['label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: options.drainSeconds + 5,
      canSleep: true,
    },
    spec: targetRoleSpec(spec, options.drainSeconds),
  };
}

function targetRoleSpec(spec: TargetSpec, drainSeconds: number): RoleSpec {
  const { admit } = spec;
  const secretFile = admit ? `secret-${String(admit.epoch)}` : '';
  return {
    lines: [
      ['volume', spec.volumeId],
      ['iqn', spec.iqn],
      ['address', spec.address],
      ['port', String(spec.port)],
      ['size', String(spec.sizeBytes)],
      ['file', BACKING_FILE],
      ['drain', String(drainSeconds)],
      ...(admit ? [['admit', `${admit.initiatorIqn} ${admit.chapUser} ${secretFile}`] as const] : []),
      ...(admit?.onlyFrom === undefined ? [] : [['from', admit.onlyFrom] as const]),
      ...(spec.isThick ? [['thick', 'yes'] as const] : []),
      ...(spec.isDirect ? [['direct', 'yes'] as const] : spec.isLocal ? [['local', 'yes'] as const] : []),
    ],
    secrets: admit ? { [secretFile]: admit.chapSecret } : {},
  };
}

export interface TargetObservation extends RoleObservation {
  /** Size of the backing file; null if it is missing. */
  readonly backingBytes: number | null;
  /** The target sees another backing file than the plugin: since it started, the volume's directory or its disk was replaced. */
  readonly hasOtherFile?: boolean;
  /**
   * CHAP account that must not write any more, because this host may have lost writes made with it (Target.pm), or because somebody
   * has mounted the backing file. Null if none.
   */
  readonly lostAccount: string | null;
  /** CHAP account that the target admitted last; empty if there was none, null if that is unknown. */
  readonly lastAccount: string | null;
  /** partly: it was put to sleep, but it runs, or its container is not yet the one that this plugin would start. */
  readonly asleep: 'no' | 'partly' | 'yes';
}

function observedTargets({ mounter, roles, paths, image, drainSeconds, bootId }: TargetOptions) {
  return {
    async observe(ctx: Ctx, replica: ReplicaKey): Promise<TargetObservation> {
      const { volumeId } = replica;
      await paths.awaitMounts(backingDirectory(paths, replica));
      const [role, backingBytes, file, served, sleepNote] = await Promise.all([
        roles.observe(ctx, targetName(volumeId)),
        readBackingSize(paths, replica),
        identifyBacking(paths, replica),
        // Unreadable: the account is unknown, as in an empty note.
        roles.readRoleFile(targetName(volumeId), 'served').catch(() => ''),
        roles.readRoleFile(targetName(volumeId), SLEEP_MARKER),
      ]);
      const hasOtherFile = file !== null && (role.status?.file ?? file) !== file;
      const accounts = readServed(served, bootId);
      // A second mount replays the journal, and empties it when it ends: later writes of the initiator would vanish without an error.
      const isServed = file !== null && typeof role.status?.admitted === 'string';
      const isMountedTwice =
        isServed &&
        (await findOtherDevice(mounter, { volumeId, identity: file, bytes: backingBytes })) !== null;
      const lostAccount = isMountedTwice ? accounts.lastAccount : accounts.lostAccount;
      const asleep = sleepOf(sleepNote, role, image);
      return { ...role, backingBytes, hasOtherFile, ...accounts, lostAccount, asleep };
    },
    readAdmission: (volumeId: string) => readAdmission(roles, volumeId),
    canRecreate: (observed: TargetObservation) => canRecreate(observed, image),
    isReleased,
    matches(spec: TargetSpec, { status, generation }: TargetObservation, mayRest = false): boolean {
      const wanted = generationOf(targetRoleSpec(spec, drainSeconds));
      // A target that fails, for example because its port is taken, can fall asleep too.
      const mayBeDown = spec.isDirect ? status === null : mayRest && status?.state !== 'ready';
      if (mayBeDown) return generation === wanted;
      // Compares both the spec that the target serves now and the one that it would serve after a restart.
      return status?.state === 'ready' && status.generation === wanted && generation === wanted;
    },
  };
}

/** When a target's container may be recreated. That interrupts its volume for about a second. */
export type CanRecreate = 'no' | 'when unused' | 'at once';

/**
 * - at once: the container is forgotten (role-checks.ts), and the backing file exists, so a new target can serve it. Or the target
 *   has another file than the pool. If its initiator has written to that file, the new target rejects it.
 * - when unused: the container runs an image of another plugin version, and no initiator is logged in.
 * - no: also while its initiator uses a file that somebody has deleted, because only this target has that data.
 */
function canRecreate(observed: TargetObservation, image: string): CanRecreate {
  const { status, forgotten, backingBytes, hasOtherFile } = observed;
  if (hasOnlyCopy(observed)) return 'no';
  if (hasOtherFile === true) return 'at once';
  if (status?.state !== 'ready') return 'no';
  if (forgotten === true) return backingBytes === null ? 'no' : 'at once';
  return status.image !== image && isUnused(observed) ? 'when unused' : 'no';
}

function sleepOf(
  note: string | null,
  { status }: RoleObservation,
  image: string,
): TargetObservation['asleep'] {
  if (note === null) return 'no';
  return note === image && status === null ? 'yes' : 'partly';
}

/** Its initiator uses a deleted file. */
function hasOnlyCopy({ status }: TargetObservation): boolean {
  return status?.file === '' && typeof status.admitted === 'string';
}

function isUnused(observed: TargetObservation): boolean {
  return isReleased(observed) || observed.status?.initiators?.length === 0;
}

function isReleased({ settings }: TargetObservation): boolean {
  return settings.get('direct') === 'yes';
}

/** The formats of the note are in Target.pm, which may be writing it now. */
function readServed(
  note: string | null,
  bootId: string,
): Pick<TargetObservation, 'lostAccount' | 'lastAccount'> {
  if (note === null) return { lostAccount: null, lastAccount: '' };
  const [line = '', ...rest] = note.split('\n');
  if (rest.length === 0) return { lostAccount: null, lastAccount: null };
  const [account = '', second] = line.split(' ');
  if (account === '-' || account === '') return { lostAccount: null, lastAccount: second ?? null };
  const isLost = second !== undefined && second !== bootId;
  return { lostAccount: isLost ? account : null, lastAccount: account };
}

/** Null also if the spec is incomplete. */
async function readAdmission(roles: RoleContainers, volumeId: string): Promise<Admission | null> {
  const name = targetName(volumeId);
  const spec = (await roles.readRoleFile(name, 'spec')) ?? '';
  const [, initiatorIqn = '', chapUser = '', secretFile, epoch] =
    /^admit (\S+) (\S+) (secret-(\d+))$/m.exec(spec) ?? [];
  const chapSecret = secretFile === undefined ? null : await roles.readRoleFile(name, secretFile);
  if (chapSecret === null) return null;
  const onlyFrom = /^from (\S+)$/m.exec(spec)?.[1];
  return { initiatorIqn, chapUser, chapSecret, epoch: Number(epoch), ...(onlyFrom && { onlyFrom }) };
}
