/** Answers the commands `pool ...` for Ceph pools, which belong to the cluster and not to a host. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { type Ctx, withDeadline } from '../../context.js';
import type { CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import type { CephClient } from '../../dataplane/pools/ceph/client/client.js';
import {
  type CephHealth,
  cephHealthShape,
  CHECK_MS,
  checkHealth,
} from '../../dataplane/pools/ceph/client/health.js';
import { ADMIN_USER, withLimitedUser } from '../../dataplane/pools/ceph/client/limited-user.js';
import { Ownership } from '../../dataplane/pools/ceph/client/ownership.js';
import {
  listImages,
  logIn,
  readOwner,
  checkPermissions,
} from '../../dataplane/pools/ceph/client/permissions.js';
import { canWrite, WRITE_TEST_MS } from '../../dataplane/pools/ceph/client/write-test.js';
import { AppError } from '../../errors.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { few, quote } from '../../lib/text.js';
import type { Link, RequestRoute } from '../../cluster/link/link.js';
import { type CephPoolRecord, cephPoolShape } from '../../cluster/state/ceph-pool-record.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { cephPoolOf } from '../records/ceph-pool-records.js';
import type { Liveness } from '../records/liveness.js';
import { activeReplica, isShared } from '../records/volume.js';
import type { VolumeRecords } from '../records/volume-records.js';
import { isStalled, type VolumeUse } from '../space/volume-use.js';
import { volumeInUseError } from '../volume-errors.js';
import { rejectIfUsed } from './pool-usage.js';

export interface CephPoolsDeps {
  readonly node: string;
  readonly ceph: CephClient;
  readonly records: VolumeRecords;
  readonly use: VolumeUse;
  readonly liveness: Liveness;
  readonly link: Link;
}

export const cephPoolRequestShape = cephPoolShape.extend({
  isDefault: z.boolean().optional(),
  /** Takes the pool although another cluster has marked it, or another side of this one. */
  force: z.boolean().optional(),
});
/** What `pool create` has found in Ceph's files. */
export type CephPoolRequest = z.infer<typeof cephPoolRequestShape>;

/** A Ceph pool, and its state as each host sees it now. Contains no secret. */
export interface CephPoolView {
  readonly name: string;
  /** The RBD pool, followed by `/NAMESPACE` if it has one. */
  readonly source: string;
  readonly isDefault: boolean;
  /** The plugin runs its Ceph. */
  readonly isReplicated?: boolean;
  /** Without those in the trash. */
  readonly volumes: number;
  /** This host first. Leaves out hosts that do not answer. */
  readonly hosts: readonly (CephHealth & { readonly node: string; readonly host: string })[];
}

const healthRoute: RequestRoute<string, CephHealth> = {
  name: 'ceph-health',
  action: 'check a Ceph pool on',
  input: cephPoolShape.shape.name,
  output: cephHealthShape,
  timeoutMs: CHECK_MS + 3000,
};

/** Answers true if the host finds the pool healthy, and its writes reach all OSDs. */
const writeTestRoute: RequestRoute<string, boolean> = {
  name: 'ceph-write-test',
  action: 'test a Ceph pool on',
  input: cephPoolShape.shape.name,
  output: z.boolean(),
  timeoutMs: WRITE_TEST_MS + 3000,
};

/** A client that has just started needs some seconds. */
const READABLE_MS = 20_000;

const ATTEMPTS = 8;
/** An overloaded host needs several seconds for a read, and must not count as cut off. */
const CUT_OFF_MS = 20_000;
const RELEASE_MS = 10_000;

export class CephPools {
  readonly #life: Ctx;
  readonly #deps: CephPoolsDeps;
  /** One permission check at a time, because all checks of this host use the same images. */
  readonly #locks = new KeyedMutex();
  /** By pool. Callers share a check that is in progress, so that they do not wait for each other. */
  readonly #checks = new Map<string, Promise<CephHealth>>();
  /** Like `#checks`. All write tests of this host use the same image. */
  readonly #writeTests = new Map<string, Promise<boolean>>();
  /** The pools whose last write test has failed on this host. */
  readonly #unwritable = new Set<string>();

