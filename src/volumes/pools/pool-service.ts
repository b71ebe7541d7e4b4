/** Answers the commands `pool ...`: lists the pools of all hosts, and changes those of this host. */
import { readdir } from 'node:fs/promises';
import { z } from 'zod';
import { poolPattern } from '../../config/values.js';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { findPoolImage } from '../../dataplane/pools/file/disks/image-identity.js';
import { resolveDirectory } from '../../dataplane/pools/file/disks/image.js';
import type { ManagedPools, PoolMedium } from '../../dataplane/pools/file/disks/managed-pools.js';
import { findMemoryProblems } from '../../dataplane/pools/file/disks/memory.js';
import type { PoolMounts } from '../../dataplane/pools/file/disks/pool-mounts.js';
import { sourceFile } from '../../dataplane/pools/file/disks/sources.js';
import { MIN_POOL_BYTES } from '../../dataplane/pools/file/disks/xfs.js';
import { availableBytesIn } from '../../dataplane/pools/file/growing-images.js';
import type { Pools } from '../../dataplane/pools/pools.js';
import { AppError } from '../../errors.js';
import { locateOnHost } from '../../lib/host-root.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';
import { formatSize, parseSize, sizeSyntax } from '../../lib/size.js';
import { few, quote } from '../../lib/text.js';
import type { Link, RequestRoute } from '../../cluster/link/link.js';
import type { NodeRecord, VolumeRecord } from '../../cluster/state/records.js';
import { volumeOptions } from '../../config/volume-options/options.js';
import type { VolumeRecords } from '../records/volume-records.js';
import type { CephPools, CephPoolView } from './ceph-pools.js';
import { firstSizeOf } from './growth-plan.js';
import type { PoolGrowth } from './pool-growth.js';
import { rejectIfUsed } from './pool-usage.js';
import { about, type Finding, wrong } from '../../lib/finding.js';

export interface PoolServiceDeps {
  readonly node: string;
  readonly paths: HostPaths;
  readonly mounts: PoolMounts;
  readonly managed: ManagedPools;
  readonly growth: PoolGrowth;
  readonly pools: Pools;
  readonly records: VolumeRecords;
  readonly link: Link;
  readonly cephPools: CephPools;
}

const poolFacts = z.object({
  name: z.string(),
  /** `image`, `growing image`, `device`, `directory`, `replicated` or `ceph`; empty if it is unknown. */
  kind: z.string(),
  /** The path of the image, the device or the directory, or the RBD pool. */
  source: z.string(),
  sizeBytes: z.number(),
  /** Without `claimedBytes`. */
  freeBytes: z.number(),
  /** What its volumes need to overwrite data that they share with snapshots and clones. */
  claimedBytes: z.number(),
  /** What a growing image can still get from its disk. The size and the free space include it. */
  growthBytes: z.number(),
  /** Null if that is not known. */
  hasInstantSnapshots: z.boolean().nullable(),
  /** Why it cannot be used, or gets no new volumes; empty if there is no problem. */
  problem: z.string(),
});

type PoolFacts = z.infer<typeof poolFacts>;

/** A pool of a host, or a Ceph pool: then `node` and `host` are empty. */
export interface PoolView extends PoolFacts {
  readonly node: string;
  readonly host: string;
  /** Without those in the trash. */
  readonly volumes: number;
}

/** A new pool, as the user has typed it. Without `size` and `device`, it is a growing image. */
export interface PoolRequest {
  readonly name: string;
  readonly size?: string | undefined;
  readonly device?: string | undefined;
  /**
   * The directory for the image. Only root of this host can name it, through the admin socket: it is in no
   * record.
   */
  readonly directory?: string | undefined;
}

const poolsRoute: RequestRoute<null, PoolFacts[]> = {
  name: 'pools',
  action: 'list the pools of',
  input: z.null(),
  output: z.array(poolFacts),
  // Longer than the other host waits for a disk that does not answer.
  timeoutMs: 12_000,
};

