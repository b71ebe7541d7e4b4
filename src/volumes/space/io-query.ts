/** Asks the host that uses a volume how much it has read and written. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { type DeviceCounters, readCounters } from '../../dataplane/access/activity.js';
import type { LinkRoutes, RequestRoute } from '../../cluster/link/link.js';
import type { VolumeDeps } from '../deps.js';
import type { VolumeUse } from './volume-use.js';

/** The counters of a volume at one moment. */
export interface IoSample extends DeviceCounters {
  /** Node ID and device. Samples can be compared only if this is equal. */
  readonly source: string;
  /** By the monotonic clock of that host's plugin. */
  readonly atMs: number;
}

/** Takes the ID of a volume. */
const ioRoute: RequestRoute<string, IoSample | null> = {
  name: 'volume-io',
  action: 'count the reads and writes on',
  input: z.string(),
  output: z
    .object({
      source: z.string(),
      atMs: z.number(),
      reads: z.number(),
      writes: z.number(),
      readBytes: z.number(),
      writtenBytes: z.number(),
    })
    .nullable(),
  timeoutMs: 3000,
};

interface IoSource {
  readonly node: string;
  readonly use: VolumeUse;
}

/** Tells all hosts the counters of the volumes that this host has mounted. */
export function serveIo(ctx: Ctx, link: LinkRoutes, { node, use }: IoSource): void {
  link.serveRequest(ctx, ioRoute, async (_ctx, { input }) => {
    const device = use.deviceOf(input);
    if (device === null) return null;
    const counters = await readCounters(device);
    return counters && { ...counters, source: `${node} ${device}`, atMs: performance.now() };
  });
}

/**
 * Returns the counters of a volume; null if no host has it mounted, and for some seconds after its mount.
 * @throws AppError `unavailable` if the host that uses it does not answer
 */
export async function queryIo(
  ctx: Ctx,
  { link, records }: Pick<VolumeDeps, 'link' | 'records'>,
  name: string,
): Promise<IoSample | null> {
  const volume = records.volume(name);
  if (!volume) return null;
  const user = records.holder(volume.id);
  return user === undefined ? null : link.request(ctx, user, ioRoute, volume.id);
}
