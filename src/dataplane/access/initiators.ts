/**
 * Attaches a volume through an initiator. That container runs qemu-storage-daemon, which exports the data as
 * a file over FUSE, with a loop device on that file. So the host needs no driver for the protocol in its
 * kernel, and no extra package.
 */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { type Ctx, withDeadline } from '../../context.js';
import { statusOf } from '../../docker/engine-call.js';
import { namesPath } from '../../docker/error-texts.js';
import { AppError } from '../../errors.js';
import { sleep } from '../../lib/sleep.js';
import { runCommand } from '../command.js';
import type { Mounter } from '../mounts/mounter.js';
import {
  type RoleContainer,
  type RoleContainers,
  initiatorName,
  parseRoleName,
} from '../roles/role-container.js';
import type { RoleObservation, RoleSpec } from '../roles/role-directory.js';
import {
  type Access,
  type AccessKind,
  type DetachOptions,
  type Device,
  type DeviceSpec,
  growDevice,
  type IsDeviceInUse,
  waitUntilUnused,
} from './access.js';
import { MissingDeviceError, type NeededDevice } from '../missing-device.js';

const DEVICES: readonly NeededDevice[] = ['/dev/fuse', '/dev/loop-control'];
const BOOT_ID = '/proc/sys/kernel/random/boot_id';
/** Column of losetup: device number of the file system that holds the backing file. */
const BACKING = 'BACK-MAJ:MIN';

export interface InitiatorOptions {
  readonly roles: RoleContainers;
  readonly mounter: Pick<Mounter, 'growInitiator'>;
  readonly cluster: string;
  /**
   * How long an initiator keeps running after SIGTERM while it is in use (DRAIN_TIMEOUT), in whole seconds.
   */
  readonly drainSeconds: number;
  /** True if the device is mounted anywhere on the host. */
  readonly isInUse?: IsDeviceInUse;
  /** True while the plugin checks or extends the file system on the device. */
  readonly isBusy?: (device: string) => boolean;
}

/** How an initiator reaches the data. */
export interface InitiatorProtocol {
  readonly kind: AccessKind;
  /** The role, and its image. */
  readonly program: Pick<RoleContainer['container'], 'command' | 'image'>;
  /**
   * Completes the message "the last writes of the volume wait for ...": names the peer, and what to check.
   */
  readonly peer: string;
  /** The settings that a running initiator cannot change. */
  readonly sessionOf: (spec: DeviceSpec) => RoleSpec['lines'];
  /**
   * The login settings. An initiator keeps its login until it ends, so a change of them does not make it
   * outdated.
   */
  readonly loginOf?: (spec: DeviceSpec) => RoleSpec['lines'];
  /** The content of the file `secret`. */
  readonly secretOf: (spec: DeviceSpec) => string;
  readonly epochOf: (observed: RoleObservation) => number | null;
}

