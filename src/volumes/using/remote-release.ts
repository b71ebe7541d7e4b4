/** Lets a mount ask the host that has a volume attached whether containers still use it there. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { sleep } from '../../lib/sleep.js';
import type { LinkCalls, LinkRoutes, RequestRoute } from '../../cluster/link/link.js';
import type { AttachmentRecord } from '../../cluster/state/records.js';
import type { MountCounts } from './mount-counts.js';

/** Takes the ID of a volume, and answers with the number of its mounts. */
const mountCountRoute: RequestRoute<string, number> = {
  name: 'mount-count',
  action: 'count the mounts on',
  input: z.string(),
  output: z.number(),
  timeoutMs: 5000,
};

interface MountCountsDeps {
  readonly counts: Pick<MountCounts, 'total'>;
  /** See late-releases.ts. */
  readonly lateReleases: { end(volumeId: string): Promise<void> };
}

/** A release that takes longer goes on after the answer. */
const RELEASE_MS = 2000;

/** Tells other hosts how often this one has mounted a volume. They ask because they need the volume. */
export function serveMountCounts(
  ctx: Ctx,
  link: LinkRoutes,
  { counts, lateReleases }: MountCountsDeps,
): void {
  link.serveRequest(ctx, mountCountRoute, async (caller, { input }) => {
    await Promise.race([lateReleases.end(input), sleep(RELEASE_MS, caller.signal)]);
    return counts.total(input);
  });
}

/**
 * Returns true if the attachment's host has no mounts of the volume left, so it will release it. False if it
 * does not answer.
 */
export function isBeingReleased(
  ctx: Ctx,
  link: Pick<LinkCalls, 'request'>,
  { node, volumeId }: AttachmentRecord,
): Promise<boolean> {
  return link.request(ctx, node, mountCountRoute, volumeId).then(
    (mounts) => mounts === 0,
    () => false,
  );
}
