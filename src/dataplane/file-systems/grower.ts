/**
 * Grows mounted file systems, each in a container that ends afterwards (plugin/roles/grow.c).
 *
 * The plugin cannot do that itself. The kernel may wait for the disk, and ext4 needs CAP_SYS_RESOURCE: a
 * plugin that asks for this capability does not start on hosts without it.
 */
import { lstat, readFile } from 'node:fs/promises';
import type { FileSystem } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { ENGINE_PID_FILE } from '../../docker/engine-run.js';
import { AppError } from '../../errors.js';
import { onDisk } from '../../lib/on-disk.js';
import { sizeOfDevice } from '../access/access.js';
import type { HostPaths } from '../host-paths.js';
import type { HostPathOf } from '../mounts/host-mounts.js';
import { readMounts } from '../../lib/mount-info.js';
import { GROWER_PREFIX } from '../roles/role-container.js';

/** Grows the file systems that this host has mounted. */
export interface Grower {
  /**
   * True if this host can grow the file system while it is mounted. False for ext4 on a host without
   * CAP_SYS_RESOURCE.
   */
  canGrow(fs: FileSystem): Promise<boolean>;
  /**
   * Extends the file system to the size of its device, while containers use it. Idempotent.
   * @throws `internal` if the kernel refuses; `unavailable` if it is not mounted, or if the Docker engine
   * does not answer
   */
  grow(ctx: Ctx, volume: MountedVolume): Promise<void>;
}

export interface MountedVolume {
  readonly id: string;
  readonly name: string;
  readonly fs: FileSystem;
}

export interface GrowerOptions {
  readonly engine: Pick<Engine, 'runJob'>;
  readonly paths: Pick<HostPaths, 'view' | 'mountpoint'>;
  readonly hostPathOf: HostPathOf;
  readonly cluster: string;
}

const PROGRAM = '/usr/local/lib/openebs/openebs-mounter';
const MOUNTED_AT = '/mnt';
/** Its number in linux/capability.h. */
const CAP_SYS_RESOURCE = 24n;

export function createGrower(options: GrowerOptions): Grower {
  return {
    canGrow: async (fs) => fs !== 'ext4' || (await engineHasSysResource(options.paths)),
    grow: (ctx, volume) => grow(ctx, options, volume),
  };
}

/** The engine can give a container only the capabilities in its own bounding set. */
async function engineHasSysResource({ view }: GrowerOptions['paths']): Promise<boolean> {
  const read = (file: string) => readFile(view(file), 'utf8').catch(() => '');
  const engine = Number(await read(ENGINE_PID_FILE));
  const status = (await read(`/proc/${String(engine)}/status`)) || (await read('/proc/1/status'));
  const allowed = BigInt(`0x${/^CapBnd:\s*([0-9a-f]+)$/m.exec(status)?.[1] ?? '0'}`);
  return ((allowed >> CAP_SYS_RESOURCE) & 1n) === 1n;
}

async function grow(ctx: Ctx, options: GrowerOptions, { id, name, fs }: MountedVolume): Promise<void> {
  const mountpoint = options.paths.mountpoint(id);
  const source = options.hostPathOf(mountpoint);
  const mount = (await readMounts()).findLast((entry) => entry.mountpoint === mountpoint);
  if (!mount || source === '') throw new AppError('unavailable', `volume ${name} is not mounted yet`);
  const { dev } = await onDisk(`the file system of volume ${id}`, () => lstat(mountpoint, { bigint: true }));
  const { code, output } = await options.engine.runJob(ctx, {
    name: `${GROWER_PREFIX}${id}`,
    command: [PROGRAM, 'grow', MOUNTED_AT, String(dev), String(await sizeOfDevice(mount.source))],
    labels: { 'openebs.role': 'grower', 'openebs.cluster': options.cluster, 'openebs.volume': name },
    binds: [{ source, target: MOUNTED_AT }],
    capabilities: [fs === 'ext4' ? 'SYS_RESOURCE' : 'SYS_ADMIN'],
    devices: [],
    deviceRules: [],
    securityOptions: ['label=disable', 'no-new-privileges'],
    stopTimeoutSeconds: 10,
  });
  if (code === 0) return;
  // No output means that somebody has killed the container.
  if (output === '') throw new AppError('unavailable', `the growth of volume ${name} was interrupted`);
  throw new AppError('internal', `the kernel cannot extend the mounted ${fs}: ${output} (see dmesg)`);
}
