/**
 * Checks and adopts an RBD image that the plugin has not created, for an import. Nothing here writes its
 * data.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { few, quote } from '../../../lib/text.js';
import { type Ceph, CephError, type CephPool, imageSpec } from './client/ceph.js';
import { type FoundFileSystem, IDENTIFYING_BYTES, identifyFileSystem } from '../../file-systems/identify.js';
import { imageOf } from './names.js';
import { RbdPool } from './rbd-pool.js';

const infoShape = z.object({ size: z.number(), features: z.array(z.string()).default([]) });
const snapshotsShape = z.array(z.object({ name: z.string(), protected: z.unknown() }));
const statusShape = z.object({ watchers: z.array(z.object({ address: z.string() })) });

/** What the record of the volume takes from the image. */
export interface ImageFacts extends FoundFileSystem {
  readonly sizeBytes: number;
  /** More than 1 only if the image has been a volume before. */
  readonly generation: number;
}

/** One image in a Ceph pool. Each method also throws like `Ceph.rbd`. */
export class ForeignImage {
  readonly #ceph: Ceph;
  readonly #pool: CephPool;
  readonly #image: string;
  readonly #spec: string;

  constructor(ceph: Ceph, pool: CephPool, image: string) {
    this.#ceph = ceph;
    this.#pool = pool;
    this.#image = image;
    this.#spec = imageSpec(pool, image);
  }

  async exists(ctx: Ctx): Promise<boolean> {
    return (await this.#info(ctx)) !== null;
  }

  /**
   * Checks that the image can be a volume.
   * @throws `not_found`; `in_use` if a client has it open; `invalid_argument` if it has no file system that
   * the plugin can mount
   */
  async examine(ctx: Ctx): Promise<ImageFacts> {
    const what = `RBD image ${this.#spec}`;
    const info = await this.#info(ctx);
    if (info === null)
      throw new AppError('not_found', `${what} does not exist: "rbd ls" lists the images of a pool`);
    if (!info.features.includes('layering'))
      throw new AppError(
        'invalid_argument',
        `${what} lacks the feature layering, which cannot be added: copy it with "rbd cp --image-feature layering", and import the copy`,
      );
    const { watchers } = statusShape.parse(await this.#json(ctx, 'status'));
    if (watchers.length > 0)
      throw new AppError(
        'in_use',
        `${what} is in use by ${few(watchers.map(({ address }) => address))}: unmount and unmap it there. Ceph forgets a dead client after 30 s`,
      );
    await this.#rejectIfProtected(ctx);
    const found = identifyFileSystem(await this.#readHead(ctx));
    const reader = { ceph: this.#ceph, isAttached: () => false, requireOwned: () => Promise.resolve() };
    const pool = new RbdPool(ctx, reader, this.#pool.name);
    const { generation } = await pool.stateOf(this.#image);
    if (found) return { ...found, sizeBytes: info.size, generation };
    throw new AppError(
      'invalid_argument',
      `${what} does not begin with an ext4 or xfs, and the plugin never formats an imported image. If it has another file system ` +
        'or partitions, or is encrypted, mount it yourself, and use "volume import --from DIRECTORY"',
    );
  }

  /** Enables the feature exclusive-lock, and then renames the image to the name of the volume's image. */
  async adopt(ctx: Ctx, volumeId: string): Promise<void> {
    if ((await this.#info(ctx))?.features.includes('exclusive-lock') === false)
      await this.#ceph.rbd(ctx, this.#pool, ['feature', 'enable', this.#spec, 'exclusive-lock']);
    await this.#ceph.rbd(ctx, this.#pool, ['rename', this.#spec, imageSpec(this.#pool, imageOf(volumeId))]);
  }

  /** With a protected snapshot, nobody could delete the volume later. */
  async #rejectIfProtected(ctx: Ctx): Promise<void> {
    const snapshots = snapshotsShape.parse(await this.#json(ctx, 'snap', 'ls'));
    const found = snapshots.find((snapshot) => String(snapshot.protected) === 'true');
    if (found === undefined) return;
    throw new AppError(
      'in_use',
      `RBD image ${this.#spec} has the protected snapshot ${quote(found.name)}, so other images may depend on it: run "rbd snap unprotect", or import a copy ("rbd cp")`,
    );
  }

  async #info(ctx: Ctx): Promise<z.infer<typeof infoShape> | null> {
    try {
      return infoShape.parse(await this.#json(ctx, 'info'));
    } catch (reason) {
      if (hasCode(reason, 'not_found')) return null;
      throw reason;
    }
  }

  async #json(ctx: Ctx, ...command: string[]): Promise<unknown> {
    return JSON.parse(await this.#ceph.rbd(ctx, this.#pool, [...command, '--format=json', this.#spec]));
  }

  async #readHead(ctx: Ctx): Promise<Buffer> {
    const script = 'rbd export --no-progress --rbd-concurrent-management-ops=1 "$1" - | head -c "$2"';
    const command = ['sh', '-c', script, 'sh', this.#spec, String(IDENTIFYING_BYTES)];
    const { stderr, stdout } = await this.#ceph.run(ctx, this.#pool, command);
    if (stdout.length < IDENTIFYING_BYTES && stderr !== '')
      throw new CephError(this.#pool, { code: 5, stderr });
    return stdout;
  }
}
