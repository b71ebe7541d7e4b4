/**
 * What the server of the dashboard sends to its page. Hosts have their names, and times are in the format of
 * RFC 3339.
 */
import type { OperationMessage, VolumeMessage } from '../../admin/messages.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { Finding } from '../status/finding.js';

/** GET /api/overview */
export interface Overview {
  /** The time of this host in milliseconds since 1970. Ages do not depend on the clock of the browser. */
  readonly nowMs: number;
  readonly version: string;
  readonly layout: Layout;
  readonly findings: readonly Finding[];
  readonly hosts: readonly HostCard[];
  readonly cephPools: readonly SharedPoolCard[];
  readonly volumes: readonly VolumeRow[];
  readonly trash: readonly DeletedVolumeView[];
  /** This and the next are null while etcd does not answer. */
  readonly projects: readonly ProjectRow[] | null;
  readonly operations: readonly OperationRow[] | null;
  readonly projectColumns: readonly ProjectColumn[];
}

/** What the services add to the page. It does not change while the dashboard runs. */
export interface Layout {
  readonly times: readonly ShownTime[];
  readonly actions: readonly VolumeAction[];
  readonly histories: readonly HistorySource[];
  readonly commands: readonly VolumeCommand[];
}

/** A time that volumes have in `VolumeRow.times`. */
export interface ShownTime {
  readonly title: string;
  /** The table of volumes shows it, and the table of projects shows the oldest among their volumes. */
  readonly isColumn: boolean;
  /** The view of one volume shows it. */
  readonly isFact: boolean;
}

/** A button in the view of a volume. It must not destroy data. */
export interface VolumeAction {
  readonly label: string;
  /** POST /api/REQUEST?volume=NAME */
  readonly request: string;
  /** Shown in its dialog. */
  readonly text?: string;
  /** GET /api/COST?volume=NAME answers with a `Cost`, which the dialog shows. */
  readonly cost?: string;
}

/** One kind of entries in the timeline of a volume. */
export interface HistorySource {
  /** Their name in the plural. GET /api/THINGS?volume=NAME answers with a `VolumeHistory`. */
  readonly things: string;
  /** Comes before the name of an entry. */
  readonly label: string;
  readonly tone: Tone;
  readonly everyMs: number;
}

/** A command that the view of a volume offers for copying. */
export interface VolumeCommand {
  readonly purpose: string;
  /** The arguments of `docker openebs`. */
  readonly words: readonly string[];
}

/** In the words of a `VolumeCommand`, the page replaces this with the name of the volume. */
export const VOLUME = '{volume}';

/** In the text of a `Fallback`, the page replaces this with the age of its time. */
export const AGE = '{age}';

/** Each tone has a colour and a sign, for people who cannot tell the colours apart. */
export type Tone = 'good' | 'warn' | 'bad' | 'busy';

/** A host. Its volumes are those with its ID in `status.node`. */
export interface HostCard {
  readonly id: string;
  readonly name: string;
  readonly isSelf: boolean;
  readonly isWell: boolean;
  /** For example `unavailable 3 min, drained`. */
  readonly state: string;
  readonly pools: readonly PoolUsage[];
  /** The named volumes of Docker's own driver; null: unknown. */
  readonly localVolumes: readonly string[] | null;
}

/** A pool. Both numbers are 0 if they are unknown. */
export interface PoolUsage {
  readonly name: string;
  readonly sizeBytes: number;
  readonly freeBytes: number;
}

export interface SharedPoolCard extends PoolUsage {
  /** Only for a replicated pool: its copies, and whether a host may be rebooted. */
  readonly state?: string | undefined;
}

/** A copy of a volume outside of its pool, and what would be lost if the user had to restore from it. */
export interface Fallback {
  readonly tone: Tone;
  /** The page groups volumes by this text, and shows the oldest time of each group. */
  readonly text: string;
  /** When the copy was made. */
  readonly time: string;
}

/** What the services say about a volume. */
export interface VolumeNotes {
  /** By the title in `Layout.times`. */
  readonly times: Readonly<Record<string, VolumeTime>>;
  readonly problems: readonly string[];
  /** By the `things` of a history. When this changes, the page reads that history at once. */
  readonly historyVersions: Readonly<Record<string, string>>;
  /** Null: it has no copy. */
  readonly fallback: Fallback | null;
}

export interface VolumeTime {
  /** Undefined: never. */
  readonly time: string | undefined;
  /** A word or two for a badge. */
  readonly problem?: string | undefined;
}

/** A volume, and who uses it. */
export interface VolumeRow extends Pick<VolumeMessage, 'name' | 'createdAt' | 'status'>, VolumeNotes {
  readonly containers: readonly string[];
  readonly projects: readonly string[];
}

/** A Compose project on one host, or a single container for which a service reports something. */
export interface ProjectRow {
  readonly name: string;
  readonly kind: 'project' | 'container';
  readonly host: string;
  readonly containers: number;
  readonly volumes: readonly string[];
  /** Compose has also created a volume of Docker's own driver for it. */
  readonly hasLocalVolume: boolean;
  /** By the title of a `ProjectColumn`. */
  readonly texts: Readonly<Record<string, string>>;
}

/** A column that a service adds to the table of projects. */
export interface ProjectColumn {
  readonly title: string;
  /** Shown for a project that has no text in this column, with the hint as a tooltip. */
  readonly empty: string;
  readonly hint: string;
}

export interface OperationRow extends OperationMessage {
  readonly details: string;
}

/** GET /api/events, the newest first. Each has its time, host, type, action, object and attributes. */
export type EventRows = readonly (readonly string[])[];

/** See `HistorySource`. */
export interface VolumeHistory {
  readonly points: readonly PointInTime[];
  /** Why some may be missing. */
  readonly problems: readonly string[];
}

/** A state to which a volume can return. */
export interface PointInTime {
  readonly name: string;
  readonly time: string;
  readonly details: string;
  /** The arguments of `docker openebs` that return the volume to it. */
  readonly command: readonly string[];
}

/** How long an action makes the writers of a volume wait. */
export interface Cost {
  readonly text: string;
  /** Writers would wait for so long that the request needs the parameter `yes`. */
  readonly needsConsent: boolean;
}
