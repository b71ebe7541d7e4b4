/** Replaces the key of a Ceph's administrator, because all hosts get the key of a pool. */
import { hash } from 'node:crypto';
import { z } from 'zod';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { parseImageName } from '../names.js';
import { type Ceph, type CephPool, imageSpec, poolArguments } from './ceph.js';
import { isDenied, listImages, minimalCapabilities, minimalPermissions } from './permissions.js';

export const ADMIN_USER = 'admin';

const keysShape = z.tuple([z.object({ key: z.string() })]);
const infoShape = z.object({
  data_pool: z.string().optional(),
  parent: z.object({ pool: z.string(), pool_namespace: z.string().default(''), id: z.string() }).optional(),
});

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
  try {
    // A limited user ends here, before the search through all images.
    await ceph.ask(ctx, pool, { prefix: 'auth get', entity: `client.${pool.user}` });
    const { mon, osd } = minimalCapabilities(pool);
    const others = await findRightsOfImages(ctx, ceph, pool);
    const user = limitedUserOf(pool, [cluster, ...others]);
    const caps = ['mon', mon, 'osd', [osd, ...others].join(', ')];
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

/** An imported image can have its data, or its parent, in another RBD pool. Returns the rights for those. */
async function findRightsOfImages(ctx: Ctx, ceph: Ceph, pool: CephPool): Promise<string[]> {
  const rights = new Set<string>();
  const own = minimalCapabilities(pool).osd;
  const follow = async (place: CephPool, image: readonly string[], profile: string): Promise<void> => {
    const answer = await ceph.rbd(ctx, pool, ['info', '--format=json', ...image]);
    const { data_pool: dataPool, parent } = infoShape.parse(JSON.parse(answer));
    for (const rbdPool of [place.rbdPool, dataPool ?? place.rbdPool]) {
      const { osd } = minimalCapabilities({ ...place, rbdPool });
      if (osd !== own) rights.add(osd.replace('profile rbd', profile));
    }
    if (parent === undefined) return;
    const ofParent = { ...pool, rbdPool: parent.pool, namespace: parent.pool_namespace };
    // By its ID, because a parent may be in Ceph's trash.
    await follow(ofParent, [...poolArguments(ofParent), `--image-id=${parent.id}`], 'profile rbd-read-only');
  };
  for (const image of await listImages(ctx, ceph, pool))
    if (parseImageName(image) !== null) await follow(pool, [imageSpec(pool, image)], 'profile rbd');
  return [...rights].toSorted();
}

/**
 * A repeated command finds the same user. Another cluster, RBD pool or namespace gets its own, and so do
 * other rights.
 */
function limitedUserOf({ name, namespace, rbdPool }: CephPool, distinctions: readonly string[]): string {
  return `openebs-${name}-${hash('sha256', [...distinctions, rbdPool, namespace].join('/')).slice(0, 8)}`;
}
