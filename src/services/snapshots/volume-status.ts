import type { Finding } from '../../lib/finding.js';
import type { SnapshotSummary } from './volume-fields.js';

declare module '../../volumes/requests/volume-service.js' {
  /** What snapshots add to `docker volume inspect`. */
  interface VolumeStatus {
    /** The option `snapshots`. */
    readonly snapshotSchedule?: string;
    /** When and why its schedule has taken no snapshot; missing: it has taken the last one that was due. */
    readonly skippedSnapshot?: string;
    /** Missing unless its scheduled snapshots hold writers for nearly as long as they may, or longer. */
    readonly longSnapshotHold?: Finding;
    /** Number of its snapshots. This and the next two are missing if it has none. */
    readonly snapshots?: number;
    /** Name of the snapshot that was taken last. */
    readonly lastSnapshot?: string;
    /** RFC 3339. */
    readonly lastSnapshotAt?: string;
    /**
     * Scheduled snapshots that do not expire, because the files have shrunk sharply after them; missing:
     * none.
     */
    readonly snapshotDrops?: NonNullable<SnapshotSummary['drops']>;
  }
}
