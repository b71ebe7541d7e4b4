/** The model of a project. The README of this service says who writes each part. */
import type { Definition } from './definition.js';
import type { Scan } from '../places/scan.js';
import type { Place } from './place.js';
import type { ProjectState } from './state.js';

/** A project of this host. Its definition contains secrets. */
export interface Project {
  /** What Compose has created, and from which files. Snapshots, backups, moves and standbys carry it. */
  readonly definition: Definition;
  /** Its identity, and what root has agreed to. */
  readonly state: ProjectState;
  /** Where it keeps data. They follow from the definition and the state. */
  readonly places: readonly Place[];
  /** By the source of a place. Empty unless the caller has asked for a scan. */
  readonly scans: ReadonlyMap<string, Scan>;
}
