/** The JSON of the commands for projects. */
import {
  boolean,
  byOption,
  enumOf,
  extended,
  list,
  map,
  maybe,
  message,
  messages,
  named,
  number,
  object,
  partial,
  string,
  strings,
} from '../../../cli/json/shape.js';
import { orPlan } from '../../../cli/json/common.js';
import { applicationJson } from '../../../cli/json/status.js';
import type { SavedImage } from '../../../docker/saved-container.js';
import type { ProjectInspection } from '../inspection.js';
import type { Place } from '../model/place.js';
import type { Protection } from '../model/state.js';
import type {
  FileView,
  ProjectSnapshotView,
  RollbackPlan,
  ServiceChange,
  SnapshotSummary,
} from '../project-requests.js';
import type { OriginalView } from '../protection/originals.js';
import type { ProtectionPlan } from '../protection/planner.js';
import type { Finding } from '../../../lib/finding.js';
import { findingJson } from '../../../cli/json/common.js';

export const projectRowJson = extended(applicationJson, { project: string });

const snapshotSummary = named<SnapshotSummary>('snapshot summary', {
  name: string,
  kind: enumOf('manual', 'schedule', 'update', 'rollback'),
  createdAt: string,
  update: maybe(
    object<NonNullable<SnapshotSummary['update']>>({
      services: strings,
      isLate: boolean,
      count: maybe(number),
      failure: maybe(message),
    }),
  ),
});

const file = object<FileView>({ path: string, realPath: maybe(string), isOutside: boolean });

export const projectSnapshotJson = named<ProjectSnapshotView>('project snapshot', {
  ...snapshotSummary.fields,
  sequence: number,
  rollback: maybe(
    object<NonNullable<ProjectSnapshotView['rollback']>>({
      snapshot: string,
      keepData: boolean,
      dataOnly: maybe(boolean),
    }),
  ),
  version: string,
  volumes: strings,
  images: strings,
  files: list(file),
  directories: strings,
  boundPaths: strings,
  leftBehind: strings,
  notes: messages,
});

export const projectSnapshotRowJson = extended(projectSnapshotJson, {
  snapshot: string,
  usable: enumOf('yes', 'no', 'unknown'),
  blockers: messages,
  warnings: messages,
  intactParts: strings,
  whyKept: messages,
});

const image = named<SavedImage>('image', { reference: string, id: string, digest: maybe(string) });

const rollbackPlan = object<Omit<RollbackPlan, 'running'> & { readonly isBegun: boolean }>({
  project: string,
  snapshot: snapshotSummary,
  keepData: boolean,
  dataOnly: boolean,
  isBegun: boolean,
  updates: list(snapshotSummary),
  services: list(
    object<ServiceChange>({ service: string, now: maybe(image), after: maybe(image), stops: maybe(boolean) }),
  ),
  started: strings,
  files: list(extended(file, { action: enumOf('write', 'delete') })),
  volumes: strings,
  directories: strings,
  unchanged: strings,
  refusals: messages,
  warnings: messages,
});

const rollbackResult = object({
  project: string,
  snapshot: string,
  keepData: boolean,
  dataOnly: boolean,
  keptAs: string,
  firstKeptAs: maybe(string),
  volumes: strings,
  unchangedVolumes: strings,
  skippedVolumes: strings,
  setAside: list(object({ name: string, newName: string })),
  changedFiles: strings,
  failedContainers: list(object({ name: string, fault: message })),
});

export const projectRollbackJson = byOption('dryRun', rollbackPlan, rollbackResult);

const place = named<Place>('place', {
  kind: string,
  source: string,
  key: string,
  mounts: list(object({ service: string, target: string, isReadOnly: boolean })),
  isLeftOut: boolean,
  stopsForBackup: boolean,
  isShare: maybe(boolean),
  isSmall: maybe(boolean),
  isOnlyDeclared: maybe(boolean),
  volume: maybe(string),
  database: maybe(string),
  reason: maybe(message),
});

const protection = named<ShownProtection>('protection', {
  since: maybe(string),
  options: map(string),
  kept: strings,
  excluded: strings,
  converted: strings,
  directory: maybe(string),
});

const findings = list(extended<Finding, { isNote?: boolean }>(findingJson, { isNote: maybe(boolean) }));

const project = named<ProjectInspection>('project', {
  name: string,
  host: string,
  home: object({ host: string, directory: string }),
  files: strings,
  protection: maybe(protection),
  undoesUpdates: boolean,
  placesWithoutUndo: strings,
  snapshotSchedule: maybe(string),
  backupSchedule: maybe(string),
  lastBackupId: maybe(string),
  lastBackupAt: maybe(string),
  lastBackupIn: maybe(string),
  backupFailedAt: maybe(string),
  rehearsalSchedule: maybe(string),
  lastRehearsalAt: maybe(string),
  standby: maybe(string),
  places: list(place),
  gaps: findings,
  problems: findings,
  notes: messages,
});

const originals = list(
  named<OriginalView>('original', {
    name: string,
    kind: enumOf('local volume', 'directory'),
    host: string,
    volume: string,
    bytes: number,
    since: string,
    mayBeOnlyCopy: boolean,
  }),
);

export const inspectedProjectJson = extended(project, { originals });

type ShownProtection = Omit<Protection, 'since'> & { readonly since: string | null };

type ShownPlan = Omit<ProtectionPlan, 'protection'> & {
  readonly running: string;
  readonly protection: ShownProtection;
};

/** While an operation protects the project, the plan has only `running`, which is its ID. */
const protectionPlan = object<ShownPlan>({
  running: string,
  isNew: boolean,
  places: list(
    object({ place, volume: maybe(string), reason: maybe(message), bytes: maybe(number), hasMore: boolean }),
  ),
  protection,
  pool: maybe(string),
  createsPool: boolean,
  poolBlocker: maybe(message),
  moved: strings,
  stopped: strings,
  recreated: strings,
  restarted: strings,
});

export const protectedProjectJson = byOption(
  'dryRun',
  partial(protectionPlan),
  extended(project, { isChanged: boolean }),
);

export const unprotectedProjectJson = orPlan(object({ project: string, volumes: strings, originals }));

export const prunedProjectJson = byOption(
  'dryRun',
  object({ project: string, originals }),
  object({ project: string, deleted: originals, failures: messages }),
);

export const acceptedPathsJson = object({
  project: string,
  changes: list(object({ path: string, agreed: maybe(string), now: string })),
  refusals: messages,
  losses: messages,
});

export const restoredFilesJson = orPlan(object({ project: string, files: strings }));

export const movedProjectJson = orPlan(
  object({
    project: string,
    host: string,
    operation: maybe(string),
    notes: messages,
  }),
);
