/**
 * The keys of backups in shared state, and their small records. repositories/ has the record of a repository.
 */
import { z } from 'zod';
import { type Codec, codec } from '../../cluster/state/codec.js';
import { keys } from '../../cluster/state/keys.js';
import type { RecordCache } from '../../cluster/state/record-cache.js';
import { decodeAll } from '../../volumes/records/known-volumes.js';
import { optionFields } from './volume-fields.js';

export const backupKeys = {
  /** Default schedule and repository for the backups of volumes. */
  backupDefault: `${keys.root}backup-default`,
  /** When a host has last begun to delete unused data in a repository. */
  prune: (repositoryId: string) => `${keys.root}prunes/${repositoryId}`,
  /** Exists while a repository refuses to remove old backups. */
  appendOnly: (repositoryId: string) => `${keys.root}append-only/${repositoryId}`,
  /** A place for backups, with its secrets. */
  repository: (name: string) => `${keys.root}repositories/${name}`,
  repositories: `${keys.root}repositories/`,
  /** Has a key for each host, with the last runs for its projects. */
  projectBackups: `${keys.root}project-backups/`,
} as const;

/** Its options apply to each volume that does not set them itself. */
export const backupDefaultRecord = codec('backup default', {
  ...optionFields,
  /** When a user has last changed it, RFC 3339. */
  since: z.string(),
});

export type BackupDefaultRecord = typeof backupDefaultRecord extends Codec<infer Value> ? Value : never;

export const pruneRecord = codec('prune', { at: z.string() });

/** `backups` is how many the repository had at its last refusal. */
export const appendOnlyRecord = codec('append-only', { backups: z.int() });

/** This host's copy of shared state. */
export interface CachedRecords {
  readonly cache: RecordCache;
}

/** Returns the cluster's default from memory; null if no user has set one, or if it is damaged. */
export function knownDefault({ cache }: CachedRecords): BackupDefaultRecord | null {
  const entry = cache.get(backupKeys.backupDefault);
  return decodeAll(backupDefaultRecord, entry ? [entry] : [])[0] ?? null;
}

export function knownRepositoryNames({ cache }: CachedRecords): string[] {
  return cache.list(backupKeys.repositories).map(({ key }) => key.slice(backupKeys.repositories.length));
}
