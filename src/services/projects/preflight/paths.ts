/** The files, directories and devices of its host that a project uses, and what another host has there. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { HostDisk } from '../../../dataplane/user-files/disk.js';
import { GRAPHICS_CARD, pathsOf, throttledDisksOf, writablePathsOf } from '../../../docker/container-spec.js';
import type { ContainerSpec } from '../../../docker/shapes.js';
import { digestOf, namesIn } from '../../../docker/archives.js';
import { hasCode } from '../../../errors.js';
import { isWithin } from '../../../lib/paths.js';
import type { Core } from '../../core.js';
import { blocker, type PreflightResult } from './result.js';

/**
 * Paths that describe or reach the host itself, such as Docker's socket. On another host, a container wants
 * those of that host.
 */
export const OF_EACH_HOST =
  /^\/($|(dev|run|var\/run|var\/log|var\/lib\/docker|lib\/modules|etc\/(hostname|machine-id|os-release))(\/|$))/;

/** Each host has its own version of these files. Only a move compares them. */
export const SYSTEM_FILES = /^\/etc\/(passwd|group|shadow|hosts|resolv\.conf|nsswitch\.conf)$/;
/** Disks, and local volumes. Another host can have the same path, with the data of something else. */
const HOST_DATA =
  /^\/(dev\/([shv]d[a-z]|xvd|nvme|mmcblk|md|dm-|zd|zvol\/|rbd|loop\d|mapper\/|disk\/)|var\/lib\/docker\/volumes\/.)/;
/** A host that can serve `--gpus` has it. */
export const NVIDIA_DEVICE = '/dev/nvidiactl';

export const pathNeedShape = z.object({
  path: z.string(),
  /**
   * The project brings a copy of these:
   * - `small`: it is mounted read-only, and has at most 1 MiB.
   * - `compose`: only Compose reads it.
   * - `volume`: one of its volumes is mounted there, so the other host must have no files there.
   *
   * The other host needs its own of these:
   * - `system`: it belongs to the host, such as a device or Docker's socket.
   * - `unplugged`: the same, but the project's own host lacks it too.
   * - `disk`: a disk, or the directory of a local volume.
   * - `writable`: a container can write to it. With a digest, a move brings a copy.
   * - `large`, `socket`, `deleted`: it is mounted read-only, but cannot be copied.
   */
  type: z.enum([
    'small',
    'compose',
    'volume',
    'system',
    'unplugged',
    'disk',
    'writable',
    'large',
    'socket',
    'deleted',
  ]),
  isFile: z.boolean(),
  /** Of the copy. */
  digest: z.string().optional(),
});
export type PathNeed = z.infer<typeof pathNeedShape>;

/**
 * Returns what the containers use. Each read-only mount counts as `small`, until `withContent` corrects that.
 */
export function pathNeedsOf(specs: readonly ContainerSpec[], ofVolumes: readonly string[]): PathNeed[] {
  const paths = specs.flatMap(pathsOf).map((path) => (path === GRAPHICS_CARD ? NVIDIA_DEVICE : path));
  const writable = specs.flatMap(writablePathsOf);
  const typeOf = (path: string): PathNeed['type'] => {
    if (ofVolumes.includes(path)) return 'volume';
    // A limit on a disk does not use its data.
    if (HOST_DATA.test(path) && paths.includes(path)) return 'disk';
    if (OF_EACH_HOST.test(path) || SYSTEM_FILES.test(path)) return 'system';
    return writable.includes(path) ? 'writable' : 'small';
  };
  const others = paths.filter((path) => !ofVolumes.some((one) => isWithin(path, one)));
  return Array.from(new Set([...ofVolumes, ...others, ...specs.flatMap(throttledDisksOf)]), (path) => ({
    path,
    type: typeOf(path),
    isFile: false,
  }));
}

/** @param archive the content of the path; null if it is too large */
export async function withContent(need: PathNeed, archive: Buffer | null): Promise<PathNeed> {
  if (archive === null) return { ...need, type: 'large' };
  if (need.isFile && (await namesIn(archive)).length === 0) return { ...need, type: 'socket' };
  return { ...need, digest: await digestOf(archive) };
}

/** Compares the paths of this host with what a project needs there. */
export async function checkPaths(
  ctx: Ctx,
  core: Pick<Core, 'pathMounts' | 'userDisk'>,
  { paths: needs, project }: { readonly paths: readonly PathNeed[]; readonly project: string },
): Promise<PreflightResult> {
  const { userDisk } = core;
  const result: PreflightResult = { blockers: [], absentPaths: [], differentPaths: [] };
  for (const need of needs) {
    const { path, type, isFile, digest } = need;
    const kind = await userDisk.kindOf(ctx, path);
    if (type === 'volume') {
      const why = await whyNotMountable(ctx, core, project, path);
      if (why !== null)
        result.blockers.push(blocker('path', `cannot mount a volume at ${path}, because ${why}`));
    } else if (kind === 'missing') {
      result.absentPaths.push(path);
      if (digest === undefined) result.blockers.push(blocker('path', describeMissing(need)));
    } else if (kind === 'directory' && isFile) {
      // The engine creates a directory when it mounts a missing file.
      const code = type === 'compose' ? 'compose_path' : 'path';
      result.blockers.push(blocker(code, `has a directory instead of the file ${path}: remove it`));
      if (type === 'compose') result.differentPaths.push(path);
    } else if (await isDifferent(ctx, userDisk, need)) result.differentPaths.push(path);
  }
  return result;
}

async function whyNotMountable(
  ctx: Ctx,
  { pathMounts, userDisk }: Pick<Core, 'pathMounts' | 'userDisk'>,
  project: string,
  named: string,
): Promise<string | null> {
  try {
    const path = await userDisk.realPathOf(ctx, named);
    // A host keeps the paths of a project that has failed over, as long as it is the standby.
    if (pathMounts.all().some((one) => one.path === path && one.project === project)) return null;
    if (!(await userDisk.isFree(ctx, path))) return 'it has files there: move them away';
    return await pathMounts.blockerOf(ctx, path);
  } catch (reason) {
    if (!hasCode(reason, 'conflict')) throw reason;
    return reason.message;
  }
}

async function isDifferent(ctx: Ctx, userDisk: HostDisk, { path, type, digest }: PathNeed): Promise<boolean> {
  // Large paths are not compared. It is enough that the path is large on both hosts.
  if (type === 'large') return (await userDisk.pack(ctx, path)) !== null;
  if (digest === undefined) return false;
  const archive = await userDisk.pack(ctx, path);
  return archive === null || (await digestOf(archive)) !== digest;
}

function describeMissing({ path, type }: PathNeed): string {
  if (path === NVIDIA_DEVICE) return `lacks ${path}: it needs a graphics card and its driver`;
  if (type === 'large') return `lacks ${path}, which has more than 1 MiB: copy it there`;
  if (type === 'deleted') return `lacks ${path}, which no longer exists on the project's host: put it back`;
  if (type === 'writable')
    return `lacks ${path}, to which the project can write: mount it read-only, or turn it into a volume ("docker openebs project protect" with --convert)`;
  return `lacks ${path}`;
}
