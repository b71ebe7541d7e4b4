/**
 * The results of the last runs for a subject of backups: a volume or a project. The repository is the source
 * of truth, so a summary can keep a backup, but never removes one.
 */
import { z } from 'zod';

/** One backup in its repository. */
export const knownBackup = z.object({
  /** The ID that restic has given it. */
  id: z.string(),
  /** Name of the repository. */
  repository: z.string(),
  /** The moment whose data it has, RFC 3339. */
  at: z.string(),
});

export type KnownBackup = z.infer<typeof knownBackup>;

/** When (RFC 3339) and why a run has failed. */
export const failedRun = z.object({ at: z.string(), reason: z.string() });

/** The fields that the records of volumes and of projects have in common. */
export const summaryShape = z.object({
  /** The last one that succeeded, or the one from which a volume was restored. For a project, its files. */
  last: knownBackup.optional(),
  /** The former `last`, which its repository no longer has. It counts only while there is no `last`. */
  lost: knownBackup.optional(),
  /** Missing once a backup has succeeded again. */
  failure: failedRun.extend({ project: z.string().optional() }).optional(),
  /** The first 8 digits of the ID of each backup that the last successful proof has restored. */
  lastProven: z.array(z.string()).optional(),
  /** When the user has last said that no files are missing, RFC 3339. */
  releasedAt: z.string().optional(),
  /** Why its schedule could not remove old backups, and in how many runs in a row. */
  retentionFailure: failedRun.extend({ count: z.int() }).optional(),
});

/** A proof is the verification of a volume, or the rehearsal of a project. */
export interface Summary extends z.infer<typeof summaryShape> {
  /** When a proof has last succeeded, RFC 3339. */
  readonly verifiedAt?: string | undefined;
  /** Missing once a proof has succeeded again. */
  readonly verifyFailure?: (Failure & { readonly lacksRoom?: boolean | undefined }) | undefined;
}

export type Failure = z.infer<typeof failedRun>;

/** Each host keeps all records in memory, and restic's errors can be very long. */
export const MAX_REASON_LENGTH = 1000;

export function failureOf(reason: string): Failure {
  return { at: new Date().toISOString(), reason: reason.slice(0, MAX_REASON_LENGTH) };
}

/** Returns the summary after a removal of old backups, which has failed for this reason unless it is null. */
export function withRetentionEnd<One extends Summary>(summary: One, reason: string | null): One {
  if (reason === null) return { ...summary, retentionFailure: undefined };
  const count = (summary.retentionFailure?.count ?? 0) + 1;
  return { ...summary, retentionFailure: { ...failureOf(reason), count } };
}
