/** The commands of `rbd` that the plugin needs, for one pool and one caller. */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { parseJson } from '../../../lib/json.js';
import { Format } from '../../../lib/formats/format.js';
import { sleep } from '../../../lib/sleep.js';
import {
  type Ceph,
  CEPH_ERRNO,
  CephError,
  type CephOptions,
  type CephPool,
  imageSpec,
  poolArguments,
} from './client/ceph.js';
import { FLAGS_QUERY, flagsOf, fullPoolCauseOf } from './client/full.js';
import { LostDataError } from '../pool.js';
import { parseImageName, parseSnapshot, type RbdSnapshot, type RbdVolumeImage } from './names.js';

/**
 * Overrides the defaults of the Ceph cluster. Exclusive writing needs the lock, clones need layering, and a
 * move finds the holes with fast-diff.
 */
const FEATURES = ['--image-feature', 'layering,exclusive-lock,object-map,fast-diff,deep-flatten'];
const STATE_KEY = 'openebs.state';
/** plugin/roles/lock.c opens no image with this key. */
const ROLLBACK_KEY = 'openebs.rollback';
/** Ten years. With Ceph's default of one hour, a suspended host could write again when it wakes. */
const FENCE = '--rbd-blocklist-expire-seconds=315360000';
/** For work that grows with the image. A short call comes first, and notices a Ceph that does not answer. */
const LONG = { timeoutMs: Infinity };
const USAGE = { timeoutMs: 10_000 };
/** A change that takes longer may be blocked by a full pool. */
const SLOW_MS = 3000;

const cutoverShape = z.object({ node: z.string(), generation: z.int() });

const stateShape = z.object({
  generation: z.int().default(1),
  /** True if an incoming image has received its last pass. */
  isComplete: z.boolean().optional(),
  /** `label` is valid only while the image's name says deleted, and `successor` only while it says moved. */
  label: z.string().optional(),
  successor: cutoverShape.extend({ pool: z.string() }).optional(),
  cutover: cutoverShape.optional(),
});

export const imageStateFormat = new Format('RBD image state', stateShape);

/** What the plugin keeps in the metadata of an image. */
export interface RbdImageState extends z.infer<typeof stateShape> {
  /** True while the data is partly old and partly new. Only `setRollingBack` changes this. */
  readonly isRollingBack?: boolean;
}

const locksShape = z.array(z.object({ id: z.string(), locker: z.string(), address: z.string() }));
const statusShape = z.object({ watchers: z.array(z.object({ client: z.number() })) });
const usageShape = z.object({
  images: z.array(z.object({ provisioned_size: z.number(), used_size: z.number() })),
});

/** Resolves with null if the image or snapshot does not exist. `rbd` says the same of a missing pool. */
export function unlessAbsent<T>(call: Promise<T>): Promise<T | null> {
  return call.catch((reason: unknown) => {
    if (reason instanceof CephError && reason.errno === CEPH_ERRNO.ENOENT) return null;
    throw reason;
  });
}

export interface RbdDeps {
  readonly ceph: Ceph;
  /** True if the records say that a host uses the volume. Answers from memory. */
  readonly isAttached: (volumeId: string) => boolean;
  /** Rejects if another cluster has taken the pool over. */
  readonly requireOwned: (ctx: Ctx, pool: CephPool) => Promise<void>;
  /** Replaces `SLOW_MS`, for tests. */
  readonly slowMs?: number;
}

/** One Ceph pool. Each method throws what `Ceph.rbd` throws. */
export class RbdPool {
  readonly ctx: Ctx;
  readonly record: CephPool;
  readonly #ceph: Ceph;
  readonly #isAttached: RbdDeps['isAttached'];
  readonly #requireOwned: RbdDeps['requireOwned'];
  readonly #slowMs: number;

  /** @throws `unavailable` if there is no such pool */
  constructor(ctx: Ctx, { ceph, isAttached, requireOwned, slowMs = SLOW_MS }: RbdDeps, name: string) {
    const record = ceph.find(name);
    if (record === undefined)
      throw new AppError('unavailable', `there is no Ceph pool ${name}: see "docker openebs pool ls"`);
    this.ctx = ctx;
    this.record = record;
    this.#ceph = ceph;
    this.#isAttached = isAttached;
    this.#requireOwned = requireOwned;
    this.#slowMs = slowMs;
  }

  get name(): string {
    return this.record.name;
  }

  /** Returns the name under which `rbd` knows an image. */
  spec(image: string): string {
    return imageSpec(this.record, image);
  }

