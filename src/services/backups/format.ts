/**
 * What a backup looks like in a restic repository. Users rely on this format when they restore with plain
 * restic, so changes must be backward compatible.
 *
 * - The backup of a volume is one restic snapshot with the host `VOLUME`. It has the files in `/data`, and
 *   `/openebs/volume.json`.
 * - The backup of a project's files has the host `project-NAME`. It has `/openebs/project.json`, and the same
 *   files below `/files`.
 * - The backup of a directory or a local volume of a project has the host `directory-NAME`. It has the files
 *   in `/data`, and `/openebs/directory.json` says where they were.
 * - Small directories of one run can share a snapshot with the host `directories-PROJECT`. Each is in
 *   `/data/NAME` and `/openebs/NAME`, and has a tag `part=NAME/PERIODS/SEQUENCE/FILES/BYTES`.
 * - So can many small volumes, with the host `volumes-PROJECT`. Each also has a tag
 *   `origin=NAME/LINEAGE/SOURCE`.
 * - A snapshot that has fewer files than its tag `files=N` says is incomplete.
 * - A snapshot with the tag `incomplete=ID` only says that the snapshot with this ID may lack files. Whoever
 *   has the password can add one, so it never keeps a user from a backup.
 * - The backup of a volume has lost its files if it is far smaller than its tag `former-bytes=N` says.
 * - The tag `holes=N` says about how many bytes of a directory were holes of sparse files.
 * - The tags `sparse-list` and `no-sparse-list` say whether a snapshot lists sparse files.
 * - The tag `taken=TIME` is the moment whose data a backup has. restic's own time is that of the upload.
 * - The tag `recovered=CLUSTER/N` says how often the cluster that has made a backup was recovered.
 * - `setup` in a description has the other repositories and the notifications, with their secrets.
 * - Tags say the rest. A volume can be called `project-shop`, so only the tag `type` tells the two apart.
 */
import { z } from 'zod';
import { fileSystems } from '../../config/values.js';
import { AppError } from '../../errors.js';
import { periods as allPeriods } from '../../lib/time-schedule.js';
import { allSharpDrops, isLargeLoss } from '../../lib/sharp-drops.js';
import { Format } from '../../lib/formats/format.js';
import {
  definitionShape,
  deploymentShape,
  placeShape,
  projectStateShape,
  protectionShape,
  type Span,
} from '../projects/front.js';
import { setupShape } from './repositories/saved-setup.js';

/** Where a backup has the files of its volume. */
export const DATA_PATH = '/data';
/** Has the files that the plugin adds to a backup. */
export const OWN_FILES_PATH = '/openebs';
/** Where the backup of a volume has its `VolumeDescription`. */
export const VOLUME_FILE = '/openebs/volume.json';
/** Where the backup of a volume lists its sparse files, if it has any (plugin/roles/BackupFiles.pm). */
export const SPARSE_LIST_FILE = '/openebs/sparse-files';
/** Where the backup of a directory names its project and its path, for users of plain restic. */
export const DIRECTORY_FILE = '/openebs/directory.json';
/** Where the backup of a project has its `ProjectDescription`. */
export const PROJECT_FILE = '/openebs/project.json';
/** The backup of a project has each of its files here, followed by its absolute path. */
export const PROJECT_FILES_PATH = '/files';
/** Each backup of the plugin has this tag. The plugin ignores all other snapshots of a repository. */
export const OWN_TAG = 'openebs';
/**
 * The tag prefix of a snapshot that marks another one as incomplete; the other's ID follows. An append-only
 * repository does not allow deleting it.
 */
export const INCOMPLETE_TAG = 'incomplete=';
/** Begins the tag that says how many regular files a snapshot must have. */
export const FILES_TAG = 'files=';
/** The backup has `SPARSE_LIST_FILE`. */
export const SPARSE_LIST_TAG = 'sparse-list';
/**
 * No backup in the snapshot has that file, which saves each restore a start of restic. A snapshot without
 * either tag may have it.
 */
export const NO_SPARSE_LIST_TAG = 'no-sparse-list';

const existingShape = z.object({
  cluster: z.string(),
  /** Grows each time that the cluster gets older records back. Missing: 0. */
  incarnation: z.int().optional(),
  lineages: z.array(z.string()),
  projects: z.array(z.string()),
});
/** The volumes and the projects that a cluster had at the time of a backup. */
export type Existing = z.infer<typeof existingShape>;

