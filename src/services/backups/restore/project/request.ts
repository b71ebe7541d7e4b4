/** What root has agreed to, and what has come of it. Each path is absolute, and has no links. */
import { z } from 'zod';
import { backupShape } from '../../format.js';
import { plannedRestoreShape, restoreRequestShape } from '../restore-requests.js';

export const PROJECT_RESTORE = 'project restore';

const realPath = z.string().startsWith('/');

const fileShape = z.strictObject({
  /** Its position among the files of the backup, which has its content and its rights. */
  index: z.int(),
  target: realPath,
  ifDifferent: z.enum(['replace', 'keep', 'fail']),
});
export type AgreedFile = z.infer<typeof fileShape>;

const projectShape = z.strictObject({
  /** The backup of its files. */
  backup: backupShape,
  directory: realPath,
  files: z.array(fileShape),
});

const directoryShape = z.strictObject({
  backup: backupShape,
  /** The backup of the files of its project. */
  project: backupShape,
  kind: z.enum(['directory', 'file', 'local volume']),
  /** A path, or the name of a local volume. */
  target: z.string(),
  /** The relative paths of the places in it that its backup leaves out, and that stay as they are. */
  spared: z.array(z.string()).readonly(),
  /** The target stays, and gets the files that it lacks. */
  fillsIn: z.literal(true).optional(),
});
/** A directory, a single file or a local volume that comes back. */
export type AgreedDirectory = z.infer<typeof directoryShape>;

const rightsShape = z.strictObject({ mode: z.int(), uid: z.int(), gid: z.int() });

const pathShape = z.strictObject({
  project: z.string(),
  /** Null if no volume can be mounted there, so that the path only gets its guard. */
  volume: z.string().nullable(),
  target: realPath,
  /** The path as the containers name it. It may have links, or not lead to the target yet. */
  named: z.string().startsWith('/'),
  /** The directories above it whose rights the backup has, the outermost first. They may be missing. */
  parents: z.array(z.strictObject({ target: realPath, rights: rightsShape })),
});
/** A path at which a volume is mounted again. */
export type AgreedPath = z.infer<typeof pathShape>;

export const commandShape = z.object({
  /** Missing for `--all`. */
  project: z.string().optional(),
  /** A hash of the options as the user has typed them. */
  fingerprint: z.string(),
});
/** By this, a repeated command finds its operation. */
export type RestoreCommand = z.infer<typeof commandShape>;

export const projectRestoreShape = z.strictObject({
  command: commandShape,
  request: restoreRequestShape.required({ repository: true }),
  volumes: z.array(plannedRestoreShape).readonly(),
  /** Each comes after those that contain it. */
  directories: z.array(directoryShape),
  paths: z.array(pathShape),
  projects: z.array(projectShape),
  /** The directories to which containers can write. No staging directory goes there. */
  writablePaths: z.array(z.string()),
  /** Where the disks of the targets were mounted when root agreed. */
  mountpoints: z.array(realPath),
  /** The time in the names of the directories that are set aside. */
  agreedAt: z.iso.datetime(),
});
/** The parameters of the operation. They stay in a file of its host. */
export type ProjectRestore = z.infer<typeof projectRestoreShape>;

/** What the record of the operation has of its parameters, besides the names of its `projects`. */
export const recordedShape = z.object({ command: commandShape, repository: z.string() });

const texts = z.array(z.string()).readonly().default([]);

export const resultShape = z.object({
  /** The keys of the parts that have ended, in any way. */
  ended: texts,
  /** The volumes that have a child. */
  begun: texts,
  /** The names of volumes, and the paths of directories. */
  restored: texts,
  /** The projects that have their files. */
  projects: texts,
  notes: texts,
  problems: texts,
});
/** The checkpoint of the operation. It only lets a step skip a part, and is shown to the user. */
export type ProjectRestoreResult = z.infer<typeof resultShape>;

/** What one part adds to the result. */
export type Outcome = Partial<Omit<ProjectRestoreResult, 'ended'>>;