  /**
   * Each method that removes or renames calls it. An operation also calls it first, to fail before it has
   * begun.
   * @throws `conflict` if another cluster has taken the pool over
   */
  requireOwned(): Promise<void> {
    return this.#requireOwned(this.ctx, this.record);
  }

  /** @throws `no_space` if Ceph holds back all writes to the pool */
  async rejectIfFull(): Promise<void> {
    const text = await this.#explainIfFull(this.ctx);
    if (text !== null) throw new AppError('no_space', text);
  }

  /**
   * Lists the images of all volumes, or of one.
   * @throws LostDataError if Ceph lacks the pool or the namespace
   */
  async images(volumeId?: string): Promise<RbdVolumeImage[]> {
    const names = await unlessAbsent(this.#read(z.array(z.string()), ['ls', ...poolArguments(this.record)]));
    if (names === null)
      throw new LostDataError(
        `Ceph has no pool or namespace ${this.spec('').slice(0, -1)}, which pool ${this.name} uses: somebody has deleted or renamed it`,
      );
    const all = names.flatMap((name) => parseImageName(name) ?? []);
    return all.filter((image) => volumeId === undefined || image.volumeId === volumeId);
  }

  /** In bytes; null if there is no such image. */
  async sizeOf(image: string): Promise<number | null> {
    const info = await unlessAbsent(this.#read(z.object({ size: z.number() }), ['info', this.spec(image)]));
    return info?.size ?? null;
  }

  /**
   * Counts whole objects of 4 MiB, and not those that a clone shares with its origin. Null if there is no
   * such image.
   */
  async usageOf(image: string): Promise<{ dataBytes: number; withSnapshotsBytes: number } | null> {
    const counting = this.#read(usageShape, ['du', this.spec(image)], USAGE).catch(
      async (reason: unknown) => {
        // An imported image may lack fast-diff. Then `rbd` asks for each object, which takes too long for a
        // large one.
        const size = reason instanceof CephError ? null : await this.sizeOf(image);
        if (size === null) throw reason;
        return { images: [{ provisioned_size: size, used_size: size }] };
      },
    );
    const usage = await unlessAbsent(counting);
    if (usage === null) return null;
    // Ceph counts what has changed from each snapshot to the next one, so the sum is an upper bound for the
    // data.
    const withSnapshotsBytes = usage.images.reduce((sum, one) => sum + one.used_size, 0);
    const sizeBytes = usage.images.at(-1)?.provisioned_size ?? 0;
    return { dataBytes: Math.min(sizeBytes, withSnapshotsBytes), withSnapshotsBytes };
  }

  async stateOf(image: string): Promise<RbdImageState> {
    const metadata = await this.#metadataOf(image);
    const subject = `the metadata ${STATE_KEY} of the volume's image`;
    const data = imageStateFormat.decodeToReplace(metadata[STATE_KEY] ?? '{}', subject);
    if (data !== null) return { ...data, isRollingBack: ROLLBACK_KEY in metadata };
    const remedy = `see "rbd image-meta list ${this.spec(image)}"`;
    throw new AppError('conflict', `${subject} is damaged: ${remedy}`);
  }

  async setState(image: string, state: RbdImageState): Promise<void> {
    await this.#write([
      'image-meta',
      'set',
      this.spec(image),
      STATE_KEY,
      imageStateFormat.encode(stateShape.parse(state)),
    ]);
  }

  async setRollingBack(image: string, isRollingBack: boolean): Promise<void> {
    if (isRollingBack) await this.#write(['image-meta', 'set', this.spec(image), ROLLBACK_KEY, 'yes']);
    else await this.#write(['image-meta', 'remove', this.spec(image), ROLLBACK_KEY]);
  }

  /** Returns the names and sizes of all snapshots of an image. */
  allSnapshots(image: string): Promise<{ name: string; size: number }[]> {
    const shape = z.array(z.object({ name: z.string(), size: z.number() }));
    return this.#read(shape, ['snap', 'ls', this.spec(image)]);
  }

  /** Returns the complete snapshots of the plugin, the oldest first. */
  async snapshots(image: string): Promise<RbdSnapshot[]> {
    const all = (await this.allSnapshots(image)).flatMap(({ name, size }) => parseSnapshot(name, size) ?? []);
    return all.sort((one, other) => one.snapshot.sequence - other.snapshot.sequence);
  }

  /**
   * Runs `rbd snap VERB`. A snapshot that has clones disappears from all lists when it is removed, and ends
   * with the last clone. A rollback waits while the pool is full.
   * @throws `no_space` for a removal, if the pool is full and the image has a writer
   */
  async snap(verb: 'create' | 'rm' | 'rollback', image: string, snapshot: string): Promise<void> {
    const args = ['snap', verb, '--no-progress', this.spec(`${image}@${snapshot}`)];
    // Any writers are paused already. Asking the clients of the image to pause them costs two round trips.
    if (verb === 'create') await this.#write([...args, '--skip-quiesce']);
    else if (verb === 'rollback') await this.#run(args, LONG);
    else await this.#removeSnapshot(image, args);
  }

  /**
   * `rbd` can delete in a full pool. But if the image is locked, it forwards the removal to the lock's owner,
   * which blocks and carries it out much later.
   */
  async #removeSnapshot(image: string, args: readonly string[]): Promise<void> {
    const [lock] = await Promise.all([this.#lockOf(image), this.requireOwned()]);
    if (lock === undefined) {
      await this.#run(args, LONG);
      return;
    }
    await this.rejectIfFull();
    await this.#write(args, LONG);
  }

  async renameSnapshot(image: string, from: string, to: string): Promise<void> {
    await this.#write(['snap', 'rename', this.spec(`${image}@${from}`), this.spec(`${image}@${to}`)]);
  }

  /** Call it only for an image that `sizeOf` does not find. */
  async create(image: string, sizeBytes: number): Promise<void> {
    const create = () =>
      this.#write(['create', ...FEATURES, `--size=${String(sizeBytes)}B`, this.spec(image)]);
    await create().catch(async (reason: unknown) => {
      if (!(reason instanceof CephError) || reason.errno !== CEPH_ERRNO.EEXIST) throw reason;
      if ((await this.sizeOf(image)) !== null) return;
      // A creation that was killed has left the name without a header.
      await unlessAbsent(this.#run(['rm', '--no-progress', this.spec(image)]));
      await create();
    });
  }

  /** The clone shares its blocks with the snapshot. It has none of the plugin's metadata. */
  async clone(origin: string, snapshot: string, image: string): Promise<void> {
    const specs = [this.spec(`${origin}@${snapshot}`), this.spec(image)];
    await this.#write(['clone', '--rbd-default-clone-format=2', ...FEATURES, ...specs]);
    for (const key of Object.keys(await this.#metadataOf(image)))
      if (key.startsWith('openebs.')) await this.#write(['image-meta', 'remove', this.spec(image), key]);
  }

  /** Fails if the image is larger, unless it may shrink. */
  async resize(image: string, sizeBytes: number, mayShrink = false): Promise<void> {
    if ((await this.sizeOf(image)) === sizeBytes) return;
    const args = ['resize', '--no-progress', `--size=${String(sizeBytes)}B`, this.spec(image)];
    await (mayShrink ? this.#run([...args, '--allow-shrink'], LONG) : this.#write(args));
  }

  /** Never replaces an image. */
  async rename(from: string, to: string): Promise<void> {
    await this.requireOwned();
    await this.#write(['rename', this.spec(from), this.spec(to)]);
  }

  /**
   * Deletes an image with its snapshots, also in a full pool. Ceph keeps the blocks that its clones need
   * until the last one is deleted.
   * @throws `in_use` while it has a writer
   */
  async remove(image: string): Promise<void> {
    await this.requireOwned();
    await unlessAbsent(this.requireUnused(image));
    await unlessAbsent(this.#run(['snap', 'purge', '--no-progress', this.spec(image)], LONG));
    const args = ['rm', '--no-progress', '--rbd-move-parent-to-trash-on-remove=true', this.spec(image)];
    await unlessAbsent(this.#run(args, LONG));
  }

  /**
   * Call it before any change of an image: the owner of its lock carries out the change, and a dead one never
   * answers. So this blocklists an owner that has not contacted Ceph for 30 s, and removes its lock.
   * @returns the address of the owner if it is alive, otherwise null
   * @throws `unavailable` instead if a host has the volume attached: its writes wait for Ceph, and only a
   * takeover may cut them off
   */
  async dropDeadWriter(image: string): Promise<string | null> {
    const spec = this.spec(image);
    const lock = await this.#lockOf(image);
    if (lock === undefined) return null;
    const { watchers } = await this.#read(statusShape, ['status', spec]);
    if (watchers.some(({ client }) => `client.${String(client)}` === lock.locker)) return lock.address;
    const parsed = parseImageName(image);
    if (parsed?.kind === 'live' && this.#isAttached(parsed.volumeId)) {
      const text = `the host that uses the volume has lost its connection to Ceph pool ${this.name}: try again when it is back. If that host is lost, start a container with the volume on another one`;
      throw new AppError('unavailable', text);
    }
    await this.requireOwned();
    await unlessAbsent(this.#write(['lock', 'rm', spec, lock.id, lock.locker]));
    return null;
  }

  /** @throws `in_use` while the image has a writer */
  async requireUnused(image: string): Promise<void> {
    const writer = await this.dropDeadWriter(image);
    if (writer === null) return;
    const text = `the Ceph client at ${writer} still has the image ${this.spec(image)} open for writing: stop it. If it has just died, try again in 30 s`;
    throw new AppError('in_use', text);
  }

  /**
   * Returns the first bytes of an image; `length` is a multiple of 16. `rbd` can only export all of them.
   * @throws `no_space` in a full pool: QEMU watches each image that it opens, and Ceph counts that as a write
   */
  async readHead(image: string, length: number): Promise<Buffer> {
    await this.rejectIfFull();
    const file = `rbd:${this.spec(image)}:id=${this.record.user}`;
    const command = ['qemu-io', '-r', '-f', 'raw', '-c', `read -v 0 ${String(length)}`, file];
    const result = await this.#ceph.run(this.ctx, this.record, command);
    const lines = result.stdout.toString('latin1').matchAll(/^[\da-f]{8}: {2}((?:[\da-f]{2} ){16})/gm);
    const head = Buffer.from(Array.from(lines, ([, hex = '']) => hex.replaceAll(' ', '')).join(''), 'hex');
    if (result.code === 0 && head.length === length) return head;
    throw new AppError('unavailable', `cannot read the image ${this.spec(image)}: ${result.stderr.trim()}`);
  }

  #metadataOf(image: string): Promise<Record<string, string>> {
    return this.#read(z.record(z.string(), z.string()), ['image-meta', 'list', this.spec(image)]);
  }

  async #lockOf(image: string): Promise<z.infer<typeof locksShape>[number] | undefined> {
    return (await this.#read(locksShape, ['lock', 'ls', this.spec(image)]))[0];
  }

  #run(args: readonly string[], options?: CephOptions, ctx = this.ctx): Promise<string> {
    return this.#ceph.rbd(ctx, this.record, [...args, FENCE], options);
  }

  /**
   * Runs a change that a full pool would block without an error.
   * @throws `unavailable` as soon as the change waits for space. As after a timeout, Ceph may still apply it
   */
  async #write(args: readonly string[], options?: CephOptions): Promise<void> {
    const ended = new AbortController();
    const ctx = { ...this.ctx, signal: AbortSignal.any([this.ctx.signal, ended.signal]) };
    const change = this.#run(args, options, ctx);
    const watch = async () => {
      for (;;) {
        await sleep(this.#slowMs, ctx.signal);
        if (ctx.signal.aborted) return change;
        const text = await this.#explainIfFull(ctx).catch(() => null);
        if (text !== null) throw new AppError('unavailable', text);
      }
    };
    await Promise.race([change, watch()]).finally(() => {
      ended.abort();
    });
  }

  async #explainIfFull(ctx: Ctx): Promise<string | null> {
    const flags = flagsOf(this.record, await this.#ceph.ask(ctx, this.record, FLAGS_QUERY));
    const fullness = fullPoolCauseOf(this.record, flags ?? []);
    return fullness && `Ceph pool ${this.name} is full (${fullness.problem}): ${fullness.remedy}`;
  }

  async #read<T>(shape: z.ZodType<T>, args: readonly string[], options?: CephOptions): Promise<T> {
    const query = () => this.#run([...args, '--format=json'], options);
    // `rbd du` of Ceph 20 crashes now and then. A query changes nothing, so it can run again.
    const output = await query().catch((err: unknown) => {
      if (!(err instanceof CephError && err.hasCrashed)) throw err;
      this.ctx.log.warn({ err, args }, 'a query to Ceph has crashed: retrying');
      return query();
    });
    // For an image without metadata, `rbd` prints nothing.
    const { data } = shape.safeParse(parseJson(output.trim() || '{}'));
    if (data !== undefined) return data;
    throw new AppError(
      'internal',
      `Ceph pool ${this.name}: cannot understand the answer to "rbd ${args.join(' ')}"`,
    );
  }
}
