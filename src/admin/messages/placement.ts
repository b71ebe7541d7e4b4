/** Messages about where volumes are stored. */
import type { RankedHost } from '../../cluster/scheduler/scheduler.js';

/** POST /v1/schedule. Shows where a volume would be stored, without creating it. */
export interface ScheduleRequest {
  readonly name: string;
  /** Options as in `docker volume create -o`. */
  readonly options: Readonly<Record<string, string>>;
}

/** The answer to a ScheduleRequest. */
export interface ScheduleMessage {
  /** All hosts of the cluster: the best one first, and those that cannot store the volume last. */
  readonly hosts: readonly RankedHost[];
}

/** GET /v1/placement shows the cluster's default placement of volumes. POST with the same message changes it. */
export interface PlacementMessage {
  /** Options as in the setting PLACEMENT; empty if there is no default. */
  readonly options: string;
}
