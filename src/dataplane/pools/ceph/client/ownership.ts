/**
 * Marks an RBD pool or namespace with the cluster that owns it. Two clusters must not share it: each would
 * treat the other's images as orphans, and purge the other's trash.
 */
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import {
  type Ceph,
  CephError,
  type CephOptions,
  type CephPool,
  errnoOfRados,
  poolArguments,
  reportsMissingObject,
} from './ceph.js';

const OBJECT = 'openebs.cluster';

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

  /**
   * Stops a cluster that was believed lost from changing the images of its successor.
   * @throws `conflict` if another cluster has marked the pool
   */
  async require(ctx: Ctx, cluster: string | null): Promise<void> {
    if (['', cluster].includes(await this.read(ctx))) return;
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

  /** Removes the mark, unless it belongs to another cluster. */
  async release(ctx: Ctx, cluster: string): Promise<void> {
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
