/** What a service shows in the output of the core's commands, and in the dashboard. */
import type { AdminClient } from '../admin/client.js';
import type { VolumeMessage } from '../admin/messages.js';

import type { DashboardPart } from './dashboard/part.js';
import type { Fact } from './output/table.js';
import type { HasStatus } from '../admin/status/documents.js';

export interface ServiceViews extends HasStatus {
  /** For `volume ls`. */
  readonly volumeColumns?: readonly VolumeColumn[];
  /** For `volume inspect --pretty`. */
  readonly volumeFacts?: (volume: VolumeMessage) => readonly Fact[];
  readonly dashboard?: DashboardPart;
  /**
   * What a user must know before this host is retired, one line each.
   * @throws Failure if the host could not leave its cluster
   */
  readonly notesOnLeaving?: (admin: AdminClient, node: string) => Promise<string[]>;
}

export interface VolumeColumn {
  readonly title: string;
  readonly textOf: (volume: VolumeMessage) => string;
}
