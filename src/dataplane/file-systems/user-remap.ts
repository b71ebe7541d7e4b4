/** With userns-remap, the users of containers have other IDs on the host, and so in the files of a volume. */
import { type Ctx, withDeadline } from '../../context.js';
import type { Engine } from '../../docker/engine.js';
import { retryUntilDone } from '../../lib/retry.js';
import { unlessAborted } from '../../lib/sleep.js';
import { type Owner, REMAPPED_IDS } from '../../lib/user-remap.js';

/** Converts an owner as containers see it to the owner on this host. Never rejects. */
export type OwnerOnHost = (owner: Owner) => Promise<Owner>;

/** An engine that starts mounts the volumes of its containers before it answers. Nearly all of those have their owner already. */
const ANSWER_MS = 5000;

/** Asks the engine once: a change of userns-remap restarts the engine, and with it the plugin. */
export function followUserRemap(ctx: Ctx, engine: Pick<Engine, 'info'>): OwnerOnHost {
  let root: Owner | undefined;
  const known = retryUntilDone(ctx, 'find out whether Docker remaps users', async () => {
    root = (await engine.info(ctx)).remappedRoot;
  });
  // Fails only when the plugin stops.
  known.catch(() => undefined);
  return async (owner) => {
    await unlessAborted(known, withDeadline(ctx, ANSWER_MS).signal).catch((err: unknown) => {
      ctx.log.warn(
        { err },
        'Docker does not answer yet: setting the owner of a volume as without userns-remap',
      );
    });
    return root ? { uid: shift(owner.uid, root.uid), gid: shift(owner.gid, root.gid) } : owner;
  };
}

/** Containers have no higher IDs, so those can only mean IDs of the host. */
function shift(id: number, first: number): number {
  return id < REMAPPED_IDS ? first + id : id;
}
