/** Observes a target, and compares it with what it should do. Changes nothing. */
import type { Ctx } from '../../context.js';
import type { RoleStatus } from '../roles/role-client.js';
import { targetName } from '../roles/role-container.js';
import { SLEEP_MARKER, specHashOf, type RoleObservation } from '../roles/role-directory.js';
import { hasLostFile, identifyBacking, isOverwritten, readBackingSize } from '../pools/file/identity.js';
import { BACKING_FILE, backingDirectory } from '../pools/file/layout.js';
import { findOtherDevice } from '../pools/file/other-devices.js';
import type { ReplicaKey } from '../pools/pool.js';
import { readServed, type ServedRecord } from './served-record.js';
import { servesInitiator, type TargetOptions, targetRoleSpec } from './target-container.js';
import type { CanRecreate, TargetObservation, TargetSpec } from './targets.js';

/** An observation with the facts that only the targets themselves need. */
export interface DetailedObservation extends TargetObservation {
  readonly served: ServedRecord;
  /** The target has stopped, and the file that its initiator has written to is gone or changed. */
  readonly isFileLost: boolean;
}

/** Reads the state of a target (`Targets.observe`). */
export async function observeTarget(
  ctx: Ctx,
  options: TargetOptions,
  replica: ReplicaKey,
): Promise<DetailedObservation> {
  const { roles, paths, image } = options;
  const { volumeId } = replica;
  await paths.awaitMounts(backingDirectory(paths, replica));
  const [role, backingBytes, file, served, sleepMarker] = await Promise.all([
    roles.observe(ctx, targetName(volumeId)),
    readBackingSize(paths, replica),
    identifyBacking(paths, replica),
    readServed(options, volumeId),
    roles.readRoleFile(targetName(volumeId), SLEEP_MARKER),
  ]);
  const { status } = role;
  const hasOtherFile = file !== null && (status?.file ?? file) !== file;
  const isFileLost = !hasOtherFile && (await hasLostItsFile(options, replica, { status, served }));
  const isWrittenByAnother =
    isServing(status) && (await hasSecondWriter(options, replica, { file, backingBytes }));
  return {
    ...role,
    backingBytes,
    hasOtherFile,
    linkedFile: linkedFileOf(status),
    served,
    isFileLost,
    lastAccount: served.account,
    lostAccount: [served.isLost, isFileLost, isWrittenByAnother].includes(true) ? served.account : null,
    asleep: sleepOf(sleepMarker, role, image),
  };
}

/** Identifies the backing file, as the target sees it, while it admits an initiator. Asks only the target. */
export async function findServedFile(
  ctx: Ctx,
  roles: TargetOptions['roles'],
  volumeId: string,
): Promise<string | undefined> {
  const { status } = await roles.observe(ctx, targetName(volumeId));
  return isServing(status) ? (status?.file ?? undefined) : undefined;
}

function isServing(status: RoleStatus | null): boolean {
  return typeof status?.admitted === 'string';
}

function linkedFileOf(status: RoleStatus | null): string | undefined {
  return isServing(status) && status?.opened !== BACKING_FILE ? (status?.file ?? undefined) : undefined;
}

async function hasLostItsFile(
  { paths }: TargetOptions,
  replica: ReplicaKey,
  { status, served: { use } }: Pick<DetailedObservation, 'status' | 'served'>,
): Promise<boolean> {
  const isChanged = status?.code === 'file_changed';
  if (use === undefined || (!isChanged && status?.code !== 'file_missing')) return false;
  return hasLostFile(paths, replica, { ...use, isChanged });
}

/**
 * Detects a second writer on the backing file. A second mount replays the journal, and empties it at its
 * unmount. Later writes of the initiator would then vanish without an error.
 */
async function hasSecondWriter(
  { mounter, paths }: TargetOptions,
  replica: ReplicaKey,
  { file, backingBytes }: { readonly file: string | null; readonly backingBytes: number | null },
): Promise<boolean> {
  if (file === null) return false;
  const device = await findOtherDevice(mounter, {
    volumeId: replica.volumeId,
    identity: file,
    bytes: backingBytes,
  });
  return device !== null || isOverwritten(paths, replica);
}

/** Compares a target with its spec (`Targets.matches`). */
export function matchesSpec(
  { drainSeconds }: TargetOptions,
  spec: TargetSpec,
  { status, specHash, settings, mayRest }: TargetObservation & { readonly mayRest: boolean },
): boolean {
  const file = servesInitiator(spec)
    ? { name: settings.get('link'), identity: settings.get('identity') }
    : {};
  const wanted = specHashOf(targetRoleSpec(spec, file, drainSeconds));
  const isReady = status?.state === 'ready';
  // A target that fails, for example because its port is taken, can fall asleep too.
  const mayBeDown = spec.isDirect ? status === null : mayRest && !isReady;
  if (mayBeDown) return specHash === wanted;
  // Compares both the spec that the target serves now and the one that it would serve after a restart.
  return isReady && status.specHash === wanted && specHash === wanted;
}

/**
 * Decides when the container of a target may be recreated.
 * - at once: the container is forgotten (role-checks.ts), and the backing file exists, so a new target can
 *   serve it. Or the target has another file than the pool. If its initiator has written to that file, the
 *   new target rejects it.
 * - when unused: the container runs an image of another plugin version, and no initiator is logged in.
 * - no: also while its initiator uses a file that somebody has deleted, because only this target has that
 *   data.
 */
export function canRecreate(observed: TargetObservation, image: string): CanRecreate {
  const { status, forgotten, backingBytes, hasOtherFile } = observed;
  if (hasOnlyCopy(observed)) return 'no';
  if (hasOtherFile === true) return 'at once';
  if (status?.state !== 'ready') return 'no';
  if (forgotten === true) return backingBytes === null ? 'no' : 'at once';
  return status.image !== image && isUnused(observed) ? 'when unused' : 'no';
}

function sleepOf(
  marker: string | null,
  { status }: RoleObservation,
  image: string,
): TargetObservation['asleep'] {
  if (marker === null) return 'no';
  return marker === image && status === null ? 'yes' : 'partly';
}

/** True if the initiator uses a deleted file, so that only this target has the data. */
function hasOnlyCopy({ status }: TargetObservation): boolean {
  return status?.file === '' && typeof status.admitted === 'string';
}

function isUnused(observed: TargetObservation): boolean {
  return isReleased(observed) || observed.status?.initiators?.length === 0;
}

/** Returns true if a target does not use the backing file (`Targets.isReleased`). */
export function isReleased({ settings }: TargetObservation): boolean {
  return settings.get('direct') === 'yes';
}
