/** Asks Ceph for the addresses of its monitors. */
import { z } from 'zod';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import type { CephPool } from './ceph.js';
import type { CephClient } from './client.js';

/** The monitor query whose answer `parseMonitors` parses. */
export const MONITORS_QUERY = { prefix: 'mon dump' } as const;

const monitorMap = z.object({
  fsid: z.string(),
  mons: z.array(
    z.object({
      public_addrs: z.object({ addrvec: z.array(z.object({ type: z.string(), addr: z.string() })) }),
    }),
  ),
});

/** Returns the ID of the Ceph, and all its monitors. */
export function parseMonitors(answer: unknown): Pick<CephPool, 'fsid' | 'monitors'> {
  const { fsid, mons } = monitorMap.parse(answer);
  const monitors = mons.map(
    ({ public_addrs: { addrvec } }) => `[${addrvec.map(({ type, addr }) => `${type}:${addr}`).join(',')}]`,
  );
  return { fsid, monitors };
}

/**
 * Waits until Ceph's monitors differ from those in `pool`, and returns them.
 * @throws like `Ceph.ask`; `conflict` if another Ceph answers
 */
export async function awaitNewMonitors(
  ctx: Ctx,
  ceph: Pick<CephClient, 'awaitAnswer'>,
  pool: CephPool,
): Promise<readonly string[]> {
  for (let answer = ''; ;) {
    answer = await ceph.awaitAnswer(ctx, pool, MONITORS_QUERY, answer);
    const { fsid, monitors } = parseMonitors(JSON.parse(answer));
    if (fsid !== pool.fsid)
      throw new AppError('conflict', `the monitors of pool ${pool.name} now belong to the Ceph ${fsid}`);
    if (monitors.join() !== pool.monitors.join()) return monitors;
  }
}