export const volumeDescriptionShape = z.object({
  schema: z.literal(1),
  name: z.string(),
  /** As the user would give them with `-o`, including `size`. */
  options: z.record(z.string(), z.string()),
  /** Docker's labels of the volume. */
  labels: z.record(z.string(), z.string()),
  /**
   * The options that Docker stored when it created the volume. Compose 1 rejects a volume if they differ from
   * the Compose file.
   */
  dockerOptions: z.record(z.string(), z.string()).optional(),
  /** The space that the volume used in its pool. Unlike the size of the backup, it excludes holes. */
  allocatedBytes: z.number().optional(),
  /** The values of `backup` and `backup-verify` that applied to it, also those from the cluster's default. */
  schedules: z.record(z.string(), z.string()).optional(),
  /** The kinds of services that the cluster called after a backup. */
  notifications: z.array(z.string()).optional(),
  existing: existingShape.optional(),
  setup: setupShape.optional(),
});
/** What is needed to create a volume again. */
export type VolumeDescription = z.infer<typeof volumeDescriptionShape>;
export const volumeFormat = new Format('volume description', volumeDescriptionShape);

export const directoryFormat = new Format(
  'directory description',
  z.object({ project: z.string().optional(), source: z.string() }),
);

const savedPlaceShape = placeShape.extend({
  /** The name of its backups, if it is backed up in place. */
  backup: z
    .string()
    .regex(/^[a-zA-Z0-9][\w.-]{0,254}$/)
    .optional(),
  /** Its backup has only this file, in `/data`. */
  isFile: z.boolean().optional(),
  /** It is a symbolic link. The backup of the directory around it has the link and its target. */
  isLink: z.boolean().optional(),
  /** The project only reads it, and the backup of its git checkout has it. */
  isInCheckout: z.boolean().optional(),
});
/** A place of a project at the time of its backup. */
export type SavedPlace = z.infer<typeof savedPlaceShape>;

const projectDescriptionShape = z.object({
  schema: z.literal(1),
  name: z.string(),
  /** Name of the host on which it ran. */
  host: z.string(),
  configuration: deploymentShape.omit({ images: true, shellVariables: true, unparsedEdits: true }),
  images: z.array(
    z.object({ reference: z.string(), id: z.string(), digests: z.array(z.string()).optional() }),
  ),
  /** Names of its volumes that the same run has backed up. */
  volumes: z.array(z.string()),
  /** The IDs of the other backups of that run. Unlike tags, they cannot be forged. */
  backups: z.array(z.string()).optional(),
  /**
   * With `configuration`, they are its definition. These and the next fields are missing if that was unknown.
   */
  objects: definitionShape.pick({ containers: true, networks: true, volumes: true }).optional(),
  places: z.array(savedPlaceShape).optional(),
  /** That of the backups of its directories. */
  lineage: projectStateShape.shape.lineage.optional(),
  protection: protectionShape.optional(),
  existing: existingShape.optional(),
  setup: setupShape.optional(),
  /** Where this node had the disks with its directories, and the disks inside of these. */
  disks: z.object({ node: z.string(), mountpoints: z.array(z.string()) }).optional(),
});
/** What is needed to start a project again. */
export type ProjectDescription = z.infer<typeof projectDescriptionShape>;
export const projectFormat = new Format('project description', projectDescriptionShape);

/** restic takes a comma for the end of a tag, so a value with one could add any other tag. */
const tagValue = z.string().regex(/^[^,]{0,255}$/);

const MAX_EMPTIED_TAGS = 40;
const healthShape = z.enum(['working', 'broken', 'unknown']);
const timeShape = z.iso.datetime();
const recoveredShape = z.object({ cluster: tagValue, incarnation: z.int() });

export const identityShape = z.object({
  type: z.enum(['volume', 'project', 'directory']),
  /** Name of the volume or of the project. For a directory, see `backupNameOf`. */
  name: z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/),
  /**
   * Names the series: the ID of the volume that began it, or for a directory that of the project. Retention
   * never touches another series.
   */
  lineage: tagValue,
  /** ID of the operation. The backups of a project and of its volumes share it. */
  run: tagValue,
  /** Random. By it, a host finds what its interrupted upload has saved (making/open-uploads.ts). */
  upload: tagValue.optional(),
  /** Retention only removes scheduled backups. */
  kind: z.enum(['manual', 'schedule']),
  /** The Compose project of a volume; for a project, its name. */
  project: tagValue.optional(),
  /** Only for a scheduled backup of a volume: the periods for which it counts, such as `daily`. */
  periods: z.array(tagValue).max(allPeriods.length).readonly().optional(),
  /** With `periods`: higher than that of each earlier one in its series, whatever the clock says. */
  sequence: z.int().optional(),
  /**
   * With `periods`: when the backup became due, by the clock of the host that runs the schedule. RFC 3339.
   */
  due: tagValue.optional(),
  /**
   * The ID of the volume; for a project, the ID of its first volume. A restored copy in another cluster has
   * the same lineage, but a different source.
   */
  source: tagValue.optional(),
  /**
   * It has all of its own files, but something else has failed, such as a dump or another part of its
   * project.
   */
  isOfFailedRun: z.literal(true).optional(),
  /** When the snapshot of its run was taken. A directory has none. */
  takenAt: timeShape.optional(),
  /** Only in the run of a whole project: whether that worked. `unknown` if it does not run. */
  health: healthShape.optional(),
  /** Only for the files of a project: the times that its user has taken back. Read it with `rolledBackIn`. */
  rolledBack: tagValue.optional(),
  /** Only for the files of a project: the parts of its run that have lost their files (`emptiedTagsOf`). */
  emptied: tagValue.optional(),
  /** The values of further tags `emptied`, if one is too short. */
  moreEmptied: z.array(tagValue).max(MAX_EMPTIED_TAGS).optional(),
  /** Only for a volume without the files of a project: the size of its last backup that has its files. */
  formerBytes: z.int().optional(),
  /** Only for a directory with a snapshot of its own: what the scan before its backup has found in holes. */
  holeBytes: z.int().optional(),
  /** Only for the files of a project: it has several repositories, which get their backups side by side. */
  isOneOfSeveral: z.literal(true).optional(),
  /** Only after a recovery of its cluster (making/recoveries.ts). */
  recovered: recoveredShape.optional(),
});
/** Says what a backup contains, and why it was made. */
export type BackupIdentity = z.infer<typeof identityShape>;

