/** Messages about repositories and the backups in them. */
import type { Backup } from '../../services/backups/format.js';
import type { RepositoryView } from '../../services/backups/repositories/repository-service.js';

/** A repository, without its secrets. */
export type RepositoryMessage = RepositoryView;

/** GET /v1/repositories, the default one first. */
export interface RepositoriesMessage {
  readonly repositories: readonly RepositoryMessage[];
}

/** POST /v1/repositories */
export interface AddedRepositoryMessage {
  /** Null if there is no repository at the URL, and the request has not asked to create one. */
  readonly repository: RepositoryMessage | null;
}

/** A backup, with the name of its repository. */
export interface BackupMessage extends Backup {
  readonly repository: string;
  /** It does not expire, because its volume has shrunk sharply. */
  readonly isKept: boolean;
}

/** GET /v1/repositories/backups, the oldest first. */
export interface RepositoryBackupsMessage {
  readonly backups: readonly BackupMessage[];
  /** Why repositories could not be read. */
  readonly problems: readonly string[];
}
