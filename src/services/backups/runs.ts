/** A run of a project makes several backups, which users see as one. The command uses this module too. */
import type { Backup } from './format.js';

/** Why a restore prefers an older backup (defects.ts). */
export const DEFECTS = ['rolled back', 'emptied', 'broken', 'failed in part'] as const;
export type Defect = (typeof DEFECTS)[number];

/** The names of the two kinds of operation that make backups (making/kinds.ts). */
export const MANUAL_BACKUP = 'backup';
export const SCHEDULED_BACKUP = 'scheduled backup';
export const BACKUP_KINDS = [MANUAL_BACKUP, SCHEDULED_BACKUP];

type InRepository = Backup & { readonly repository: string; readonly defect?: Defect | undefined };

/** Returns a text that is equal for the backups of one run. */
export function runKeyOf({ project, repository, run }: InRepository): string {
  return JSON.stringify([repository, run, project]);
}

/**
 * Replaces the backups of each run of a project by that of its files, with the size of all. Keeps the order.
 */
export function joinRuns<One extends InRepository>(backups: readonly One[]): One[] {
  const projectRuns = new Set(backups.filter(({ type }) => type === 'project').map(runKeyOf));
  const totals = new Map<string, Pick<Backup, 'addedBytes' | 'fileCount' | 'sizeBytes'>>();
  for (const backup of backups) {
    const { addedBytes = 0, fileCount = 0, sizeBytes = 0 } = totals.get(runKeyOf(backup)) ?? {};
    totals.set(runKeyOf(backup), {
      addedBytes: addedBytes + backup.addedBytes,
      fileCount: fileCount + backup.fileCount,
      sizeBytes: sizeBytes + backup.sizeBytes,
    });
  }
  return backups.flatMap((backup) => {
    const defect = backup.defect ?? (backup.emptied === undefined ? undefined : 'emptied');
    if (backup.type === 'project')
      return { ...backup, ...totals.get(runKeyOf(backup)), ...(defect && { defect }) };
    return projectRuns.has(runKeyOf(backup)) ? [] : backup;
  });
}

/** Returns the digits of an ID that users see. */
export function shortId({ id }: Pick<Backup, 'id'>): string {
  return id.slice(0, 8);
}

/** Formats a time so that `--at` takes it. */
export function timeOf(time: string | number): string {
  return `${new Date(time).toISOString().slice(0, 19)}Z`;
}

/** Returns a backup whose `fileCount` has only the user's files, and not its description. */
export function asShown<One extends Backup>(backup: One): One {
  return { ...backup, fileCount: Math.max(0, backup.fileCount - 1) };
}

/** Says what to write instead, if a user has given the ID of a backup in place of a name. Otherwise null. */
export function describeId(backups: readonly Backup[], typed: string): string | null {
  const found = /^[0-9a-f]{8,}$/.test(typed) ? backups.find(({ id }) => id.startsWith(typed)) : undefined;
  if (found === undefined) return null;
  const subject = found.type === 'project' ? `--project ${found.name}` : found.name;
  return `${typed} is the ID of a backup, not a name. To see its files: docker openebs backup browse ${subject} --at ${typed}`;
}
