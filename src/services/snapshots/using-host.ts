/**
 * The part of a snapshot on the host that uses a volume: it pauses the writers for the host that runs the
 * operation.
 */
import { type Ctx, withDeadline } from '../../context.js';
import type { LinkRoutes } from '../../cluster/link/link.js';
import { sleep } from '../../lib/sleep.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { fileSystemBytesOf } from '../../volumes/records/growth.js';
import { requireVolume } from '../../volumes/lookup.js';
import { type AttemptKey, beginPauseRoute, flushRoute, measureDataRoute, pauseRoute } from './routes.js';
import type { Core } from '../core.js';

/** Short, because a user is waiting and the flush only improves an estimate. */
const FLUSH_MS = 3000;
const POLL_MS = 100;

/** Serves the routes for pauses. */
export function servePauses(life: Ctx, link: LinkRoutes, core: Core): void {
  const { fileSystems, paths, pauses } = core;
  link.serveRequest(life, flushRoute, async (ctx, { input }) => {
    const { id, name } = await requireVolume(ctx, core, input);
    if (!pauses.isPaused(name)) await fileSystems.flush(withDeadline(ctx, FLUSH_MS), paths.mountpoint(id));
    return undefined;
  });
  link.serveRequest(life, beginPauseRoute, (ctx, { input }) => beginPause(ctx, core, input));
  link.serveRequest(life, measureDataRoute, async (ctx, { input }) =>
    measureData(core, await requireVolume(ctx, core, input)),
  );
  link.serveRequest(life, pauseRoute, async (ctx, { input: { action, attempt, volume } }) => {
    const key = { volume: volume.name, id: attempt };
    await (action === 'cancel' ? pauses.cancel(key) : pauses[action](ctx, key));
    return undefined;
  });
}

async function beginPause(ctx: Ctx, core: Core, input: AttemptKey): Promise<boolean> {
  const { counts, pauses, stopping, work } = core;
  const volume = await requireVolume(ctx, core, input.volume);
  const key = { volume: volume.name, id: input.attempt };
  // Waits for stopping containers. A freeze would use up their time for a clean shutdown.
  while (!pauses.isUrgent(key) && !ctx.signal.aborted && (await stopping.anyUses(ctx, volume.name)))
    await sleep(POLL_MS, ctx.signal);
  const skipsLock = pauses.isUrgent(key) && counts.total(volume.id) > 0;
  const isMounted =
    (skipsLock && (await pauses.beginIfMounted(ctx, volume, key.id))) ||
    (await work.locks.runUrgently(ctx, volume.name, () => pauses.begin(ctx, volume, key.id)));
  await pauses.sync(ctx, key);
  return isMounted;
}

/** A volume that is not mounted has not changed since its last report. */
async function measureData(
  { fileSystems, paths, records, spaces }: Core,
  volume: VolumeRecord,
): Promise<number | null> {
  const mountpoint = paths.mountpoint(volume.id);
  const [measured] = await fileSystems.measure([{ mountpoint, sizeBytes: fileSystemBytesOf(volume) }]);
  // An empty XFS counts tens of MiB of reserves as files, which would hide the loss of a small database.
  if (measured && (await fileSystems.isEmpty(mountpoint).catch(() => false))) return 0;
  return (measured ?? spaces.of(volume, records.nodeRecords()))?.data ?? null;
}
