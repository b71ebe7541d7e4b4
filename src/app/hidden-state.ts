/**
 * Stops the writes to backing files while a mount hides the whole state directory. The plugin cannot start
 * then, and has no records, so this module finds the writers through the kernel. Otherwise it works like
 * volumes/upkeep/hidden-writes.ts, and uses the same check.
 */
import path from 'node:path';
import type { Ctx } from '../context.js';
import { isDeviceInUse } from '../dataplane/access/access.js';
import { createDirectAccess } from '../dataplane/access/direct-access.js';
import type { HostPaths } from '../dataplane/host-paths.js';
import { findRoleProcesses, type HostMounts } from '../dataplane/mounts/host-view.js';
import { createMounter } from '../dataplane/mounts/mounter.js';
import { targetName } from '../dataplane/roles/role-container.js';
import { BACKING_FILE, backingFile } from '../dataplane/pools/file/layout.js';
import { identify } from '../dataplane/pools/file/pool-directory.js';
import type { Engine } from '../docker/engine.js';
import { DeadDevices, devicesFile, hiddenBy } from '../volumes/using/dead-devices.js';

interface Deps {
  readonly paths: HostPaths;
  readonly hostMounts: HostMounts;
  readonly engine: Engine;
}

const ANY_POOL = '*';
/** Where a target has the directory of its volume. */
const TARGET_POOL = '/pool';
const MESSAGE = 'a mount hides the backing file of the volume: stopped its writes';

/**
 * Cuts off the direct devices whose files are hidden, and removes such targets. Never rejects: each start
 * attempt repeats it.
 */
export async function stopWritesBelowState(ctx: Ctx, deps: Deps): Promise<void> {
  const warn = (err: unknown) => {
    ctx.log.warn({ err }, 'cannot protect the volumes from a mount over the state directory: retrying');
  };
  await Promise.all([cutOffDevices(ctx, deps).catch(warn), removeTargets(ctx, deps).catch(warn)]);
}

function findCover({ paths, hostMounts }: Deps, volumeId: string, identity: string): Promise<string | null> {
  return hostMounts.findCover(backingFile(paths, { pool: ANY_POOL, volumeId }), identity);
}

async function cutOffDevices(ctx: Ctx, deps: Deps): Promise<void> {
  const { paths } = deps;
  const finished = new AbortController();
  const mounter = createMounter({ ...ctx, signal: finished.signal }, paths);
  // Treat every pool as hidden here. Each device is then checked separately.
  const direct = createDirectAccess({ paths, mounter, findHiddenPool: () => Promise.resolve(ANY_POOL) });
  const deadDevices = new DeadDevices(devicesFile(paths), isDeviceInUse);
  try {
    for (const volumeId of await direct.list()) {
      const { path: device, file } = await direct.observe(ctx, volumeId);
      if (device === null || file === undefined) continue;
      const mountpoint = await findCover(deps, volumeId, file);
      if (mountpoint === null) continue;
      deadDevices.note(volumeId, device, hiddenBy(mountpoint));
      await direct.detach(ctx, volumeId, { force: true });
      ctx.log.warn({ volumeId, mountpoint }, MESSAGE);
    }
  } finally {
    finished.abort();
  }
}

/**
 * Their initiators wait, as during an outage of this host. The plugin creates the targets again when it has
 * started.
 */
async function removeTargets(ctx: Ctx, deps: Deps): Promise<void> {
  const removals = (await findRoleProcesses(deps.paths)).map(async ({ root, mounts }) => {
    const pool = mounts.find(({ mountpoint }) => mountpoint === TARGET_POOL);
    if (pool === undefined) return;
    const volumeId = path.basename(pool.root);
    const file = await identify(path.join(root, TARGET_POOL, BACKING_FILE));
    const mountpoint = file === null ? null : await findCover(deps, volumeId, file);
    if (mountpoint === null) return;
    await deps.engine.removeContainer(ctx, targetName(volumeId), 0);
    ctx.log.warn({ volumeId, mountpoint }, MESSAGE);
  });
  await Promise.all(removals);
}
