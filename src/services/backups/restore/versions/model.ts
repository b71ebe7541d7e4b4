/** What `backup find` and the plugin tell each other. */
import { z } from 'zod';
import type { SavedPlace } from '../../format.js';

export const versionsRequestShape = z.strictObject({
  project: z.string(),
  /** In any form that path-search.ts takes. */
  path: z.string().min(1),
  /** That of the user. */
  workingDirectory: z.string().startsWith('/'),
  /** Looks only there, and in no backup. */
  snapshot: z.string().optional(),
});
export type VersionsRequest = z.infer<typeof versionsRequestShape>;

/** What one snapshot or backup has at a path. */
export interface Version {
  readonly source: 'snapshot' | 'backup';
  /** The name of the snapshot, or the first 8 digits of the ID of the backup. */
  readonly id: string;
  readonly repository?: string | undefined;
  /** When that was taken, RFC 3339. */
  readonly time: string;
  /** `file`, `dir`, `symlink` or another word of restic. */
  readonly type: string;
  readonly sizeBytes: number;
  /** The copies of Compose files have none. */
  readonly modifiedAt?: string | undefined;
}

export interface Versions {
  /** The newest is first. */
  readonly versions: readonly Version[];
  /** Where it could not look. */
  readonly problems: readonly string[];
}

/** Where a path of a project is now. */
export interface Located {
  readonly project: string;
  /** Missing in a volume that is mounted at no path. */
  readonly hostPath: string | undefined;
  /** Missing for a file of the definition that is in no place. */
  readonly place: SavedPlace | undefined;
  /** All places of the project, on which the names of their backups depend. */
  readonly places: readonly SavedPlace[];
  /** In that place. Begins with `/`. */
  readonly path: string;
}
