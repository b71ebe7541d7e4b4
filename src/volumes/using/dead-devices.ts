/**
 * Remembers devices that failed, or that the plugin had to remove, while containers used them. New containers
 * get the volume on a new device. The earlier containers keep the dead device and its I/O errors until they
 * stop.
 *
 * The plugin cannot see the mounts of containers, and loses its own when it is disabled. So it records the
 * devices in a file, in a directory that is empty after a boot.
 */
import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type IsDeviceInUse, sequenceOf } from '../../dataplane/access/access.js';
import type { DeadFileSystem } from '../../dataplane/file-systems/file-systems.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { AppError } from '../../errors.js';
import { attempt } from '../../lib/attempt.js';
import { Format } from '../../lib/formats/format.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { DataProblem } from '../storing/data-problems.js';

/** A mount has failed while containers still use a dead device of the volume. */
export class DeadDeviceError extends AppError {
  constructor(message: string, cause: unknown) {
    super('in_use', message, { cause });
  }
}

interface KnownDevice {
  readonly device: string;
  /** See `sequenceOf`. */
  readonly sequence: string;
}

/** A device that containers may still have mounted. */
export interface DeadDevice extends KnownDevice {
  /** What happened to the device, as a part of the error message. */
  readonly what: string;
  /** Milliseconds since 1970. */
  readonly notedAtMs: number;
}

const known = z.object({ device: z.string(), sequence: z.string() });
const shape = z.object({
  mounted: z.record(z.string(), known),
  dead: z.record(z.string(), z.array(known.extend({ what: z.string(), notedAtMs: z.number() })).readonly()),
});
export const devicesFormat = new Format('devices', shape);

/** Returns the path in the plugin of the file with this host's devices. */
export function devicesFile(paths: HostPaths): string {
  return paths.view(path.join(paths.run, 'devices.json'));
}

/** Says what has happened to a device whose file a mount hides, for `DeadDevices.note`. */
export function hiddenBy(mountpoint: string): string {
  return `was stopped because a mount at ${mountpoint} hid its backing file`;
}

/** The dead devices of each volume, and the device that its containers get now. */
export class DeadDevices {
  /** Is called each time that a device has died. It must not throw. */
  onDeath: () => void = () => undefined;
  readonly #file: string;
  readonly #isInUse: IsDeviceInUse;
  /** By volume id: the device that containers get. */
  readonly #mounted: Map<string, KnownDevice>;
  /** By volume id, the newest last. */
  readonly #dead: Map<string, readonly DeadDevice[]>;

  constructor(file: string, isInUse: IsDeviceInUse) {
    this.#isInUse = isInUse;
    this.#file = file;
    const stored = devicesFormat.decodeOrNull(attempt(() => readFileSync(file, 'utf8')));
    this.#mounted = new Map(Object.entries(stored?.mounted ?? {}));
    this.#dead = new Map(Object.entries(stored?.dead ?? {}));
  }

  /** Call it when a device has died, or just before the plugin removes it. */
  note(volumeId: string, device: string, what = 'failed'): void {
    this.#add(volumeId, { device, sequence: sequenceOf(device) }, what);
  }

  /**
   * Call it before each mount of a device that can die while the plugin does not run.
   * @param hasUsers containers had the volume before this mount
   */
  noteMount(volumeId: string, device: string, hasUsers: boolean): void {
    const before = this.#mounted.get(volumeId);
    if (hasUsers && before && before.device !== device) this.#add(volumeId, before, 'failed');
    this.#mounted.set(volumeId, { device, sequence: sequenceOf(device) });
    this.#save();
  }

  /** Call it when the volume's device is gone, and no container has it. */
  noteDetach(volumeId: string): void {
    if (this.#mounted.delete(volumeId)) this.#save();
  }

  fileSystemOf({ id, fs }: VolumeRecord): DeadFileSystem | undefined {
    const dead = this.#dead.get(id)?.at(-1);
    return dead && { device: dead.device, sequence: dead.sequence, type: fs };
  }

  has(volumeId: string): boolean {
    return this.#dead.has(volumeId);
  }

  /**
   * Names the dead device in the error of a failed mount. An older mount of the same file system may be
   * the cause, and mount(8) does not report that.
   */
  async explain(volume: VolumeRecord, reason: unknown): Promise<never> {
    const problem = await this.problemOf(volume);
    if (problem === null) throw reason;
    throw new DeadDeviceError(`${problem.text} (${AppError.from(reason).message})`, reason);
  }

  /**
   * Describes the dead device that a container still uses. If there is none, it forgets the volume's dead
   * devices and returns null. The caller holds the volume's lock.
   */
  async problemOf({ id, name }: VolumeRecord): Promise<DataProblem | null> {
    const dead = await this.stillUsed(id);
    if (dead) {
      const text =
        `the device of volume ${name} ${dead.what}; running containers that still use it get I/O errors: stop all containers ` +
        'that use the volume. The next start gets a new device with a checked file system';
      return { text, hasDeadDevice: true };
    }
    if (this.#dead.delete(id)) this.#save();
    return null;
  }

  /** The newest dead device of the volume that is still mounted; null: none. */
  async stillUsed(volumeId: string): Promise<DeadDevice | null> {
    for (const dead of this.#dead.get(volumeId)?.toReversed() ?? [])
      if (dead.sequence === sequenceOf(dead.device) && (await this.#isInUse(dead.device))) return dead;
    return null;
  }

  #add(volumeId: string, { device, sequence }: KnownDevice, what: string): void {
    const others = this.#dead.get(volumeId)?.filter((one) => one.device !== device) ?? [];
    this.#dead.set(volumeId, [...others, { device, sequence, what, notedAtMs: Date.now() }]);
    if (this.#mounted.get(volumeId)?.device === device) this.#mounted.delete(volumeId);
    this.#save();
    this.onDeath();
  }

  /**
   * Writes synchronously, because the directory is in memory. If that fails, only the next process misses
   * these devices.
   */
  #save(): void {
    const devices = { mounted: Object.fromEntries(this.#mounted), dead: Object.fromEntries(this.#dead) };
    attempt(() => {
      if (this.#mounted.size + this.#dead.size === 0) rmSync(this.#file, { force: true });
      else {
        writeFileSync(`${this.#file}.new`, devicesFormat.encode(devices), { mode: 0o600 });
        renameSync(`${this.#file}.new`, this.#file);
      }
    });
  }
}
