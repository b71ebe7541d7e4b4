/** The one way in which a later service takes part in projects. */
import type { Ctx } from '../../context.js';
import type { AdminRoute } from '../../admin/route.js';
import type { Parent } from '../../cluster/state/operation-record.js';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { ProjectRecord } from './hosts/records.js';
import type { Finding } from '../../lib/finding.js';

/** What a later service, such as backups, adds to projects. */
export interface ProjectExtension {
  /**
   * The options that `project protect -o` takes for it. Each returns the value to store, or throws
   * `invalid_argument`.
   */
  readonly options?: Readonly<Record<string, (text: string) => string>>;
  /** Those that `project protect --pool` sets for a pool of all hosts, unless the user gives them. */
  readonly optionsInSharedPool?: Readonly<Record<string, string>>;
  /** Rejects with the remedy if this host could not keep what `project protect` is about to promise. */
  rejectIfUnable?(project: ProjectRecord): Promise<void>;
  /** Begins the backup with which `project protect` ends, unless the project needs none now. */
  readonly beginFirstBackup?: (ctx: Ctx, project: string, parent: Parent) => Promise<OperationRecord | null>;
  /** True if a project of this host is a copy of another one. */
  readonly isCopy?: (project: string) => Promise<boolean>;
  /** True if a schedule of this openebs volume keeps its data. */
  keepsVolume?(name: string): boolean;
  /** Takes over what it knows about a project that has moved here from this node, which may leave soon. */
  takeOver?(ctx: Ctx, project: string, from: string): Promise<void>;
  reportOn?(project: ProjectRecord): ExtensionReport;
  /** Called when this host has changed or withdrawn the record of a project. */
  readonly onRecord?: (project: string) => void;
  /** Those of its routes that a command on another host may call for a project of this one. */
  readonly routes?: readonly AdminRoute[];
  /** The kind of its operations that lock the projects that their parameters name. */
  readonly lockingKind?: string;
  /** What it moves away after the volumes when this host is retired. The name follows "moving". */
  readonly retirement?: { readonly name: string; readonly begin: BeginChild };
  /** Returns lines for the plan of `project protect`, which is about to set these options. */
  warningsOnProtection?(
    ctx: Ctx,
    project: string,
    options: Readonly<Record<string, string>>,
  ): Promise<ExtensionReport['facts']>;
  /** Returns why a project in these networks should not come to this host. Each follows "host NAME ". */
  readonly networkBlockers?: (networks: readonly string[]) => readonly string[];
  readonly failover?: FailoverHooks;
}

/** What a move needs to know if one of its hosts is lost. Hosts are given by their IDs. */
export interface FailoverHooks {
  /** Returns the host that has taken the project from this one; null if none has. */
  successorOf(ctx: Ctx, project: string): Promise<string | null>;
  /** True until a host that has lost the project has removed its containers. It answers from memory. */
  isEvictedFrom(project: string, node: string): boolean;
  /** True if `takeBack` would succeed. It answers from memory. */
  mayTakeBack(project: string, from: string): boolean;
  /**
   * Makes a lost host remove the project when it returns, so that this one can run it. False if it cannot.
   */
  takeBack(ctx: Ctx, project: string, from: string): Promise<boolean>;
}

/** What `facts` say, for scripts. Times are RFC 3339. A field is null if the project has no such thing. */
export interface ProjectValues {
  readonly backupSchedule?: string | null;
  /** The ID, the time and the repository of the last backup that has succeeded. */
  readonly lastBackupId?: string | null;
  readonly lastBackupAt?: string | null;
  readonly lastBackupIn?: string | null;
  /** Null again once a backup has succeeded. */
  readonly backupFailedAt?: string | null;
  readonly rehearsalSchedule?: string | null;
  readonly lastRehearsalAt?: string | null;
  /** The name of a host. */
  readonly standby?: string | null;
}

export interface ExtensionReport {
  /** True if it runs for the project by a schedule. */
  readonly isPromised: boolean;
  /** Lines for `project inspect`. */
  readonly facts: readonly (readonly [name: string, value: string])[];
  readonly values?: ProjectValues;
  /** What it lacks to keep its promise, with the remedy. Then only a person may protect the project. */
  readonly objection?: string;
  readonly gaps: readonly Finding[];
  /** Its other problems, such as a run that has failed. */
  readonly problems: readonly Finding[];
}

/** Returns the ID of the operation that does the work, or null if there is none to do. */
export type BeginChild = (ctx: Ctx, parent: Parent) => Promise<string | null>;