export const backupShape = identityShape.extend({
  /** 64 hexadecimal digits, of which users see 8. restic's ID, unless it shares its snapshot. */
  id: z.string().regex(/^[0-9a-f]{64}$/),
  /** The moment whose data it has: RFC 3339 in UTC, by the clock of the host that made it. */
  time: z.string(),
  /** The sum of the sizes of its files, holes included. */
  sizeBytes: z.number(),
  /** Its files and its description. */
  fileCount: z.number(),
  /** How much it has added to the repository. */
  addedBytes: z.number(),
  /** Why it does not count. `marked`: another snapshot says so. `lacks files`: it says so itself. */
  incomplete: z.enum(['marked', 'lacks files']).optional(),
});
export type Backup = z.infer<typeof backupShape>;

const HOST_PREFIXES = new Map([
  ['project', 'project-'],
  ['directory', 'directory-'],
]);
const FAILED_RUN_TAG = 'failed-run';
const SEVERAL_TAG = 'several-repositories';
const MAX_IDS_IN_TAG = 28;
/** A program that finds its directory empty writes a few files of its own. */
const EMPTY_SHARE = 0.1;

/**
 * False for a backup that has only its description: that of an empty volume, or of a project whose files were
 * not found.
 */
export function hasFiles({ fileCount }: Backup): boolean {
  return fileCount > 1;
}

/** Does not count the description of an empty backup. */
export function dataBytesOf(backup: Backup): number {
  return hasFiles(backup) ? backup.sizeBytes : 0;
}

/** Returns the value of the tag `rolled-back`; undefined without spans. */
export function formatSpans(spans: readonly Span[] = []): string | undefined {
  return spans.map(({ from, to }) => `${from}/${to}`).join('+') || undefined;
}

export function rolledBackIn({ rolledBack = '' }: Backup): Span[] {
  return rolledBack.split('+').flatMap((text) => {
    const [from, to] = text.split('/').map((time) => timeShape.safeParse(time).data);
    return from && to ? { from, to } : [];
  });
}

/** Returns the values of the tags `emptied`, with 8 digits of each ID. */
export function emptiedTagsOf(backups: readonly Backup[]): Pick<BackupIdentity, 'emptied' | 'moreEmptied'> {
  const groups = Map.groupBy(backups, (_, index) => Math.floor(index / MAX_IDS_IN_TAG)).values();
  const [emptied, ...more] = Array.from(groups, (group) => group.map(({ id }) => id.slice(0, 8)).join('+'));
  return { emptied, ...(more.length > 0 && { moreEmptied: more.slice(0, MAX_EMPTIED_TAGS) }) };
}

export function hasLostFiles(fromBytes: number, backup: Backup): boolean {
  const toBytes = dataBytesOf(backup);
  const isSharp = allSharpDrops([fromBytes, toBytes], (bytes) => bytes).length > 0;
  return isSharp && isLargeLoss({ fromBytes, toBytes }) && toBytes <= fromBytes * EMPTY_SHARE;
}

/** Returns the backups that have lost their files, by their own tags or by those of their project. */
export function emptiedAmong(all: readonly Backup[]): Set<Backup> {
  const named = new Set(
    all.flatMap(({ emptied, moreEmptied = [], run }) =>
      (emptied ? [emptied, ...moreEmptied].flatMap((ids) => ids.split('+')) : []).map((id) => `${run} ${id}`),
    ),
  );
  const isEmptied = (one: Backup) =>
    one.formerBytes === undefined
      ? named.has(`${one.run} ${one.id.slice(0, 8)}`)
      : hasLostFiles(one.formerBytes, one);
  return new Set(all.filter(isEmptied));
}