/** Creates the access through an initiator container for each volume. */
export function createInitiatorAccess(options: InitiatorOptions, protocol: InitiatorProtocol): Access {
  const { drainSeconds, isBusy, isInUse, roles } = options;

  /**
   * Removes the initiator. Only `force` removes a mounted device, whose containers get I/O errors and lose
   * their last writes.
   */
  async function remove(ctx: Ctx, volumeId: string, { timeoutMs, force = false }: DetachOptions = {}) {
    const name = initiatorName(volumeId);
    // An initiator that does not answer cannot prevent a forced removal.
    const { status } = force ? { status: null } : await roles.observe(ctx, name);
    if (typeof status?.device === 'string') {
      await waitUntilUnused(ctx, status.device, timeoutMs, isInUse).catch((reason: unknown) =>
        explainUnfinished(ctx, { roles, protocol }, name, reason),
      );
      if (isBusy?.(status.device) === true) throw busyError(status.device);
    }
    // This is read first, because the initiator may delete the marker file that names its device. An
    // unreadable marker must not keep the device: another host may use the volume now.
    const marker = await roles.readRoleFile(name, 'device').catch(() => null);
    const cleanUp = async () => {
      if (marker !== null) await detachDead(ctx, volumeId, marker);
    };
    if (force) await roles.forceRemove(ctx, name, cleanUp);
    else await roles.remove(ctx, name, drainSeconds, cleanUp);
  }

  return {
    observe: async (ctx, volumeId) => deviceOf(protocol, await roles.observe(ctx, initiatorName(volumeId))),
    async attach(ctx, spec) {
      const before = await roles.observe(ctx, initiatorName(spec.volumeId));
      // A session cannot change its account or address, so this first removes an initiator with other values.
      const isApplied = before.status === null || before.status.specHash === before.specHash;
      if (before.present && !(isApplied && isSameSession(protocol, spec, before)))
        await remove(ctx, spec.volumeId);
      const status = await roles
        .ensure(ctx, initiatorContainer(options, protocol, spec))
        .catch((reason: unknown) => {
          throw explainMissingDevice(reason);
        });
      if (typeof status.device === 'string') return status.device;
      throw new AppError('internal', `${initiatorName(spec.volumeId)} is ready, but reports no device`);
    },
    grow: (ctx, spec) => grow(ctx, options, spec),
    detach: remove,
    async list() {
      const parsed = (await roles.list()).map(parseRoleName);
      return parsed.flatMap((it) => (it?.role === 'initiator' ? [it.volumeId] : []));
    },
    isInitiatorRemoved: async (ctx, volumeId) => !(await roles.hasContainer(ctx, initiatorName(volumeId))),
  };
}

/**
 * The engine cannot start an initiator on a host that lacks one of its devices. Only the text of the engine's
 * error says so.
 */
function explainMissingDevice(reason: unknown): AppError {
  const failure = AppError.from(reason);
  const isFromEngine = statusOf(failure.cause) !== undefined;
  const missing = DEVICES.find((device) => isFromEngine && namesPath(failure.cause, device));
  return missing === undefined ? failure : new MissingDeviceError(missing, reason);
}

function busyError(device: string): AppError {
  return new AppError('in_use', `the file system on ${device} is being checked or extended: try again later`);
}

/** The host with the data records the new size a moment before its target serves it. */
const GROW_MS = 5000;
const GROW_POLL_MS = 100;

async function grow(ctx: Ctx, { mounter, roles }: InitiatorOptions, spec: DeviceSpec): Promise<void> {
  const { status } = await roles.observe(ctx, initiatorName(spec.volumeId));
  const limited = withDeadline(ctx, GROW_MS);
  await growDevice(status?.device ?? null, spec, async () => {
    for (;;) {
      try {
        await mounter.growInitiator(limited, spec.volumeId, spec.sizeBytes);
        return;
      } catch (reason) {
        await sleep(GROW_POLL_MS, limited.signal);
        if (limited.signal.aborted) throw reason;
      }
    }
  });
}

/**
 * Throws an error with the remedy if no container uses the device any more, but its file system is still
 * being unmounted.
 */
async function explainUnfinished(
  ctx: Ctx,
  { roles, protocol }: { readonly roles: RoleContainers; readonly protocol: InitiatorProtocol },
  name: string,
  cause: unknown,
): Promise<never> {
  const { status } = await roles.observe(ctx, name);
  if (status?.holding !== 'yes') throw cause;
  const text =
    `the last writes of the volume wait for ${protocol.peer}, and the network to it. When both ` +
    `work again, the writes continue automatically. To give them up instead, run on this host, and only while it reports this: ` +
    `"docker rm -f ${name}"`;
  throw new AppError('in_use', text, { cause });
}

function deviceOf(protocol: InitiatorProtocol, observed: RoleObservation): Device {
  const { present, status, specHash } = observed;
  const state = status?.state === 'error' ? 'failed' : (status?.state ?? (present ? 'silent' : 'absent'));
  const isApplied = status?.specHash === specHash;
  return {
    kind: protocol.kind,
    state,
    path: status?.device ?? null,
    epoch: protocol.epochOf(observed),
    isFor: (spec) => state === 'ready' && isApplied && isSameSession(protocol, spec, observed),
  };
}

/**
 * Compares only the values that define the session. A device that is mounted cannot be recreated. So the
 * image and all other settings, such as the drain time, may be outdated: the next attach applies them.
 */
