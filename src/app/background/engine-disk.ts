/** Measures the disk with Docker's images, containers and logs, for the record of this host. */
import { stat, statfs } from 'node:fs/promises';
import type { NodeRecord } from '../../cluster/state/records.js';

/** Each change of the record wakes all hosts, so the free space counts in these parts of the size. */
const STEPS = 200;

/**
 * Null if it is the disk of the pool `default`, or cannot be read.
 * @param appDirectory the plugin's own directory, which is in Docker's data directory
 */
export async function readEngineDisk(
  appDirectory: string,
  pools: NodeRecord['pools'],
): Promise<NodeRecord['engineDisk']> {
  const found = await Promise.all([stat(appDirectory), statfs(appDirectory)]).catch(() => null);
  if (found === null) return null;
  const [{ dev }, { bavail, blocks, bsize }] = found;
  if (String(dev) === pools['default']?.disk) return null;
  const step = Math.max(1, Math.floor(blocks / STEPS));
  return { sizeBytes: blocks * bsize, freeBytes: (bavail - (bavail % step)) * bsize };
}
