/**
 * Tests each permission that volumes need in a Ceph pool, so that a missing one is found now, and not during
 * a failover.
 */
import { z } from 'zod';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { type Ceph, CEPH_ERRNO, CephError, type CephPool, imageSpec, poolArguments } from './ceph.js';
import { MONITORS_QUERY, parseMonitors } from './monitors.js';
import { Ownership } from './ownership.js';

/** An address that is reserved for documentation (RFC 5737), so no client has it. */
const NOBODY = '192.0.2.1:0/1';

/** True if Ceph has refused the key, or the key lacks a right. */
export function isDenied(reason: unknown): reason is CephError {
  const denials: readonly number[] = [CEPH_ERRNO.EPERM, CEPH_ERRNO.EACCES];
  return reason instanceof CephError && denials.includes(reason.errno);
}

/** Returns the least rights that volumes need, by the kind of daemon. */
export function minimalCapabilities({
  namespace,
  rbdPool,
}: CephPool): Readonly<Record<'mon' | 'osd', string>> {
  const ofNamespace = namespace === '' ? '' : ` namespace=${namespace}`;
  return { mon: 'profile rbd', osd: `profile rbd pool=${rbdPool}${ofNamespace}` };
}

/** Returns these rights as arguments of `ceph auth`. */
export function minimalPermissions(pool: CephPool): string {
  const { mon, osd } = minimalCapabilities(pool);
  return `mon '${mon}' osd '${osd}'`;
}

/**
 * Logs in, and returns the pool with the ID of its Ceph and all its monitors. A ceph.conf may name only one
 * of them, or use host names.
 * @throws `invalid_argument` if Ceph refuses the key, or is another one than `fsid` says; `unavailable`
 */
export async function logIn(ctx: Ctx, ceph: Ceph, pool: CephPool): Promise<CephPool> {
  const asked = ceph.ask(ctx, { ...pool, fsid: '' }, MONITORS_QUERY);
  const answer = await asked.catch((cause: unknown) => {
    if (!isDenied(cause)) throw cause;
    const text =
      `Ceph refuses user client.${pool.user} (${cause.message}): check that the keyring has its current key, and that it has these ` +
      `rights: ${minimalPermissions(pool)}`;
    throw new AppError('invalid_argument', text, { cause });
  });
  const { fsid, monitors } = parseMonitors(answer);
  if (pool.fsid !== '' && pool.fsid !== fsid)
    throw new AppError(
      'invalid_argument',
      `the monitors belong to the Ceph ${fsid}, but the configuration is for ${pool.fsid}: use the ceph.conf of the right Ceph`,
    );
  return { ...pool, fsid, monitors };
}

/**
 * Lists the images of the pool.
 * @throws `invalid_argument` if the RBD pool or the namespace does not exist, or the user may not read it;
 * `unavailable`
 */
export async function listImages(ctx: Ctx, ceph: Ceph, pool: CephPool): Promise<string[]> {
  const { namespace, rbdPool } = pool;
  const names = z.array(z.string()).parse(await ceph.ask(ctx, pool, { prefix: 'osd pool ls' }));
  if (!names.includes(rbdPool))
    throw new AppError(
      'invalid_argument',
      `Ceph has no pool ${rbdPool}; its pools: ${names.join(', ') || 'none'}. To create it: ceph osd pool create ${rbdPool}; rbd pool init ${rbdPool}`,
    );
  const listed = ceph.rbd(ctx, pool, ['ls', '--format=json', ...poolArguments(pool)]);
  const answer = await listed.catch((cause: unknown) => {
    if (!(cause instanceof CephError) || cause.errno !== CEPH_ERRNO.ENOENT)
      throw explain(pool, 'list images', cause);
    const text = `RBD pool ${rbdPool} has no namespace ${namespace}. To create it: rbd namespace create ${rbdPool}/${namespace}`;
    throw new AppError('invalid_argument', text, { cause });
  });
  return z.array(z.string()).parse(JSON.parse(answer));
}

/**
 * Returns the ID of the cluster that has marked the pool; empty if none has.
 * @throws `invalid_argument` if the user may not read the mark; `unavailable`
 */
export function readOwner(ctx: Ctx, ceph: Ceph, pool: CephPool): Promise<string> {
  const reading = new Ownership(ceph, pool).read(ctx);
  return reading.catch((cause: unknown) => Promise.reject(explain(pool, 'read objects of any name', cause)));
}

/**
 * Runs each operation that volumes need on a small image, and deletes the image. Also deletes the images of
 * an interrupted check of this host.
 * @param node makes the names of the images unique
 * @throws `invalid_argument` if the user lacks a right; `unavailable`
 */
export async function checkPermissions(ctx: Ctx, ceph: Ceph, pool: CephPool, node: string): Promise<void> {
  const [image, clone] = [`openebs_trial_${node}`, `openebs_trial_${node}_clone`];
  const [first, second] = [imageSpec(pool, image), imageSpec(pool, clone)];
  const step = (what: string, work: Promise<unknown>) =>
    work.catch((cause: unknown) => Promise.reject(explain(pool, what, cause)));
  const rbd = (what: string, ...args: string[]) => step(what, ceph.rbd(ctx, pool, args));
  const cleanUp = async () => {
    const images = await listImages(ctx, ceph, pool);
    if (images.includes(clone)) await rbd('delete images', 'rm', second);
    if (!images.includes(image)) return;
    await rbd('delete snapshots', 'snap', 'purge', first);
    await rbd('delete images', 'rm', first);
  };
  await cleanUp();
  await step('write objects of any name', new Ownership(ceph, pool).tryWrite(ctx));
  // Ceph refuses a whole number of seconds.
  const fence = { prefix: 'osd blocklist', blocklistop: 'add', addr: NOBODY, expire: 1.5 };
  await step('blocklist the client of a lost host', ceph.ask(ctx, pool, fence));
  await rbd('create images', 'create', '--size=4M', '--image-feature=layering,exclusive-lock', first);
  try {
    await rbd('lock and write images', 'bench', '--io-type=write', '--io-total=4K', '--io-threads=1', first);
    await rbd('resize images', 'resize', '--size=8M', first);
    await rbd('take snapshots', 'snap', 'create', `${first}@trial`);
    await rbd('describe images', 'image-meta', 'set', first, 'openebs.trial', 'yes');
    await rbd('clone images', 'clone', '--rbd-default-clone-format=2', `${first}@trial`, second);
  } catch (reason) {
    await cleanUp().catch(() => undefined);
    throw reason;
  }
  await cleanUp();
}

function explain(pool: CephPool, what: string, cause: unknown): AppError {
  const { code, message } = AppError.from(cause);
  if (!isDenied(cause)) return new AppError(code, `cannot ${what}: ${message}`, { cause });
  const user = `client.${pool.user}`;
  const text = `Ceph's user ${user} may not ${what}. These rights are enough: ceph auth caps ${user} ${minimalPermissions(pool)}`;
  return new AppError('invalid_argument', text, { cause });
}