const UNKNOWN = {
  kind: '',
  source: '',
  sizeBytes: 0,
  freeBytes: 0,
  claimedBytes: 0,
  growthBytes: 0,
  hasInstantSnapshots: null,
};

export class PoolService {
  readonly #deps: PoolServiceDeps;
  readonly #life: Ctx;
  /** One change at a time, so that two pools get neither the same device nor the same space. */
  readonly #locks = new KeyedMutex();

  /** @param life this host lists its pools for other hosts until its signal aborts */
  constructor(life: Ctx, deps: PoolServiceDeps) {
    this.#deps = deps;
    this.#life = life;
    deps.link.serveRequest(life, poolsRoute, () => this.#describeAll());
  }

  /**
   * Lists the Ceph pools and the pools of all hosts. For a host that does not answer, it shows what that host
   * has last recorded.
   */
  async list(ctx: Ctx): Promise<PoolView[]> {
    const { cephPools, node, records } = this.#deps;
    const others = records.nodeRecords().filter(({ id }) => id !== node);
    const lists = await Promise.all([
      cephPools.list(ctx).then((pools) => pools.map(viewOfCephPool)),
      this.#describeAll().then((pools) => this.#viewsOf(node, pools)),
      ...others.map(async (record) => this.#viewsOf(record.id, await this.#ask(ctx, record))),
    ]);
    return lists
      .flat()
      .sort((one, other) => one.host.localeCompare(other.host) || one.name.localeCompare(other.name));
  }

  #ask(ctx: Ctx, { id, pools }: NodeRecord): Promise<PoolFacts[]> {
    return this.#deps.link.request(ctx, id, poolsRoute, null).catch((reason: unknown) => {
      const problem = AppError.from(reason).message;
      return Object.entries(pools).map(([name, { sizeBytes, freeBytes }]) => ({
        ...UNKNOWN,
        name,
        sizeBytes,
        freeBytes,
        problem,
      }));
    });
  }

  #viewsOf(node: string, pools: readonly PoolFacts[]): PoolView[] {
    const { records } = this.#deps;
    const all = records.volumes();
    return pools.map((pool) => {
      const volumes = all.filter((volume) => isIn(volume, node, pool.name)).length;
      return { ...pool, node, host: records.nodeName(node), volumes };
    });
  }

  async #names(): Promise<string[]> {
    const { mounts, paths } = this.#deps;
    const entries = await readdir(paths.view(paths.pools), { withFileTypes: true });
    const directories = entries.filter((entry) => !entry.isFile()).map(({ name }) => name);
    const names = new Set([...directories, ...mounts.sources().map(({ pool }) => pool)]);
    return [...names].filter((name) => poolPattern.test(name));
  }

  async #describeAll(): Promise<PoolFacts[]> {
    return Promise.all((await this.#names()).map((name) => this.#describe(name)));
  }

  async #describe(name: string): Promise<PoolFacts> {
    const { cephPools, paths, pools } = this.#deps;
    const origin = await this.#originOf(name);
    try {
      if (cephPools.has(name)) throw new AppError('conflict', 'the Ceph pool of the same name hides it');
      const pool = pools.of(name);
      await pool.requireDisk();
      await pool.recountClaims();
      const { sizeBytes, freeBytes, claimedBytes = 0, growthBytes = 0 } = await pool.disk();
      const hasInstantSnapshots = await pool.sharesBlocks();
      return {
        name,
        ...origin,
        sizeBytes,
        freeBytes,
        claimedBytes,
        growthBytes,
        hasInstantSnapshots,
        problem: (await findMemoryProblems(paths, [name]))[0] ?? '',
      };
    } catch (reason) {
      return { ...UNKNOWN, name, ...origin, problem: AppError.from(reason).message };
    }
  }

  async #originOf(name: string): Promise<Pick<PoolFacts, 'kind' | 'source'>> {
    const { mounts, paths } = this.#deps;
    const source = mounts.sourceOf(name);
    if (source === undefined) return { kind: 'directory', source: paths.pool(name) };
    if (source.kind === 'device') return { kind: 'device', source: mounts.deviceAt(name) ?? '' };
    const image = await findPoolImage(paths, source).catch(() => null);
    return {
      kind: source.isGrowing === true ? 'growing image' : 'image',
      source: image?.onHost ?? sourceFile(paths, source),
    };
  }

  /**
   * Creates a pool on this host. Succeeds if the same pool exists already.
   * @throws `invalid_argument`, and what `ManagedPools.create` throws
   */
  async create(ctx: Ctx, { name, size, device, directory }: PoolRequest): Promise<void> {
    if (!poolPattern.test(name))
      throw new AppError(
        'invalid_argument',
        `pool name ${quote(name)} is not allowed: use ${volumeOptions.pool.allowed}`,
      );
    if (this.#deps.cephPools.has(name))
      throw new AppError('conflict', `pool ${name} exists, and is in Ceph: choose another name`);
    if (size !== undefined && device !== undefined)
      throw new AppError('invalid_argument', `pool ${name} needs either --size, for an image, or --device`);
    if (device !== undefined && directory !== undefined)
      throw new AppError(
        'invalid_argument',
        `--directory is the place of an image: for pool ${name}, leave out --device`,
      );
    const medium = device === undefined ? await this.#imageOf(size, directory) : { device };
    await this.#withLock(ctx, () => this.#deps.managed.create(ctx, name, medium, this.#usageCheck(name)));
    this.#deps.growth.follow(this.#life);
  }

  async #imageOf(size: string | undefined, directory: string | undefined): Promise<PoolMedium> {
    if (size !== undefined) return { sizeBytes: parsePoolSize(size), directory };
    const { paths } = this.#deps;
    const onHost = directory === undefined ? paths.state : await resolveDirectory(paths, directory);
    const availableBytes = await availableBytesIn((await locateOnHost(paths.view, onHost)).inPlugin);
    return { sizeBytes: firstSizeOf(availableBytes), isGrowing: true, directory };
  }

  /**
   * Makes a pool of this host larger: an image to `size`, a device to the size that it has now.
   * @throws `not_found`, `invalid_argument`, `no_space`
   */
  resize(ctx: Ctx, name: string, size: string | undefined): Promise<void> {
    const { cephPools, mounts, paths } = this.#deps;
    return this.#withLock(ctx, async () => {
      if (cephPools.has(name))
        throw new AppError('invalid_argument', `pool ${name} is in Ceph: raise its quota there, or add OSDs`);
      await this.#requireExisting(name);
      const source = mounts.sourceOf(name);
      const reject = (why: string) => new AppError('invalid_argument', `pool ${name} is ${why}`);
      if (source === undefined)
        throw reject(`a directory: extend the file system of ${paths.pool(name)} yourself`);
      if (source.kind === 'image' && size === undefined) throw reject('an image: give its new size');
      if (source.kind === 'device' && size !== undefined)
        throw reject('a device: extend the device, and then run this command without a size');
      await this.#deps.managed.resize(ctx, source, size === undefined ? undefined : parsePoolSize(size));
    });
  }

  /**
   * Removes an empty pool of this host or of Ceph, and returns what the user should know, or ''.
   * @param force see `CephPools.remove`; a pool of a host ignores it
   * @throws `not_found`; `in_use` if it has volumes; what `ManagedPools.remove` throws
   */
  remove(ctx: Ctx, name: string, force = false): Promise<string> {
    const { cephPools } = this.#deps;
    // Its daemons and its data would stay.
    if (cephPools.isReplicated(name))
      return Promise.reject(
        new AppError('conflict', `pool ${name} is replicated: use "docker openebs pool rm"`),
      );
    if (cephPools.has(name)) return cephPools.remove(ctx, name, force);
    return this.#withLock(ctx, async () => {
      await this.#requireExisting(name);
      if (name === 'default' && this.#deps.mounts.sourceOf(name) === undefined)
        throw new AppError(
          'invalid_argument',
          'pool default cannot be removed: each host has this directory',
        );
      return this.#deps.managed.remove(ctx, name, this.#usageCheck(name));
    });
  }

  /**
   * Returns the pools of this host whose image or device is not mounted, or whose image was moved, from
   * memory.
   */
  unmounted(): string[] {
    const { mounts } = this.#deps;
    return mounts.sources().flatMap(({ pool }) => (mounts.isAvailable(pool) ? [] : [pool]));
  }

  /**
   * Says which pools of this host cannot be mounted, have lost their image, or are in memory. Each text has
   * its remedy.
   */
  async findings(): Promise<Finding[]> {
    const { mounts, paths } = this.#deps;
    const unusable = (key: string, what: string) =>
      about({ key }, wrong('pool-unusable', 'pools', what, 'fix the cause that is named above'));
    const ofSources = mounts.sources().map(async ({ pool }) => {
      const moved = await mounts.findMovedImage(pool).catch((reason: unknown) => AppError.from(reason));
      const error = moved ?? mounts.failureOf(pool);
      return error ? unusable(`pool ${pool}`, error.message) : [];
    });
    const inMemory = await findMemoryProblems(paths, await this.#names());
    return [
      ...(await Promise.all(ofSources)).flat(),
      ...(inMemory.length > 0 ? [unusable('memory', inMemory.join('. Also, '))] : []),
    ];
  }

  /**
   * Repairs the images and devices. A timer calls it.
   * @throws the first problem of a pool
   */
  async maintain(ctx: Ctx): Promise<void> {
    // Somebody may have put an image back.
    this.#deps.growth.follow(this.#life);
    await this.#deps.managed.maintain(ctx);
    const [problem] = await findMemoryProblems(this.#deps.paths, await this.#names());
    if (problem !== undefined) throw new AppError('conflict', problem);
  }

  #withLock<T>(ctx: Ctx, work: () => Promise<T>): Promise<T> {
    return this.#locks.run('pools', ctx.signal, async () => {
      await this.#deps.mounts.reload();
      return work();
    });
  }

  async #requireExisting(name: string): Promise<void> {
    const { node, records } = this.#deps;
    const names = await this.#names();
    if (names.includes(name)) return;
    throw new AppError(
      'not_found',
      `host ${records.nodeName(node)} has no pool ${quote(name)}; its pools: ${few(names)}. Run the command on the host of the pool`,
    );
  }

  #usageCheck(name: string): () => void {
    const { node, records } = this.#deps;
    return () => {
      const volumes = [...records.volumes(), ...records.trash.all().map(({ volume }) => volume)];
      rejectIfUsed(
        name,
        volumes.filter((volume) => isIn(volume, node, name)),
      );
    };
  }
}

