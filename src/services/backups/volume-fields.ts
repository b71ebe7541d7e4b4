/** The options for the backups of a volume, and what backups keep in its record. */
import { z } from 'zod';
import { idShape, type VolumeRecord } from '../../cluster/state/records.js';
import { option } from '../../config/volume-options/volume-option.js';
import { normalizeSchedule, parseSchedule, periods, scheduleSyntax } from '../../lib/time-schedule.js';
import { volumeFields } from '../../volumes/records/volume-fields.js';
import { failedRun, knownBackup, summaryShape } from './summary.js';

/** Unlike for snapshots, `none` differs from no value: it overrides the cluster's default. */
export function readBackupSchedule(text: string): string | null {
  if (['', 'default'].includes(text.trim())) return '';
  const schedule = normalizeSchedule(text);
  return schedule === '' ? 'none' : schedule;
}

export const backupOptions = {
  backupSchedule: option({
    name: 'backup',
    otherNames: ['backups', 'backupschedule'],
    meaning: 'makes backups regularly, and keeps this many of each period',
    allowed: `${scheduleSyntax}; default: as "docker openebs backup default" says`,
    record: z.string().refine((text) => parseSchedule(text) !== null),
    fallback: '',
    read: readBackupSchedule,
    show: (text) => text || 'default',
    isInspected: true,
    isChangeable: true,
  }),
  backupRepository: option({
    name: 'backup-repo',
    otherNames: ['repo', 'repository', 'backup_repo', 'backup-repository'],
    meaning: 'repository for its backups',
    allowed: 'a name from "docker openebs backup repo ls"; empty: the default one',
    record: z.string().regex(/^([a-z0-9][a-z0-9_.-]{0,62})?$/),
    fallback: '',
    isInspected: true,
    isChangeable: true,
  }),
  backupVerification: option({
    name: 'backup-verify',
    otherNames: ['verify', 'backup_verify', 'backup-verification'],
    meaning: 'restores and compares its last backup regularly',
    allowed: `${periods.join(', ')} or none; default: as "docker openebs backup default" says`,
    record: z.enum(['', 'none', ...periods]),
    fallback: '',
    read: (text) => (text === 'default' ? '' : text),
    show: (text) => text || 'default',
    isInspected: true,
    isChangeable: true,
  }),
};

/** The fields of these options in a record. */
export const optionFields = {
  backupSchedule: backupOptions.backupSchedule.record.default(''),
  backupRepository: backupOptions.backupRepository.record.default(''),
  backupVerification: backupOptions.backupVerification.record.default(''),
};

/** Names one scheduled backup of a volume. */
const seriesPosition = z.object({ repositoryId: z.string(), sequence: z.int() });

/** A sharp drop in the size of a volume (lib/sharp-drops.ts). */
const sizeDrop = z.object({
  /** The last backup with the former size. */
  before: knownBackup,
  fromBytes: z.number(),
  toBytes: z.number(),
  /** The backup with the smaller size. */
  after: seriesPosition,
  /** The first 8 digits of the ID of each backup that stays because of it. */
  kept: z.array(z.string()),
});

export type SizeDrop = z.infer<typeof sizeDrop>;

const backupSummary = summaryShape.extend({
  /** When a backup was last restored and compared without a difference, RFC 3339. */
  verifiedAt: z.string().optional(),
  /**
   * Missing once a verification has succeeded again. A new backup does not end it, because it can share the
   * damaged data.
   */
  verifyFailure: failedRun.optional(),
  /** What the last check of this repository has found. Missing once a check has passed. */
  damage: failedRun.extend({ repository: z.string() }).optional(),
  /** The sharp drops for which its schedule keeps backups. */
  drops: z.array(sizeDrop).optional(),
  /** The user has released the drops up to this backup, or with `all` also the future ones. */
  releasedDrops: z.union([seriesPosition, z.literal('all')]).optional(),
  /** For a restored volume: the values of `backup` and `backup-verify` at the time of its backup. */
  formerSchedules: z.record(z.string(), z.string()).optional(),
  /** When the user has last changed the volume's schedules, RFC 3339. Nothing is overdue right after that. */
  plannedAt: z.string().optional(),
});

/** The part of a volume's record that is about its backups. */
export type BackupSummary = z.infer<typeof backupSummary>;

const shape = z.object({
  ...optionFields,
  backups: backupSummary.optional(),
  /** The value of `backup` that its project has given it. While it has that, it follows the project. */
  scheduleOfProject: z.string().optional(),
  /** The series of its backups, if another volume has begun it (format.ts). Read it with `lineageOf`. */
  lineage: idShape.optional(),
  /**
   * When (RFC 3339) the repository last had all backups that the schedule requires. This is only a cache that
   * saves requests.
   */
  scheduledBackup: z.object({ at: z.string(), repositoryId: z.string() }).optional(),
});

export type BackupFields = z.infer<typeof shape>;

/**
 * If the fields are damaged, backups are off. The cluster's default could keep fewer backups than the
 * volume's own schedule did.
 */
export const backupFields = volumeFields(shape, {
  backupSchedule: 'none',
  backupRepository: '',
  backupVerification: 'none',
});

export function summaryOf(volume: VolumeRecord): BackupSummary {
  return backupFields.of(volume).backups ?? {};
}

export function withSummary(
  volume: VolumeRecord,
  change: (summary: BackupSummary) => BackupSummary,
): VolumeRecord {
  return backupFields.with(volume, { backups: change(summaryOf(volume)) });
}
