/** The options that say what the plugin does regularly with a volume: snapshots, backups and their verification. */
import { z } from 'zod';
import { formatSchedule, parseSchedule, periods, scheduleSyntax } from '../../lib/time-schedule.js';
import { option } from './volume-option.js';

function readSchedule(text: string): string | null {
  const schedule = parseSchedule(text);
  return schedule && formatSchedule(schedule);
}

/** Unlike for snapshots, `none` differs from no value: it overrides the cluster's default. */
function readBackupSchedule(text: string): string | null {
  if (['', 'default'].includes(text.trim())) return '';
  const schedule = readSchedule(text);
  return schedule === '' ? 'none' : schedule;
}

/** A part of `volumeOptions`. */
export const scheduleOptions = {
  snapshotSchedule: option({
    name: 'snapshots',
    otherNames: ['snapshot', 'schedule', 'snapshotschedule'],
    meaning: 'takes snapshots regularly, and keeps this many of each period',
    allowed: scheduleSyntax,
    record: z.string().refine((text) => parseSchedule(text) !== null),
    fallback: '',
    read: readSchedule,
    show: (text) => text || 'none',
    isInspected: true,
    isChangeable: true,
  }),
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
