/** Finds the paths that the plugin's mounts have on the host. */
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { retryUntilDone } from '../../lib/retry.js';
import { readMounts } from '../../lib/mount-info.js';

/**
 * Matches the engine's directory for a plugin's mounts. The groups are the path below the engine's data root,
 * and the plugin's ID.
 */
export const PROPAGATED_MOUNT = /\/(plugins\/([0-9a-f]{64})\/propagated-mount)$/;

/** True for a path on the host that is in a plugin's directory for mounts. */
export function isBelowPropagatedMount(onHost: string): boolean {
  return /\/plugins\/[0-9a-f]{64}\/propagated-mount\//.test(onHost);
}

/** Returns the engine's directory for this plugin's mounts; null outside of a managed plugin. */
export async function propagatedMount(
  ctx: Ctx,
  engine: Pick<Engine, 'info'>,
  mountRoot: string,
): Promise<string | null> {
  const root = (await readMounts()).findLast(({ mountpoint }) => mountpoint === mountRoot)?.root;
  const below = PROPAGATED_MOUNT.exec(root ?? '')?.[1];
  return below === undefined ? null : path.join((await engine.info(ctx)).dataRoot, below);
}

/**
 * Converts a path below `mountRoot` to a path on the host. Returns '' until the engine has reported its data
 * root.
 */
export type HostPathOf = (mountpoint: string) => string;

/**
 * Asks the engine in the background where the plugin's mounts are on the host, and returns the function that
 * converts paths.
 */
export function followHostMounts(ctx: Ctx, engine: Pick<Engine, 'info'>, mountRoot: string): HostPathOf {
  let onHost: string | null = null;
  const search = retryUntilDone(ctx, 'find the mounts of the plugin on the host', async () => {
    onHost = (await propagatedMount(ctx, engine, mountRoot)) ?? mountRoot;
  });
  // The search fails only when the plugin stops.
  search.catch(() => undefined);
  return (mountpoint) => (onHost === null ? '' : path.join(onHost, path.relative(mountRoot, mountpoint)));
}