  /** @param life this host answers the requests of other hosts until its signal aborts */
  constructor(life: Ctx, deps: CephPoolsDeps) {
    this.#life = life;
    this.#deps = deps;
    deps.link.serveRequest(life, healthRoute, async (ctx, { input: name }) => {
      const record = this.#known(name) ?? (await deps.records.cephPools.fetch(ctx, name));
      if (record === null) throw missingPoolError(name);
      return this.#checkHere(record);
    });
    deps.link.serveRequest(life, writeTestRoute, async (_ctx, { input: name }) => {
      const pool = this.#known(name);
      if (!pool) return false;
      const [health, writes] = await Promise.all([this.#checkHere(pool), this.#testWrites(pool)]);
      return health.state === 'ok' && writes;
    });
  }

  has(name: string): boolean {
    return this.#deps.records.cephPools.has(name);
  }

  isReplicated(name: string): boolean {
    return this.#known(name)?.replicated !== undefined;
  }

  /**
   * Checks the name for a new pool of the cluster.
   * @throws `conflict`
   */
  rejectIfNameIsTaken(name: string): void {
    if (this.has(name))
      throw new AppError('conflict', `pool ${name} exists, and is in Ceph: choose another name`);
    this.#rejectIfLocal(name);
  }

  /** Asks each running host to check each pool. Costs nothing without a Ceph pool. */
  list(ctx: Ctx): Promise<CephPoolView[]> {
    const pools = this.#deps.records.cephPools.all().sort((one, other) => one.name.localeCompare(other.name));
    return Promise.all(pools.map((pool) => this.#view(ctx, pool)));
  }

  /** Checks each pool from this host only. Returns the results by the names of the pools. */
  async checkAllHere(): Promise<Record<string, CephHealth>> {
    const pools = this.#deps.records.cephPools.all();
    const checks = pools.map(async (pool) => [pool.name, await this.#checkHere(pool)] as const);
    return Object.fromEntries(await Promise.all(checks));
  }

  /**
   * Checks the pool and the permissions, and adds it to the cluster. If it exists, it gets the new key and
   * monitors. It uses the key of an administrator only to create a limited user. Returns what the user should
   * know.
   * @throws `invalid_argument` if Ceph refuses something; `conflict` if the name or the RBD pool is taken;
   * `unavailable`
   */
  create(ctx: Ctx, { force = false, isDefault = false, ...given }: CephPoolRequest): Promise<string[]> {
    const { ceph, records } = this.#deps;
    return this.#locks.run('trial', ctx.signal, async () => {
      this.#rejectIfLocal(given.name);
      const pool = await logIn(ctx, ceph, cephPoolOf(given));
      await records.cephPools.fetch(ctx, pool.name);
      this.#rejectIfTaken(pool);
      await listImages(ctx, ceph, pool);
      if (!force) await this.#rejectIfForeign(ctx, pool);
      const limited = await this.#withCheckedUser(ctx, pool);
      await this.#mark(ctx, limited, force);
      const { fsid, key: secret, monitors, user } = limited;
      const record = await this.#record(ctx, { ...given, fsid, monitors, secret, user });
      if (isDefault) await this.setDefault(ctx, pool.name);
      const ofUser = `the hosts use the limited user client.${user}. The key of client.${pool.user} is not stored`;
      return [...(user === pool.user ? [] : [ofUser]), ...remarksOn(await this.#view(ctx, record))];
    });
  }

  async #mark(ctx: Ctx, pool: CephPool, force: boolean): Promise<void> {
    const { ceph, records } = this.#deps;
    const mark = new Ownership(ceph, pool);
    await mark.acquire(ctx, this.#cluster());
    if (force) await mark.seize(ctx, records.side());
  }

  /**
   * Gives a limited user to each pool whose record has `client.admin`, as one from an old state backup can.
   * Costs nothing without such a pool. Call it regularly.
   */
  async replaceAdminKeys(ctx: Ctx): Promise<void> {
    const { cephPools } = this.#deps.records;
    for (const record of cephPools.all().filter(({ user }) => user === ADMIN_USER)) {
      const { key: secret, user } = await this.#locks.run('trial', ctx.signal, () =>
        this.#withCheckedUser(ctx, cephPoolOf(record)),
      );
      // A user or another host may have changed the record meanwhile.
      if (!isDeepStrictEqual(await cephPools.fetch(ctx, record.name), record)) continue;
      if (await cephPools.write(ctx, [{ ...record, secret, user }]))
        ctx.log.info(
          { pool: record.name, user },
          'replaced the key of client.admin by that of a limited user',
        );
    }
  }

  /** Returns the pool with the user that the hosts may get, after a test of its rights. */
  async #withCheckedUser(ctx: Ctx, pool: CephPool): Promise<CephPool> {
    const { ceph, node } = this.#deps;
    const limited = await withLimitedUser(ctx, ceph, pool, this.#cluster());
    await checkPermissions(ctx, ceph, limited, node);
    return limited;
  }

  /**
   * True if this host can read from a pool. That costs one call. After a failed write test, it repeats that
   * test instead.
   */
  async isReachable(ctx: Ctx, name: string): Promise<boolean> {
    const pool = this.#known(name);
    if (!pool) return false;
    if (this.#unwritable.has(name)) return this.#testWrites(pool);
    const reading = new Ownership(this.#deps.ceph, cephPoolOf(pool)).read(withDeadline(ctx, READABLE_MS));
    return (await reading.catch(() => null)) !== null;
  }

  /**
   * Makes a Ceph pool the default of the cluster. With `default`, each host uses its own pool again.
   * @throws `not_found`
   */
  async setDefault(ctx: Ctx, name: string): Promise<void> {
    const { cephPools } = this.#deps.records;
    await repeat(name, async () => {
      for (const one of new Set([name, ...cephPools.all().map((pool) => pool.name)]))
        await cephPools.fetch(ctx, one);
      if (name !== 'default' && !this.#known(name)) throw missingPoolError(name);
      // Writes all records, so that two concurrent calls cannot leave two defaults.
      return cephPools.write(
        ctx,
        cephPools.all().map((pool) => ({ ...pool, isDefault: pool.name === name })),
      );
    });
  }

  /**
   * Resolves with true if this host cannot write to the pool, but the other one can. Both run the same test
   * at the same time, so a fault of Ceph or of one image causes no failover. While no volume stalls and the
   * pool answers, this costs one read.
   */
  async isCutOff(ctx: Ctx, name: string, other: string): Promise<boolean> {
    const { ceph, link } = this.#deps;
    const pool = this.#known(name);
    if (!pool) return false;
    if (this.#stalledVolumes(name).length === 0) {
      const reading = new Ownership(ceph, cephPoolOf(pool)).read(withDeadline(ctx, CUT_OFF_MS));
      if ((await reading.catch(() => null)) !== null) return false;
    }
    // A full pool stops all hosts. In an unusable one, only the Ceph client or its key may be broken, while
    // the mounted volumes work.
    if (!['unreachable', 'slow'].includes((await this.#checkHere(pool)).state)) return false;
    const [writesHere, writesThere] = await Promise.all([
      this.#testWrites(pool),
      link.request(ctx, other, writeTestRoute, name).catch(() => false),
    ]);
    return !writesHere && writesThere;
  }

  /** The pool of new volumes on hosts that do not set DEFAULT_POOL. */
  defaultPool(): string {
    return this.#deps.records.cephPools.defaultPool() ?? 'default';
  }

  /**
   * Removes an empty pool from the cluster, also if its Ceph does not answer. Returns what the user should
   * know.
   * @param force first removes the records of its volumes, for a Ceph that is lost
   * @throws `in_use` if it has volumes; `conflict` for `force` while a host reaches the pool
   */
  async remove(ctx: Ctx, name: string, force = false): Promise<string> {
    const { ceph, records } = this.#deps;
    const [record, side] = [this.#known(name), { ...records.side(), cluster: this.#cluster() }];
    const check = (volumes: readonly VolumeRecord[]) => {
      const own = volumes.filter((volume) => isIn(volume, name));
      rejectIfUsed(
        name,
        own,
        force ? '' : `. If its Ceph is lost for good: docker openebs pool rm --force ${name}`,
      );
    };
    if (force && record) await this.#forgetVolumes(ctx, record);
    await repeat(name, () => records.cephPools.delete(ctx, name, check));
    if (!record) return '';
    const mark = new Ownership(ceph, cephPoolOf(record));
    await mark.release(withDeadline(ctx, RELEASE_MS), side).catch((err: unknown) => {
      ctx.log.warn({ pool: name, err }, "cannot remove this cluster's mark from the RBD pool");
    });
    return `RBD pool ${sourceOf(record)} and user client.${record.user} stay in Ceph`;
  }

  /** Touches no data: if the Ceph comes back, its images can be imported. */
  async #forgetVolumes(ctx: Ctx, pool: CephPoolRecord): Promise<void> {
    const { records } = this.#deps;
    const isOwn = (volume: VolumeRecord) => isShared(volume) && activeReplica(volume).pool === pool.name;
    const deleted = () => records.trash.all().filter(({ volume }) => isOwn(volume));
    if (!records.volumes().some(isOwn) && deleted().length === 0) return;
    const { hosts } = await this.#view(ctx, pool);
    const reaching = hosts.find(({ state }) => !['unreachable', 'unusable'].includes(state));
    if (reaching)
      throw new AppError(
        'conflict',
        `--force is for a Ceph that is lost, but host ${reaching.host} reaches pool ${pool.name}: remove its volumes with "docker volume rm"`,
      );
    const volumes = records.volumes().filter(isOwn);
    for (const volume of volumes) {
      await records.fetch(ctx, volume.name);
      const user = records.usedBy(volume);
      if (user !== undefined && records.isOfCluster(user))
        throw volumeInUseError(volume.name, records.nodeName(user));
    }
    for (const volume of volumes) await records.delete(ctx, volume);
    for (const known of deleted()) await records.trash.drop(ctx, known.volume.id, known);
    const forgotten = volumes.map(({ id, name }) => ({ id, name }));
    ctx.log.warn(
      { pool: pool.name, volumes: forgotten },
      'removed the records of the volumes of a lost Ceph',
    );
  }

  #cluster(): string {
    const id = this.#deps.records.clusterId();
    if (id !== null) return id;
    throw new AppError(
      'unavailable',
      'this host has not read the ID of its cluster from etcd yet: try again',
    );
  }

  #known(name: string): CephPoolRecord | undefined {
    return this.#deps.records.cephPools.all().find((pool) => pool.name === name);
  }

  async #record(ctx: Ctx, fields: z.infer<typeof cephPoolShape>): Promise<CephPoolRecord> {
    const { cephPools } = this.#deps.records;
    const record = { schema: 1, ...cephPoolShape.parse(fields) } as const;
    await repeat(record.name, async () => {
      const former = await cephPools.fetch(ctx, record.name);
      this.#rejectIfLocal(record.name);
      this.#rejectIfTaken(cephPoolOf(record));
      return cephPools.write(ctx, [{ ...former, ...record }]);
    });
    return record;
  }

  /**
   * Rejects the name of a pool that a host already has, because the name alone decides which kind of pool
   * stores a volume.
   */
  #rejectIfLocal(name: string): void {
    const { node, records } = this.#deps;
    const owners = [
      ...(name === 'default' ? [node] : []),
      ...records
        .nodeRecords()
        .filter(({ pools, unmountedPools = [] }) => [...Object.keys(pools), ...unmountedPools].includes(name))
        .map(({ id }) => id),
      ...records
        .volumes()
        .flatMap(({ replicas }) => replicas.flatMap((one) => (one.pool === name ? (one.node ?? []) : []))),
    ];
    if (owners[0] === undefined || this.has(name)) return;
    throw new AppError(
      'conflict',
      `host ${records.nodeName(owners[0])} has a pool ${name} of its own: choose another name`,
    );
  }

  #rejectIfTaken(pool: CephPool): void {
    for (const other of this.#deps.records.cephPools.all()) {
      const isSameLocation = other.fsid === pool.fsid && sourceOf(other) === sourceOf(pool);
      if (isSameLocation === (other.name === pool.name)) continue;
      const text = isSameLocation
        ? `RBD pool ${sourceOf(pool)} is already pool ${other.name} of this cluster: use that one, or another namespace`
        : `pool ${pool.name} exists, and is RBD pool ${sourceOf(other)} of the Ceph ${other.fsid}: choose another name, or remove that pool first`;
      throw new AppError('conflict', text);
    }
  }

  async #rejectIfForeign(ctx: Ctx, pool: CephPool): Promise<void> {
    const owner = await readOwner(ctx, this.#deps.ceph, pool);
    if (owner === '' || owner === this.#cluster()) return;
    throw new AppError(
      'conflict',
      `RBD pool ${sourceOf(pool)} belongs to another cluster of this plugin, ${quote(owner)}: let this host join that cluster, or give each cluster its own --namespace. ` +
        'If that cluster does not exist any more, add --force',
    );
  }

  async #view(ctx: Ctx, pool: CephPoolRecord): Promise<CephPoolView> {
    const { link, liveness, node, records } = this.#deps;
    const { name, isDefault = false } = pool;
    const runs = (id: string) => id !== node && liveness.unavailableMs(id) === 0 && !liveness.isStopped(id);
    const others = records.nodeRecords().map(({ id }) => id);
    const answers = [node, ...others.filter(runs)].map(async (id) => {
      const asked = id === node ? this.#checkHere(pool) : link.request(ctx, id, healthRoute, name);
      const health = await asked.catch(() => null);
      return health === null ? [] : [{ ...health, node: id, host: records.nodeName(id) }];
    });
    const volumes = records.volumes().filter((volume) => isIn(volume, name)).length;
    const hosts = (await Promise.all(answers)).flat();
    return {
      name,
      source: sourceOf(pool),
      isDefault,
      ...(pool.replicated && { isReplicated: true }),
      volumes,
      hosts,
    };
  }

  #stalledVolumes(pool: string): string[] {
    return this.#deps.use.all().flatMap((one) => (one.pool === pool && isStalled(one) ? one.volume : []));
  }

  #testWrites(pool: CephPoolRecord): Promise<boolean> {
    const { ceph, node } = this.#deps;
    const { name } = pool;
    const run = async () => {
      const writes = await canWrite(this.#life, ceph, cephPoolOf(pool), node);
      if (writes) this.#unwritable.delete(name);
      else this.#unwritable.add(name);
      this.#writeTests.delete(name);
      return writes;
    };
    const test = this.#writeTests.get(name) ?? run();
    this.#writeTests.set(name, test);
    return test;
  }

  #checkHere(pool: CephPoolRecord): Promise<CephHealth> {
    const { ceph, records } = this.#deps;
    const known = { ...records.side(), stalled: this.#stalledVolumes(pool.name) };
    const check =
      this.#checks.get(pool.name) ??
      checkHealth(this.#life, ceph, cephPoolOf(pool), known).finally(() => this.#checks.delete(pool.name));
    this.#checks.set(pool.name, check);
    return check;
  }
}

function isIn({ replicas }: VolumeRecord, pool: string): boolean {
  return replicas.some((replica) => replica.node === null && replica.pool === pool);
}

function sourceOf({ namespace, rbdPool }: Pick<CephPool, 'namespace' | 'rbdPool'>): string {
  return namespace === '' ? rbdPool : `${rbdPool}/${namespace}`;
}

export function missingPoolError(name: string): AppError {
  return new AppError(
    'not_found',
    `this cluster has no Ceph pool ${quote(name)}: "docker openebs pool ls" lists all pools`,
  );
}

/** Repeats a write while other hosts change the same records. */
async function repeat(name: string, write: () => Promise<boolean>): Promise<void> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) if (await write()) return;
  throw new AppError('conflict', `cannot change pool ${name}: other hosts keep changing records. Try again`);
}

function remarksOn({ hosts }: CephPoolView): string[] {
  const unhealthy = Map.groupBy(
    hosts.filter(({ state }) => state !== 'ok'),
    ({ problem }) => problem,
  );
  return [...unhealthy].map(
    ([problem, found]) => `${few(found.map(({ host }) => host))} cannot use the pool yet: ${problem}`,
  );
}
