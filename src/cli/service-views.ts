/** What a service shows in the output of the core's commands, and in the dashboard. */
import type { VolumeMessage } from '../admin/messages.js';
import type { DashboardPart } from './dashboard/part.js';
import type { Fact } from './output/table.js';
import type { StatusPart, StatusSources } from './status/finding.js';

export interface ServiceViews {
  /** Its part of `status`. The dashboard shows the same findings. */
  readonly readStatus?: (sources: StatusSources) => Promise<StatusPart>;
  /** What users call the tasks and problems that the service reports in `/v1/health`. */
  readonly taskNames?: Readonly<Record<string, string>>;
  /** For `volume ls`. */
  readonly volumeColumns?: readonly VolumeColumn[];
  /** For `volume inspect --pretty`. */
  readonly volumeFacts?: (volume: VolumeMessage) => readonly Fact[];
  readonly dashboard?: DashboardPart;
}

export interface VolumeColumn {
  readonly title: string;
  readonly textOf: (volume: VolumeMessage) => string;
}

/** Joins the `taskNames` of all services. */
export function taskNamesOf(services: readonly ServiceViews[]): Readonly<Record<string, string>> {
  return Object.fromEntries(services.flatMap(({ taskNames = {} }) => Object.entries(taskNames)));
}
