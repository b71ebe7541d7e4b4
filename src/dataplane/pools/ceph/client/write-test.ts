/**
 * Tests whether this host can write to all OSDs of a pool. Reading one small object would reach only one OSD,
 * and would not detect a wrong MTU.
 */
import { type Ctx, withDeadline } from '../../../../context.js';
import { type Ceph, type CephPool, imageSpec } from './ceph.js';

/** An overloaded host needs several seconds, and must not count as cut off. */
const WRITE_MS = 20_000;
const REMOVE_MS = 8000;
/** `canWrite` takes at most this long, unless the Ceph client has to start. */
export const WRITE_TEST_MS = WRITE_MS + REMOVE_MS;

/** 128 objects, which Ceph spreads over its OSDs. Each is larger than a jumbo frame. */
const [SIZE, OBJECT_SIZE] = ['4M', '32K'];

/**
 * Writes and reads a small image, and deletes it. Never rejects. If Ceph does not answer, the image stays for
 * the next test, which then needs the same OSDs.
 * @param node makes the name of the image unique
 */
export async function canWrite(
  caller: Ctx,
  ceph: Pick<Ceph, 'run'>,
  pool: CephPool,
  node: string,
): Promise<boolean> {
  // Before version 23, Docker's IDs have colons, and for QEMU a colon ends the name of an image.
  const image = imageSpec(pool, `openebs_write_test_${node.replaceAll(':', '_')}`);
  const layout = [`--size=${SIZE}`, `--object-size=${OBJECT_SIZE}`, '--image-feature=layering'];
  const steps = ['-c', `write 0 ${SIZE}`, '-c', `read 0 ${SIZE}`];
  const ctx = withDeadline(caller, WRITE_MS);
  try {
    // Fails if the image exists. Any other failure also fails the write.
    await ceph.run(ctx, pool, ['rbd', 'create', ...layout, image]);
    const file = `rbd:${image}:id=${pool.user}`;
    const { code } = await ceph.run(ctx, pool, ['qemu-io', '-f', 'raw', '-t', 'none', ...steps, file]);
    await ceph.run(withDeadline(caller, REMOVE_MS), pool, ['rbd', 'rm', image]).catch(() => undefined);
    return code === 0;
  } catch {
    return false;
  }
}
