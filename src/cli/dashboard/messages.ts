/**
 * What the server of the dashboard sends to its page. Hosts have their names, and times are in the format of
 * RFC 3339.
 */
import type { OperationMessage, VolumeMessage } from '../../admin/messages.js';
import type { DeletedVolumeView } from '../../volumes/trash/deleted-volumes.js';
import type { Finding } from '../../lib/finding.js';
import type { ApplicationFacts } from '../application-facts.js';

/** GET /api/overview */
export interface Overview {
  /** The time of this host in milliseconds since 1970. Ages do not depend on the clock of the browser. */
  readonly nowMs: number;
  readonly version: string;
  readonly layout: Layout;
  /** The first line of `status`. */
  readonly verdict: string;
  /** Counts the applications that nothing protects. Empty if there is none. */
  readonly unprotected: string;
  readonly problems: readonly ProblemCard[];
  readonly hosts: readonly HostCard[];
  readonly cephPools: readonly SharedPoolCard[];
  readonly volumes: readonly VolumeRow[];
  readonly trash: readonly DeletedVolumeView[];
  /** This and the next are null while etcd does not answer. */
  readonly applications: readonly ApplicationRow[] | null;
  readonly operations: readonly OperationRow[] | null;
}

/** What the services add to the page. */
export interface Layout {
  readonly times: readonly ShownTime[];
  /** The titles of what can bring an application back, such as undo and backups. */
  readonly safeguards: readonly string[];
  readonly actions: readonly Action[];
  readonly histories: readonly HistorySource[];
  /** For the view of a volume. */
  readonly commands: readonly ShownCommand[];
  readonly pages: readonly ServicePage[];
}

/** A time that volumes have in `VolumeRow.times`. */
export interface ShownTime {
  readonly title: string;
  /** The table of volumes shows it. */
  readonly isColumn: boolean;
  /** The view of one volume shows it. */
  readonly isFact: boolean;
}

/** Something that has a view of its own. */
export interface Subject {
  readonly kind: 'project' | 'container' | 'volume' | 'host';
  readonly name: string;
  /** Only for a project or a container: two hosts can use the same name. */
  readonly host?: string;
}

/** What decides whether the buttons and commands of a volume or an application can work. */
export interface SubjectState {
  /** Why its data cannot be reached, such as `host b is unavailable`. No button works then. */
  readonly blocker: string | null;
  /** The `request` of an action -> another reason why it cannot work. */
  readonly disabled: Readonly<Record<string, string>>;
}

export type Query = Readonly<Record<string, string>>;

/** A button that runs a command with its question: POST /api/runs?command=NAME&… answers with an `id`. */
export interface RunButton {
  readonly label: string;
  /** What it acts on, for the title of its dialog. */
  readonly subject: string;
  /** Has `command`, which is `remedy` or a name in `ServiceActions.pageCommands`. */
  readonly query: Query;
  /** Further parameters, which the page first asks the user for, such as `SIZE`. */
  readonly blanks?: readonly string[] | undefined;
}

/** GET /api/run?id=ID */
export interface RunState {
  /** What the command has printed so far. */
  readonly text: string;
  /** It waits for POST /api/answer?id=ID&yes=true. */
  readonly question: string | null;
  /** Null until it has ended. */
  readonly result: { readonly isSuccess: boolean; readonly text: string } | null;
}

/**
 * GET /api/backup-files, with `PointInTime.files` and a `path`. GET /api/backup-file has the content of one.
 */
export type FileList = readonly {
  readonly path: string;
  readonly type: string;
  readonly sizeBytes: number;
}[];

/** A button. It must not destroy data. */
export interface Action {
  readonly label: string;
  readonly kind: 'volume' | 'project';
  /** POST /api/REQUEST?volume=NAME, or ?project=NAME&host=HOST */
  readonly request: string;
  /** Shown in its dialog. */
  readonly text?: string;
  /** GET /api/COST with the same query answers with a `Cost`, which the dialog shows. */
  readonly cost?: string;
}

/** The answer to the request of an `Action`. */
export interface BegunAction {
  /** That of its operation. Missing if the work is done. */
  readonly id?: string | undefined;
}

/** A request that the page repeats. */
export interface Polling {
  readonly everyMs: number;
  /** The page repeats it at once when an operation of these kinds ends. Default: of any kind. */
  readonly changedBy?: readonly string[];
}

