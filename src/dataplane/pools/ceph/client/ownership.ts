/**
 * Marks an RBD pool or namespace with the cluster that owns it. Two clusters must not share it: each would
 * treat the other's images as orphans, and purge the other's trash. Neither must the two sides of a cluster
 * after a recovery, so a second mark has the incarnation (the number of recoveries) of the side that goes on.
 * If both sides are recovered, they have the same number, and a third mark says which has come first.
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
const recoveryObject = (cluster: string, incarnation: number): string =>
  `${incarnationObject(cluster)}.${String(incarnation)}`;

/** Says which records a host has. */
export interface ClusterSide {
  /** The ID of its cluster; null if it is not known yet. */
  readonly cluster: string | null;
  readonly incarnation: number;
  /** The ID of the recovery that has made the incarnation. */
  readonly recovery?: string | undefined;
}

interface Marks {
  /** 0 unless the cluster has marked the pool after a recovery. */
  readonly incarnation: number;
  /** The first recovery with the incarnation of the side that asks; empty if none. */
  readonly recovery: string;
}

function isSupersededBy(marks: Marks, side: ClusterSide): boolean {
  return marks.incarnation > side.incarnation || !['', side.recovery].includes(marks.recovery);
}

function supersededError(pool: CephPool): AppError {
  return new AppError('conflict', describeSuperseded(pool));
}

/** For a host that has missed a recovery, or has made one beside it. */
export function describeSuperseded(pool: CephPool): string {
  const takeBack = `"${commandToRenew(pool)}"${pool.replicated ? '' : ' again, with --force'}`;
  return (
    `another host has recovered this cluster, and has taken pool ${pool.name} over, so this host mounts and deletes nothing there. ` +
    `Connect it to that host, which it then follows. If you have recovered both, repeat "docker openebs cluster recover" on that one. Only if that host is lost for good, run ${takeBack}`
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

  /** True if a later incarnation has marked the pool, or another recovery with the same number. */
  async isSuperseded(ctx: Ctx, side: ClusterSide, options?: CephOptions): Promise<boolean> {
    return isSupersededBy(await this.#readMarks(ctx, side, options), side);
  }

  /**
   * Marks the pool for a side that was recovered. Ceph orders appends, so the first of two wins.
   * @throws `conflict` if the side is superseded
   */
  async claim(ctx: Ctx, side: ClusterSide): Promise<void> {
    const { cluster, incarnation, recovery } = side;
    if (cluster === null) return;
    let marks = await this.#readMarks(ctx, side);
    if (recovery !== undefined && marks.recovery === '' && !isSupersededBy(marks, side)) {
      await this.#rados(ctx, ['append', recoveryObject(cluster, incarnation), '-'], {
        input: `${recovery}\n`,
      });
      marks = await this.#readMarks(ctx, side);
    }
    if (isSupersededBy(marks, side)) throw supersededError(this.#pool);
    if (marks.incarnation < incarnation)
      await this.#put(ctx, incarnationObject(cluster), String(incarnation));
  }

  /** Takes the pool from any other side of the cluster. */
  async seize(ctx: Ctx, { cluster, incarnation, recovery }: ClusterSide): Promise<void> {
    if (cluster === null) return;
    // Later claims would lock out the next recovery of this side. A claim is written before its number, so
    // one can be above the mark. The mark changes last, so that a repetition finds them all.
    const marks = await this.#readMarks(ctx, { cluster, incarnation });
    for (let later = Math.max(marks.incarnation, incarnation) + 1; later > incarnation; later--)
      await this.#rados(ctx, ['rm', recoveryObject(cluster, later)]);
    if (recovery !== undefined) await this.#put(ctx, recoveryObject(cluster, incarnation), `${recovery}\n`);
    await this.#put(ctx, incarnationObject(cluster), String(incarnation));
  }

  /**
   * Stops a cluster that was believed lost from changing the images of its successor.
   * @throws `conflict` if another cluster has marked the pool, or another side of this one
   */
  async require(ctx: Ctx, side: ClusterSide): Promise<void> {
    const [owner, isSuperseded] = await Promise.all([this.read(ctx), this.isSuperseded(ctx, side)]);
    if (isSuperseded) throw supersededError(this.#pool);
    if (['', side.cluster].includes(owner)) return;
    const { name } = this.#pool;
    const text = `Ceph pool ${name} now belongs to another cluster, so this one deletes and restores nothing there: remove it here with "docker openebs pool rm --force ${name}"`;
    throw new AppError('conflict', text);
  }

  async acquire(ctx: Ctx, cluster: string): Promise<void> {
    await this.#put(ctx, OBJECT, cluster);
  }

  /** Needs the same rights as `acquire`, but leaves the mark as it is. */
  async tryWrite(ctx: Ctx): Promise<void> {
    await this.#put(ctx, `${OBJECT}.trial`, 'trial');
    await this.#rados(ctx, ['rm', `${OBJECT}.trial`]);
  }

  /** Removes the mark, unless it belongs to another cluster, or to another side of this one. */
  async release(ctx: Ctx, side: ClusterSide): Promise<void> {
    if (await this.isSuperseded(ctx, side)) return;
    if ((await this.read(ctx)) === side.cluster) await this.#rados(ctx, ['rm', OBJECT]);
  }

  async #readMarks(ctx: Ctx, side: ClusterSide, options?: CephOptions): Promise<Marks> {
    const { cluster, incarnation } = side;
    if (cluster === null) return { incarnation: 0, recovery: '' };
    const get = (object: string) => this.#rados(ctx, ['get', object, '-'], options);
    const [number, recoveries] = await Promise.all([
      get(incarnationObject(cluster)),
      side.recovery === undefined ? '' : get(recoveryObject(cluster, incarnation)),
    ]);
    return { incarnation: Number(number) || 0, recovery: recoveries.split('\n')[0] ?? '' };
  }

  async #put(ctx: Ctx, object: string, input: string): Promise<void> {
    await this.#rados(ctx, ['put', object, '-'], { input });
  }

  async #rados(ctx: Ctx, args: readonly string[], options?: CephOptions): Promise<string> {
    const command = ['rados', ...poolArguments(this.#pool), ...args];
    const result = await this.#ceph.run(ctx, this.#pool, command, options);
    if (result.code === 0) return result.stdout.toString();
    if (reportsMissingObject(result.stderr)) return '';
    throw new CephError(this.#pool, { code: errnoOfRados(result.stderr), stderr: result.stderr });
  }
}