function isSameSession(
  protocol: InitiatorProtocol,
  spec: DeviceSpec,
  { settings }: RoleObservation,
): boolean {
  return protocol.sessionOf(spec).every(([key, value]) => settings.get(key) === value);
}

/**
 * Detaches the loop device that a killed initiator left behind, bound to an export that does not exist any
 * more. Does nothing if the device in the marker has been reused since.
 */
async function detachDead(ctx: Ctx, volumeId: string, marker: string): Promise<void> {
  const [device = '', ...identity] = marker.trim().split(' ');
  if (!/^\/dev\/loop\d+$/.test(device)) return;
  const isOurs =
    identity[0] === 'wanted'
      ? await isOnExport(device, volumeId, identity[1])
      : await isUnchanged(ctx, device, identity);
  if (!isOurs) return;
  const result = await runCommand(ctx, 'losetup', ['--detach', device]);
  ctx.log.info({ device, code: result.code }, 'detached a loop device that a killed initiator left behind');
}

/**
 * For a marker "wanted BOOT-ID", which an initiator leaves behind if it is killed while it attaches the
 * device. True if the host has not rebooted since, and the device is bound to this volume's export.
 */
async function isOnExport(device: string, volumeId: string, boot: string | undefined): Promise<boolean> {
  const backing = await read(path.join('/sys/block', path.basename(device), 'loop/backing_file'));
  return boot === (await read(BOOT_ID)) && (backing ?? '').includes(`/run/lun-${volumeId}`);
}

/**
 * True if the loop device is still the one in the marker. The kernel reuses device names and numbers at once,
 * but since Linux 5.15 it gives each use of a device its own number (`sequenceOf`). This also compares the
 * device number of the backing file's file system, and accepts an empty number, because the kernel cannot
 * read the number from a dead export.
 */
async function isUnchanged(
  ctx: Ctx,
  device: string,
  [backing = '', sequence, boot]: readonly string[],
): Promise<boolean> {
  const sys = path.join('/sys/block', path.basename(device));
  if ((await read(path.join(sys, 'loop/backing_file'))) === null) return false;
  const now = [await read(path.join(sys, 'diskseq')), await read(BOOT_ID)];
  if (sequence !== undefined && (sequence !== now[0] || boot !== now[1])) return false;
  const listed = await runCommand(ctx, 'losetup', ['--noheadings', '--list', '--output', BACKING, device]);
  return listed.code === 0 && ['', backing].includes(listed.stdout.trim());
}

function read(file: string): Promise<string | null> {
  return readFile(file, 'utf8').then(
    (text) => text.trim(),
    () => null,
  );
}

function initiatorContainer(
  options: InitiatorOptions,
  protocol: InitiatorProtocol,
  spec: DeviceSpec,
): RoleContainer {
  return {
    container: {
      name: initiatorName(spec.volumeId),
      ...protocol.program,
      labels: {
        'openebs.role': 'initiator',
        'openebs.cluster': options.cluster,
        'openebs.volume': spec.volume,
      },
      // Loop devices appear while the container runs, and only the host's /dev shows them.
      binds: [{ source: '/dev', target: '/dev' }],
      // For mount(2) of the FUSE export, and for the loop ioctls.
      capabilities: ['SYS_ADMIN'],
      devices: DEVICES,
      deviceRules: ['b 7:* rwm'],
      // Docker's default AppArmor profile forbids mount(2), even with SYS_ADMIN.
      securityOptions: ['apparmor=unconfined', 'label=disable', 'no-new-privileges'],
      stopTimeoutSeconds: options.drainSeconds + 15,
    },
    spec: {
      lines: [
        ['volume', spec.volumeId],
        ...protocol.sessionOf(spec),
        ...(protocol.loginOf?.(spec) ?? []),
        ['size', String(spec.sizeBytes)],
        ['sector', String(spec.sectorBytes)],
        ['secret', 'secret'],
        ['drain', String(options.drainSeconds)],
      ],
      secrets: { secret: protocol.secretOf(spec) },
    },
  };
}
