/**
 * Gives a service typed access to its fields in the record of a volume. The codec of that record does not
 * know them, and keeps them as they are.
 */
import { z } from 'zod';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { AppError } from '../../errors.js';

export interface VolumeFields<Fields> {
  readonly shape: z.ZodType<Fields>;
  /** Never throws, so that one damaged record does not stop the work on other volumes. */
  of(volume: VolumeRecord): Fields;
  /**
   * Returns the record with these changes.
   * @throws `internal` if its fields are damaged
   */
  with(volume: VolumeRecord, changes: Partial<Fields>): VolumeRecord;
  /** Says what is wrong with the fields; null if they are valid. */
  damageOf(volume: VolumeRecord): string | null;
}

/**
 * @param whenDamaged what `of` returns for damaged fields. With these values, the service must leave the
 * volume alone: above all, it must delete nothing
 */
export function volumeFields<Fields>(
  shape: z.ZodType<Fields>,
  whenDamaged: NoInfer<Fields>,
): VolumeFields<Fields> {
  // Records never change, and each list of the volumes reads all of them.
  const results = new WeakMap<VolumeRecord, z.ZodSafeParseResult<Fields>>();
  const parse = (volume: VolumeRecord) => {
    const result = results.get(volume) ?? shape.safeParse(volume);
    results.set(volume, result);
    return result;
  };
  const damageOf = (volume: VolumeRecord) => {
    const { error } = parse(volume);
    return error ? `the record of volume ${volume.name} is damaged: ${z.prettifyError(error)}` : null;
  };
  return {
    shape,
    of: (volume) => parse(volume).data ?? whenDamaged,
    with(volume, changes) {
      const damage = damageOf(volume);
      if (damage !== null) throw new AppError('internal', damage);
      return { ...volume, ...changes };
    },
    damageOf,
  };
}
