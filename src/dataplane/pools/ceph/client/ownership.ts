/**
 * Marks an RBD pool or namespace with the cluster that owns it. Two clusters must not share it: each would
 * treat the other's images as orphans, and purge the other's trash. Neither must the two sides of a cluster
 * after a recovery, so a second mark has the incarnation (the number of recoveries) of the side that goes on.
 */
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import {
  type Ceph,
  CephError,
  type CephOptions,
  type CephPool,
  commandToRenew,
  errnoOfRados,
  poolArguments,
  reportsMissingObject,
} from './ceph.js';

const OBJECT = 'openebs.cluster';

const incarnationObject = (cluster: string): string => `openebs.incarnation.${cluster}`;

/** For a host that still has the records from before a recovery. */
export function describeLaterIncarnation(pool: CephPool): string {
  const takeBack = `"${commandToRenew(pool)}"${pool.replicated ? '' : ' again, with --force'}`;
  return (
    `another host has recovered this cluster, and has taken pool ${pool.name} over, so this host mounts and deletes nothing there. ` +
    `Connect it to that host, which it then follows. Only if that host is lost for good, run ${takeBack}`
  );
}

/** The mark of one pool. Each method throws like `Ceph.rbd`. */
export class Ownership {
  readonly #ceph: Pick<Ceph, 'run'>;
  readonly #pool: CephPool;

  constructor(ceph: Pick<Ceph, 'run'>, pool: CephPool) {
    this.#ceph = ceph;
    this.#pool = pool;
  }

  /** Returns the ID of the cluster; empty if none has marked the pool. */
  async read(ctx: Ctx, options?: CephOptions): Promise<string> {
    return (await this.#rados(ctx, ['get', OBJECT, '-'], options)).slice(0, 64);
  }

  /** Returns 0 unless the cluster has marked the pool after a recovery. */
  async readIncarnation(ctx: Ctx, cluster: string | null, options?: CephOptions): Promise<number> {
    if (cluster === null) return 0;
    return Number(await this.#rados(ctx, ['get', incarnationObject(cluster), '-'], options)) || 0;
  }

  async writeIncarnation(ctx: Ctx, cluster: string, incarnation: number): Promise<void> {
    await this.#rados(ctx, ['put', incarnationObject(cluster), '-'], { input: String(incarnation) });
  }

  /**
   * Returns the incarnation in the mark.
   * @throws `conflict` if that is a later one
   */
  async rejectIfSuperseded(ctx: Ctx, cluster: string | null, incarnation: number): Promise<number> {
    const marked = await this.readIncarnation(ctx, cluster);
    if (marked > incarnation) throw new AppError('conflict', describeLaterIncarnation(this.#pool));
    return marked;
  }

  /**
   * Stops a cluster that was believed lost from changing the images of its successor.
   * @throws `conflict` if another cluster has marked the pool, or a later incarnation of this one
   */
  async require(ctx: Ctx, cluster: string | null, incarnation: number): Promise<void> {
    const [owner] = await Promise.all([this.read(ctx), this.rejectIfSuperseded(ctx, cluster, incarnation)]);
    if (['', cluster].includes(owner)) return;
    const { name } = this.#pool;
    const text = `Ceph pool ${name} now belongs to another cluster, so this one deletes and restores nothing there: remove it here with "docker openebs pool rm --force ${name}"`;
    throw new AppError('conflict', text);
  }

  async acquire(ctx: Ctx, cluster: string): Promise<void> {
    await this.#rados(ctx, ['put', OBJECT, '-'], { input: cluster });
  }

  /** Needs the same rights as `acquire`, but leaves the mark as it is. */
  async tryWrite(ctx: Ctx): Promise<void> {
    await this.#rados(ctx, ['put', `${OBJECT}.trial`, '-'], { input: 'trial' });
    await this.#rados(ctx, ['rm', `${OBJECT}.trial`]);
  }

  /** Removes the mark, unless it belongs to another cluster, or to a later incarnation. */
  async release(ctx: Ctx, cluster: string, incarnation: number): Promise<void> {
    if ((await this.readIncarnation(ctx, cluster)) > incarnation) return;
    if ((await this.read(ctx)) === cluster) await this.#rados(ctx, ['rm', OBJECT]);
  }

  async #rados(ctx: Ctx, args: readonly string[], options?: CephOptions): Promise<string> {
    const command = ['rados', ...poolArguments(this.#pool), ...args];
    const result = await this.#ceph.run(ctx, this.#pool, command, options);
    if (result.code === 0) return result.stdout.toString();
    if (reportsMissingObject(result.stderr)) return '';
    throw new CephError(this.#pool, { code: errnoOfRados(result.stderr), stderr: result.stderr });
  }
}