/** Sorts the oldest backup first. */
export function byTime(one: Backup, other: Backup): number {
  return Date.parse(one.time) - Date.parse(other.time);
}

/**
 * Returns restic's host of a backup. restic reads only the files that have changed since the last snapshot
 * with the same host.
 */
export function resticHostOf({ type, name }: Pick<BackupIdentity, 'type' | 'name'>): string {
  return `${HOST_PREFIXES.get(type) ?? ''}${name}`;
}

/** @throws `invalid_argument` if a value cannot be in a tag */
export function tagsOf(identity: BackupIdentity): string[] {
  if (!identityShape.safeParse(identity).success)
    throw new AppError(
      'invalid_argument',
      `a record gives the backup of ${identity.name} an invalid tag: find out who has written it to etcd`,
    );
  const { type, lineage, run, upload, kind, project, periods, sequence, due, source, recovered } = identity;
  const values = {
    type,
    lineage,
    run,
    upload,
    kind,
    project,
    periods: periods?.join('+'),
    sequence,
    due,
    source,
    taken: identity.takenAt,
    health: identity.health,
    'rolled-back': identity.rolledBack,
    emptied: identity.emptied,
    'former-bytes': identity.formerBytes,
    holes: identity.holeBytes,
    recovered: recovered && `${recovered.cluster}/${String(recovered.incarnation)}`,
  };
  const tags = Object.entries(values).flatMap(([key, value]) =>
    value === undefined ? [] : `${key}=${String(value)}`,
  );
  return [
    OWN_TAG,
    ...tags,
    ...(identity.moreEmptied ?? []).map((value) => `emptied=${value}`),
    ...(identity.isOfFailedRun ? [FAILED_RUN_TAG] : []),
    ...(identity.isOneOfSeveral ? [SEVERAL_TAG] : []),
  ];
}

/** Reads the host and the tags of a restic snapshot. Returns null if the plugin has not made it. */
export function identityOf(host: string, tags: readonly string[]): BackupIdentity | null {
  if (!tags.includes(OWN_TAG)) return null;
  const valueOf = (key: string) => tags.find((tag) => tag.startsWith(`${key}=`))?.slice(key.length + 1);
  const [type, project, periods] = [valueOf('type'), valueOf('project'), valueOf('periods')];
  const [source, upload] = [valueOf('source'), valueOf('upload')];
  // A value of a later version must not hide the backup.
  const takenAt = timeShape.safeParse(valueOf('taken')).data;
  const health = healthShape.safeParse(valueOf('health')).data;
  const rolledBack = valueOf('rolled-back');
  const formerBytes = z.int().safeParse(Number(valueOf('former-bytes'))).data;
  const holeBytes = z.int().safeParse(Number(valueOf('holes'))).data;
  const [cluster, incarnation] = valueOf('recovered')?.split('/') ?? [];
  const recovered = recoveredShape.safeParse({ cluster, incarnation: Number(incarnation) }).data;
  const [emptied, ...moreEmptied] = tags.flatMap((tag) => /^emptied=(.*)/.exec(tag)?.[1] ?? []);
  const parsed = identityShape.safeParse({
    type,
    name: host.slice(HOST_PREFIXES.get(type ?? '')?.length ?? 0),
    lineage: valueOf('lineage'),
    run: valueOf('run'),
    kind: valueOf('kind'),
    ...(project !== undefined && { project }),
    ...(periods !== undefined && {
      periods: periods.split('+'),
      sequence: Number(valueOf('sequence')) || 0,
      due: valueOf('due'),
    }),
    ...(source !== undefined && { source }),
    ...(upload !== undefined && { upload }),
    ...(takenAt && { takenAt }),
    ...(health && { health }),
    ...(rolledBack && { rolledBack }),
    ...(emptied && { emptied }),
    ...(formerBytes !== undefined && { formerBytes }),
    ...(holeBytes !== undefined && { holeBytes }),
    ...(moreEmptied.length > 0 && { moreEmptied }),
    ...(recovered && { recovered }),
    ...(tags.includes(FAILED_RUN_TAG) && { isOfFailedRun: true }),
    ...(tags.includes(SEVERAL_TAG) && { isOneOfSeveral: true }),
  });
  return parsed.success ? parsed.data : null;
}

const FILE_SYSTEM_OPTIONS = ['fs', 'mkfs', 'mount'];

/**
 * True if the option depends on a file system that volumes cannot have. The files of a backup fit any other
 * one.
 */
export function needsUnknownFileSystem({ options }: VolumeDescription, option: string): boolean {
  const { fs } = options;
  return (
    FILE_SYSTEM_OPTIONS.includes(option) && fs !== undefined && !fileSystems.some((known) => known === fs)
  );
}
