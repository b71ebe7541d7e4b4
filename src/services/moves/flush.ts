/**
 * Flushes a volume before the first pass of a move. A pass reads the backing file, so data in the page cache
 * would otherwise be copied only after the containers have stopped.
 */
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { RequestRoute } from '../../cluster/link/link.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import type { Core } from '../core.js';

/** A busy writer can keep a flush from ending. */
const FLUSH_MS = 60_000;

/** Takes the name of a volume. */
const flushRoute: RequestRoute<string, null> = {
  name: 'move-flush',
  action: 'flush the volume on',
  input: z.string(),
  output: z.null(),
  timeoutMs: 2 * FLUSH_MS,
};

/** Lets any host, also this one, flush the volumes that this host uses. */
export function serveFlushes(ctx: Ctx, { fileSystems, link, paths, records }: Core): void {
  link.serveRequest(ctx, flushRoute, async (caller, { input }) => {
    const volume = records.volume(input);
    if (volume) await fileSystems.flush(withDeadline(caller, FLUSH_MS), paths.mountpoint(volume.id));
    return null;
  });
}

/**
 * Lets the host that uses a volume write its cached data. Never rejects, because a failure only makes the
 * stop longer.
 */
export async function flushVolume(ctx: Ctx, core: Core, volume: VolumeRecord): Promise<void> {
  const { link, liveness, node, records } = core;
  const user = records.usedBy(volume);
  if (user === undefined || (user !== node && isUnavailable(liveness, user))) return;
  await link.request(ctx, user, flushRoute, volume.name).catch((err: unknown) => {
    ctx.log.info({ volume: volume.name, err }, 'cannot flush the volume before the first pass of its move');
  });
}
