/** Replaces the key of a Ceph's administrator, because all hosts get the key of a pool. */
import { hash } from 'node:crypto';
import { z } from 'zod';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import type { Ceph, CephPool } from './ceph.js';
import { isDenied, minimalCapabilities, minimalPermissions } from './permissions.js';

export const ADMIN_USER = 'admin';

const keysShape = z.tuple([z.object({ key: z.string() })]);

/**
 * If the user of the pool may create users, whatever its name, creates one with only the rights that volumes
 * need, and returns the pool with that. Otherwise returns the pool as it is.
 * @param cluster the ID of this plugin's cluster
 * @throws `invalid_argument` if Ceph refuses that to `client.admin`; like `Ceph.ask`
 */
export async function withLimitedUser(
  ctx: Ctx,
  ceph: Ceph,
  pool: CephPool,
  cluster: string,
): Promise<CephPool> {
  const user = limitedUserOf(pool, cluster);
  const caps = Object.entries(minimalCapabilities(pool)).flat();
  try {
    const answer = await ceph.ask(ctx, pool, {
      prefix: 'auth get-or-create',
      entity: `client.${user}`,
      caps,
    });
    return { ...pool, user, key: keysShape.parse(answer)[0].key };
  } catch (cause) {
    if (!isDenied(cause)) throw cause;
    if (pool.user !== ADMIN_USER) return pool;
    const text =
      'Ceph does not let client.admin create a user, and the hosts must not get its own key: create one with ' +
      `"ceph auth get-or-create client.openebs ${minimalPermissions(pool)} -o FILE", and give "pool create" the option --keyring FILE`;
    throw new AppError('invalid_argument', text, { cause });
  }
}

/** A repeated command finds the same user. Another cluster, RBD pool or namespace gets its own. */
function limitedUserOf({ name, namespace, rbdPool }: CephPool, cluster: string): string {
  return `openebs-${name}-${hash('sha256', [cluster, rbdPool, namespace].join('/')).slice(0, 8)}`;
}