/** One kind of entries in a timeline. */
export interface HistorySource extends Polling {
  /**
   * Their name in the plural. GET /api/THINGS?volumes=A,B answers with a `History`. For a project, the query
   * also has `project` and `host`.
   */
  readonly things: string;
  /** They are stored with the data, so nobody can list them while that is unavailable. */
  readonly needsData: boolean;
}

/** A view of a service, which consists of tables. */
export interface ServicePage {
  readonly title: string;
  readonly tables: readonly TableSource[];
}

export interface TableSource extends Polling {
  readonly title: string;
  /** GET /api/REQUEST answers with a `Listing`. */
  readonly request: string;
  /** Shown instead of a table without rows. */
  readonly empty: string;
}

export interface Listing {
  /** Each has its cells by the titles of the columns. */
  readonly rows: readonly Readonly<Record<string, Cell>>[];
  /** Why some may be missing. */
  readonly problems: readonly string[];
}

/** A short text in a table. */
export interface Cell {
  readonly text: string;
  /** A second line. */
  readonly detail?: string | undefined;
  /** For `AGE` in either line. */
  readonly time?: string | undefined;
  /** `absent`: the text says that something does not exist, which is no problem. */
  readonly tone?: Tone | 'absent' | undefined;
  /** The text links to it. */
  readonly subject?: Subject;
}

/** A command that a view offers for copying. */
export interface ShownCommand {
  readonly purpose: string;
  /** The arguments of `docker openebs`. */
  readonly words: readonly string[];
}

/** In the words of a `ShownCommand`, the page replaces this with the name of the volume. */
export const VOLUME = '{volume}';

/** In a `Cell` or a `Fallback`, the page replaces this with the distance of its time from now: `3 h`. */
export const AGE = '{age}';

/** A problem or a note of `status`. */
export interface ProblemCard extends Pick<
  Finding,
  'code' | 'key' | 'level' | 'meanwhile' | 'object' | 'remedies' | 'todo' | 'what'
> {
  /** For example `wiki is down`. May be empty. */
  readonly lead: string;
  readonly consequences: readonly string[];
  readonly subjects: readonly Subject[];
  /** Those of its remedies that the dashboard can run. */
  readonly runs: readonly RunButton[];
}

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
  readonly disabled: SubjectState['disabled'];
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
export interface VolumeRow
  extends Pick<VolumeMessage, 'name' | 'createdAt' | 'status'>, VolumeNotes, SubjectState {
  readonly containers: readonly string[];
  readonly applications: readonly Subject[];
}

/** A Compose project on one host, or a container outside of any project that has a volume. */
export interface ApplicationRow extends Subject, SubjectState, ApplicationFacts {
  readonly kind: 'project' | 'container';
  readonly host: string;
  /** `down`: a problem keeps it from working. `unknown`: the plugin of its host does not report. */
  readonly state: 'running' | 'partly running' | 'stopped' | 'down' | 'unknown';
  /** It gets snapshots or backups without a command. */
  readonly hasSafeguard: boolean;
  readonly containers: readonly string[];
  /** Those of its containers that do not run, except those that are meant to end. */
  readonly stopped: readonly string[];
  readonly volumes: readonly string[];
  /** By the title in `Layout.safeguards`. */
  readonly safeguards: Readonly<Record<string, Cell>>;
  readonly gaps: readonly Finding[];
  readonly runs: readonly RunButton[];
  readonly commands: readonly ShownCommand[];
}

export interface OperationRow extends OperationMessage {
  readonly details: string;
}

/** GET /api/events, the newest first. Each has its time, host, type, action, object and attributes. */
export type EventRows = readonly (readonly string[])[];

/** See `HistorySource`. */
export interface History {
  readonly points: readonly PointInTime[];
  /** Why some may be missing. */
  readonly problems: readonly string[];
}

/** A state to which a volume or an application can return. */
export interface PointInTime {
  /** For example `Backup`. */
  readonly label: string;
  readonly tone: Tone;
  readonly name: string;
  readonly time: string;
  readonly details: string;
  readonly wayBack: WayBack;
  /** Replaces `wayBack` while the present data is unavailable. */
  readonly withoutData?: WayBack;
  /** Names the backup, if its files can be listed. */
  readonly files?: Query;
}

export interface WayBack {
  /** What the commands do, or why there are none. */
  readonly text: string;
  /** Each has the arguments of `docker`. */
  readonly commands: readonly (readonly string[])[];
  readonly runs?: readonly RunButton[];
}

/** How long an action makes the writers of a volume wait. */
export interface Cost {
  readonly text: string;
  /** Writers would wait for so long that the request needs the parameter `yes`. */
  readonly needsConsent: boolean;
}