function viewOfCephPool({ hosts, isReplicated, name, source, volumes }: CephPoolView): PoolView {
  const { sizeBytes = 0, freeBytes = 0 } = hosts.find((one) => one.sizeBytes > 0) ?? {};
  const unhealthy = Map.groupBy(
    hosts.filter(({ state }) => state !== 'ok'),
    ({ state }) => state,
  );
  const problem = [...unhealthy]
    .map(([state, found]) => `${state} on ${few(found.map(({ host }) => host))}: ${found[0]?.problem ?? ''}`)
    .join('; ');
  const kind = isReplicated ? 'replicated' : 'ceph';
  const facts = { ...UNKNOWN, name, kind, source, sizeBytes, freeBytes, hasInstantSnapshots: true };
  return { ...facts, problem, node: '', host: '', volumes };
}

function isIn({ replicas }: VolumeRecord, node: string, pool: string): boolean {
  return replicas.some((replica) => replica.node === node && replica.pool === pool);
}

const MAX_IMAGE_BYTES = 2 ** 50;

function parsePoolSize(text: string): number {
  const bytes = parseSize(text, 2 ** 20);
  if (bytes !== undefined && bytes >= MIN_POOL_BYTES && bytes <= MAX_IMAGE_BYTES) return bytes;
  throw new AppError(
    'invalid_argument',
    `size ${quote(text)} is not allowed: use ${sizeSyntax}, from ${formatSize(MIN_POOL_BYTES)} to ${formatSize(MAX_IMAGE_BYTES)}`,
  );
}
