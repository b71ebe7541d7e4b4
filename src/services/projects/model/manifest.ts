/**
 * What a project snapshot keeps besides the snapshots of its volumes. It contains secrets: it never goes into
 * shared state or a log.
 */
import { z } from 'zod';
import { definitionShape, type SavedVolume, savedVolumeShape } from './definition.js';
import { updateShape } from './update.js';
import { Format } from '../../../lib/formats/format.js';

const savedDirectoryShape = z.object({
  /** The source of the place. */
  path: z.string(),
  realPath: z.string(),
  /** A tar archive in base64. Null, only in the kind `rollback`: the path did not exist. */
  archive: z.string().nullable(),
});
/** The copy of a small directory or a single file to which containers write. */
export type SavedDirectory = z.infer<typeof savedDirectoryShape>;

export const manifestShape = definitionShape.extend({
  schema: z.literal(1),
  /** The snapshots of its volumes have the same name. */
  name: z.string(),
  /** That of the project (`ProjectState`). Without volumes, nothing else tells it from another one. */
  lineage: z.string().optional(),
  /** Orders the snapshots of a project, because the clock can be set back. */
  sequence: z.int(),
  /** update: taken when an update began. rollback: the state that a rollback has replaced. */
  kind: z.enum(['manual', 'update', 'schedule', 'rollback']),
  /** Only for the kind `update`. */
  update: updateShape.optional(),
  /** Only for the kind `rollback`: the snapshot to which it went, and which half it left as it was. */
  rollback: z
    .object({ snapshot: z.string(), keepData: z.boolean(), dataOnly: z.boolean().optional() })
    .optional(),
  /** Only for the kind `schedule`: the periods for which it counts, such as `daily`. */
  periods: z.array(z.string()).readonly().optional(),
  /** RFC 3339. */
  createdAt: z.string(),
  /**
   * Users see only complete ones. The others tell the next process what to clean up, or for a pending one of
   * an update, what to complete.
   */
  state: z.enum(['draft', 'pending', 'complete', 'removing']),
  /**
   * Only for the kind `rollback`: the volumes that the rollback brought back into the project, under their
   * names at that time. They also have a snapshot of this name, but are not part of the state that this
   * manifest describes. One without an ID is a local volume, and has no snapshot.
   */
  incoming: z.array(savedVolumeShape).optional(),
  /**
   * Only in the kind `rollback`: the volumes whose data an earlier attempt has rolled back already. They get
   * no snapshot.
   */
  finished: z.array(savedVolumeShape).optional(),
  directories: z.array(savedDirectoryShape).optional(),
  /** What a rollback cannot bring back, for users. */
  notes: z.array(z.string()),
  /** Those of `notes` that are about data. */
  notesOnPlaces: z.array(z.string()).optional(),
  /** The places to which its containers write, and that keep their newer data in a rollback. */
  leftBehind: z.array(z.string()).optional(),
});
/** A project snapshot: the definition at that time, and when and why it was taken. */
export type Manifest = z.infer<typeof manifestShape>;
export const manifestFormat = new Format('project snapshot', manifestShape);

/** The two states of a rollback. */
export interface RollbackStates {
  readonly target: Manifest;
  /** The project as it was when the rollback began. */
  readonly kept: Manifest;
}

/** Returns the small directories that a rollback to this snapshot restores. */
export function existingDirectories({ directories = [] }: Manifest): SavedDirectory[] {
  return directories.filter(({ archive }) => archive !== null);
}

/** Returns the openebs volumes that have a snapshot with the name of the manifest. */
export function volumesWithSnapshot({
  volumes,
  incoming = [],
}: Pick<Manifest, 'volumes' | 'incoming'>): SavedVolume[] {
  return [...volumes, ...incoming].filter(({ id, lacksSnapshot }) => id !== null && lacksSnapshot !== true);
}
