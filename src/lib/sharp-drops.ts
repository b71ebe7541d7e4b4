/**
 * Finds the snapshots or backups that retention must keep because the volume has shrunk sharply after them.
 * Otherwise a schedule replaces the last copy of the data with copies of an emptied volume. Pure functions.
 *
 * A decline is a sequence of copies in which each is at least a tenth smaller than the one before. It is a
 * sharp drop if it ends at half of its first size, or below.
 *
 * INVARIANTS
 * - No other state records a drop. So the small copy that ends a drop is kept too: it still shows the drop
 *   after the volume has been filled with other data.
 * - For snapshots at most two drops count, so those of a volume that is emptied every day do not fill its
 *   pool. For backups all count.
 * - To release the copies of a drop, delete its large ones, or pass only its last copy and the newer ones.
 */

/**
 * Returns the bytes of data in a copy. It must exclude what an empty volume also has, such as the metadata of
 * its file system.
 */
export type SizeOf<Copy> = (copy: Copy) => number;

/** Consecutive copies, each smaller than the one before. */
export interface Decline<Copy> {
  /** The last copy with the former size. */
  readonly before: Copy;
  /** The smallest copy. */
  readonly after: Copy;
  /** From `before` to `after`, both included. */
  readonly copies: readonly Copy[];
}

const DECLINING_SHARE = 0.9;
const SHARP_SHARE = 0.5;
/** A lock file or a short log that disappears from a tiny volume is no loss of data. */
const MIN_LOSS_BYTES = 4096;

const MIB = 2 ** 20;

/**
 * True if a drop is worth an alarm: the data has gone altogether, or nearly, or a GiB of it. Smaller drops
 * are ordinary, as when SQLite closes its log, or logs are rotated.
 */
export function isLargeLoss({
  fromBytes,
  toBytes,
}: {
  readonly fromBytes: number;
  readonly toBytes: number;
}): boolean {
  const lostBytes = fromBytes - toBytes;
  return (
    toBytes < MIN_LOSS_BYTES ||
    lostBytes >= 1024 * MIB ||
    (lostBytes >= 64 * MIB && toBytes <= fromBytes / 10)
  );
}

/**
 * Returns each sharp drop, the oldest first.
 * @param copies only complete ones, the oldest first
 */
export function allSharpDrops<Copy>(copies: readonly Copy[], sizeOf: SizeOf<Copy>): Decline<Copy>[] {
  return declinesOf(copies, sizeOf).filter(
    ({ before, after }) => sizeOf(after) <= sizeOf(before) * SHARP_SHARE,
  );
}

/**
 * Returns at most two sharp drops, the oldest first: the one from the largest size, and the newest one.
 * @param copies only complete ones, the oldest first
 */
export function sharpDrops<Copy>(copies: readonly Copy[], sizeOf: SizeOf<Copy>): Decline<Copy>[] {
  const drops = allSharpDrops(copies, sizeOf);
  const largestBytes = Math.max(...drops.map(({ before }) => sizeOf(before)));
  const largest = drops.find(({ before }) => sizeOf(before) === largestBytes);
  return drops.filter((drop) => drop === largest || drop === drops.at(-1));
}

/**
 * Returns the copies that must not expire: those of `drops`, and those of a decline that reaches the newest
 * copy, because the next copy may turn that into a sharp drop.
 * @param copies only complete ones, the oldest first
 */
export function copiesKeptForDrops<Copy>(
  copies: readonly Copy[],
  sizeOf: SizeOf<Copy>,
  drops = sharpDrops(copies, sizeOf),
): Set<Copy> {
  const ongoing = declinesOf(copies, sizeOf).filter(({ after }) => after === copies.at(-1));
  return new Set([...drops, ...ongoing].flatMap((decline) => decline.copies));
}

function declinesOf<Copy>(copies: readonly Copy[], sizeOf: SizeOf<Copy>): Decline<Copy>[] {
  const declines: Decline<Copy>[] = [];
  for (const [index, after] of copies.entries()) {
    const previous = copies[index - 1];
    if (previous === undefined || !hasShrunk(sizeOf(previous), sizeOf(after))) continue;
    const continued = declines.at(-1)?.after === previous ? declines.pop() : undefined;
    const earlier = continued?.copies ?? [previous];
    declines.push({ before: continued?.before ?? previous, after, copies: [...earlier, after] });
  }
  return declines;
}

function hasShrunk(fromBytes: number, toBytes: number): boolean {
  if (toBytes === 0) return fromBytes > 0;
  return toBytes <= fromBytes * DECLINING_SHARE && fromBytes - toBytes >= MIN_LOSS_BYTES;
}
