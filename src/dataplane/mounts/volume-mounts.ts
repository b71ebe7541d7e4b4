/**
 * Finds volumes among the mounts of the host's processes. It imports no package, because the boot uses it.
 */
import path from 'node:path';
import { findParentProcess } from '../../lib/host-root.js';
import { readKernelFile } from '../../lib/kernel-files.js';
import { type MountEntry, parseMountInfo } from '../../lib/mount-info.js';
import { FreshCalls, reusingLast } from '../../lib/shared-calls.js';
import { DATA_DIRECTORY } from './mountpoints.js';

/** Converts a path on the host to the path in this process. */
type View = (hostPath: string) => string;

const parseHostMounts = reusingLast(parseMountInfo);
/** By the host's /proc. The kernel needs milliseconds for the table, and a project asks for each volume. */
const readings = new FreshCalls<readonly MountEntry[]>();

/** Returns the mounts from which containers get theirs. There are none outside of a managed plugin. */
export function readHostMounts(view: View): Promise<readonly MountEntry[]> {
  return readings.run(view('/proc'), async () => {
    const parent = await findParentProcess(view);
    return parent === null ? [] : parseHostMounts(await readKernelFile(path.join(parent, 'mountinfo')));
  });
}

/** Returns null if the host has no such process any more. */
export function readMountsOfProcess(view: View, pid: number): Promise<MountEntry[] | null> {
  return readKernelFile(view(`/proc/${String(pid)}/mountinfo`)).then(parseMountInfo, () => null);
}

/** True for a mount of the directory that a volume gives to containers, also if its device is dead. */
export function isOfVolume({ root, source }: MountEntry): boolean {
  return root === `/${DATA_DIRECTORY}` && source.startsWith('/dev/loop');
}
