/** Makes and fills the holes by which a mounted image gives space back (plugin/roles/pool-balloon.c). */
import path from 'node:path';
import type { Ctx } from '../../../../context.js';
import { AppError } from '../../../../errors.js';
import { mustSucceed, reportsErrno, runCommand } from '../../../command.js';
import { balloonBytesOf } from '../growing-images.js';
import { ALLOCATE_MS, type Image, missingBytesOf, requireRoom } from './image.js';

export interface MountedImage extends Image {
  /** Its loop device. */
  readonly device: string;
  /** Where the plugin sees its file system. */
  readonly directory: string;
}

/**
 * Sets the size of the balloon. After a failure, call `mendImage`.
 * @throws `no_space`
 */
export async function resizeBalloon(ctx: Ctx, image: MountedImage, bytes: number): Promise<void> {
  await requireRoom(image, (await balloonBytesOf(image.directory)) - bytes);
  await run(ctx, image, String(bytes));
}

/**
 * Leaves the image with all blocks outside of its balloon, and with none inside.
 * @throws `no_space`
 */
export async function mendImage(ctx: Ctx, image: MountedImage): Promise<void> {
  await requireRoom(image, await missingBytesOf(image.inPlugin, image.directory));
  await run(ctx, image);
}

async function run(ctx: Ctx, image: MountedImage, ...bytes: string[]): Promise<void> {
  const args = ['pool', 'balloon', image.inPlugin, image.device, image.directory, ...bytes];
  const result = await runCommand(ctx, 'openebs-mounter', args, { timeoutMs: ALLOCATE_MS });
  if (reportsErrno(result.stderr, 'ENOSPC'))
    throw new AppError(
      'no_space',
      `cannot resize the image of pool ${image.pool}: free some space on the disk of ${path.dirname(image.onHost)}`,
    );
  mustSucceed('openebs-mounter', result);
}
