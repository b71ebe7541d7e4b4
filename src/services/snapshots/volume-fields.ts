/** The option `snapshots`, and what snapshots keep in the record of a volume. */
import { z } from 'zod';
import { option } from '../../config/volume-options/volume-option.js';
import { normalizeSchedule, parseSchedule, scheduleSyntax } from '../../lib/time-schedule.js';
import { volumeFields } from '../../volumes/records/volume-fields.js';

export const snapshotOptions = {
  snapshotSchedule: option({
    name: 'snapshots',
    otherNames: ['snapshot', 'schedule', 'snapshotschedule'],
    meaning: 'takes snapshots regularly, and keeps this many of each period',
    allowed: scheduleSyntax,
    record: z.string().refine((text) => parseSchedule(text) !== null),
    fallback: '',
    read: normalizeSchedule,
    show: (text) => text || 'none',
    isInspected: true,
    isChangeable: true,
  }),
};

const bytes = z.number().nonnegative();

/** The snapshots that the volume's controller last saw. For display only: the pool is the source of truth. */
const snapshotSummary = z.object({
  count: z.int().positive(),
  /** Name of the one that was taken last, and its time (RFC 3339). */
  newest: z.string(),
  newestAt: z.string(),
  /**
   * Scheduled snapshots that do not expire, because the files of the volume have shrunk sharply after them.
   */
  drops: z
    .array(z.object({ snapshot: z.string(), fromBytes: bytes, toBytes: bytes }))
    .readonly()
    .optional(),
});

export type SnapshotSummary = z.infer<typeof snapshotSummary>;

const shape = z.object({
  snapshotSchedule: snapshotOptions.snapshotSchedule.record.default(''),
  /** Missing if the volume has no snapshot. */
  snapshots: snapshotSummary.optional(),
  /** When (RFC 3339) and why the schedule last skipped a snapshot. Missing once it has taken one again. */
  snapshotSkip: z.object({ at: z.string(), reason: z.string() }).optional(),
  /** About how long a snapshot holds its writers in this pool, which copies. Missing if that is short. */
  copyHold: z.object({ pool: z.string(), ms: z.number().nonnegative() }).optional(),
});

export type SnapshotFields = z.infer<typeof shape>;

/** If the fields are damaged, the schedule is off, so no snapshot expires. */
export const snapshotFields = volumeFields(shape, { snapshotSchedule: '' });
