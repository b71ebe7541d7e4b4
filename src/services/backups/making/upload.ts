/**
 * Writes the copies of a private snapshot and the files of a project into a repository. Each host uploads
 * what it stores.
 */
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { JobFile } from '../../../dataplane/jobs/jobs.js';
import type { Progress } from '../../../dataplane/pools/snapshots.js';
import { AppError } from '../../../errors.js';
import type { RequestRoute } from '../../../cluster/link/link.js';
import { type AttemptKey, attemptKey, type PlacedCopy } from '../../snapshots/front.js';
import type { VolumeRecord } from '../../../cluster/state/records.js';
import { formatOptions } from '../../../config/volume-options/options.js';
import { lineageOf, schedulesOf, volumePlanOf } from '../backup-plan.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { controllerOf, optionsOf, poolOf, replicaOf } from '../../../volumes/records/volume.js';
import {
  type Backup,
  type BackupIdentity,
  backupShape,
  type Existing,
  identityShape,
  PROJECT_FILE,
  PROJECT_FILES_PATH,
  type ProjectDescription,
  VOLUME_FILE,
  type VolumeDescription,
  volumeDescriptionShape,
  projectFormat,
  volumeFormat,
} from '../format.js';
import type { BackupDeps } from '../deps.js';
import { describeSetup } from '../restore/setup.js';
import { type Opener, saveGroup } from './sharing.js';

/** The labels and options that Docker stores for a volume. */
type DockerFacts = Pick<VolumeDescription, 'labels' | 'dockerOptions'>;

/** The metadata for the backup of one copy. */
interface CopyFacts {
  readonly identity: BackupIdentity;
  readonly docker: DockerFacts;
}

export interface Upload extends CopyFacts {
  /** Name of the repository. */
  readonly repository: string;
}

/** A restore reads only 64 KiB of the description of a volume. */
const MAX_LISTED = 1000;

const dockerShape = volumeDescriptionShape.pick({ labels: true, dockerOptions: true });

/** The caller chooses the files of a volume. They must not pass for those of a directory of this host. */
const volumeIdentityShape = identityShape.extend({ type: z.literal('volume') });

const uploadRoute: RequestRoute<Upload & AttemptKey, Backup> = {
  name: 'backup-upload',
  action: 'upload the backup from',
  input: attemptKey.extend({ repository: z.string(), identity: volumeIdentityShape, docker: dockerShape }),
  output: backupShape,
};

const labelsRoute: RequestRoute<string, DockerFacts> = {
  name: 'backup-labels',
  action: 'read the labels of a volume on',
  input: identityShape.shape.name,
  output: dockerShape,
  timeoutMs: 30_000,
};

/** Lets the backups of all hosts upload the copies on this one. */
export function serveUploads(life: Ctx, deps: BackupDeps): void {
  const { engine, link, records } = deps;
  link.serveRequest(life, uploadRoute, async (ctx, { input: { repository, ...copy } }, reportProgress) => {
    const [backup] = await uploadHere(ctx, deps, repository, [copy], reportProgress);
    if (backup) return backup;
    throw new AppError('internal', `restic has made no backup of ${copy.identity.name}`);
  });
  link.serveRequest(life, labelsRoute, async (ctx, { input }) => {
    const volume = await engine.inspect(ctx, 'volumes', input);
    const record = await records.fetch(ctx, input);
    // The options of another driver's volume can have the password of a network share.
    if (record === null || volume?.Status.id !== record.id) return { labels: {}, dockerOptions: {} };
    return { labels: volume.Labels, dockerOptions: volume.Options };
  });
}

/**
 * Each engine stores its own labels for a volume. Prefers those of the host that uses it, because Compose
 * compares them.
 */
export async function findDockerFacts(
  ctx: Ctx,
  { link, liveness, records }: BackupDeps,
  volume: VolumeRecord,
): Promise<DockerFacts> {
  const unlabeled: DockerFacts[] = [];
  for (const node of new Set([volume.lastUse?.node, controllerOf(volume)])) {
    if (!node || !records.isOfCluster(node) || isUnavailable(liveness, node) || liveness.isStopped(node))
      continue;
    const facts = await link.request(ctx, node, labelsRoute, volume.name);
    if (Object.keys(facts.labels).length > 0) return facts;
    unlabeled.push(facts);
  }
  return unlabeled[0] ?? { labels: {} };
}

/** Asks the host that has the copy to upload it. */
export function uploadCopy(
  ctx: Ctx,
  { link }: BackupDeps,
  { key, node, ...upload }: PlacedCopy & Upload,
  progress: Progress,
): Promise<Backup> {
  return link.request(ctx, node, uploadRoute, { ...key, ...upload }, progress);
}

/** Saves copies that this host has in one snapshot of restic. */
export async function uploadHere(
  ctx: Ctx,
  deps: BackupDeps,
  name: string,
  copies: readonly (CopyFacts & AttemptKey)[],
  onProgress: Progress,
): Promise<Backup[]> {
  const repository = await deps.repositories.get(ctx, name);
  const ofCluster = {
    notifications: (await deps.notifications.list(ctx)).map(({ kind }) => kind),
    existing: listExisting(deps),
    setup: await describeSetup(ctx, deps, repository),
  };
  const openers = copies.map((copy) => copyOpener(deps, copy, ofCluster));
  return saveGroup(ctx, deps.restic, repository, openers, onProgress);
}

function copyOpener(
  deps: BackupDeps,
  { docker, identity, ...key }: CopyFacts & AttemptKey,
  ofCluster: Pick<VolumeDescription, 'existing' | 'notifications' | 'setup'>,
): Opener {
  return (caller, use) =>
    deps.privateSnapshots.read(caller, key, async (ctx, file, volume) => {
      const { formatted, fs, gid, mode, name, sectorBytes, uid } = volume;
      const description: VolumeDescription = {
        schema: 1,
        name,
        options: formatOptions(optionsOf(volume), deps.extensions.options),
        ...docker,
        allocatedBytes: await allocatedBytesOf(deps, volume),
        schedules: schedulesOf(volumePlanOf(deps.records, volume)),
        ...ofCluster,
      };
      const image = { file, fs, sectorBytes, isFormatted: formatted, owner: { uid, gid, mode } };
      const files = [{ path: VOLUME_FILE, content: volumeFormat.encodeReadably(description) }];
      return use(ctx, { identity, image, files });
    });
}

/** Only for a volume of this host. Undefined if its pool does not know. */
export async function allocatedBytesOf(
  { pools }: BackupDeps,
  volume: VolumeRecord,
): Promise<number | undefined> {
  return (await poolOf(pools, volume).allocatedBytes(replicaOf(volume))) ?? undefined;
}

/** Returns undefined unless the list is whole: a restore takes what it lacks for deleted. */
export function listExisting({ clusterId, projects, records }: BackupDeps): Existing | undefined {
  const lineages = records.volumes().map(lineageOf);
  const names = [...new Set(projects.known().map(({ name }) => name))];
  const isWhole = records.current && records.unreadableVolumes().length === 0;
  if (!isWhole || lineages.length + names.length > MAX_LISTED) return undefined;
  return { cluster: clusterId, incarnation: records.incarnation(), lineages, projects: names };
}

/** Returns what the backup of a project contains. */
export function filesOfProject(description: ProjectDescription): JobFile[] {
  const plain = description.configuration.files.flatMap(({ copy, path }) => {
    if (copy === null) return [];
    const { base64, gid, mode, uid } = copy;
    return { path: `${PROJECT_FILES_PATH}${path}`, content: Buffer.from(base64, 'base64'), mode, uid, gid };
  });
  return [{ path: PROJECT_FILE, content: projectFormat.encodeReadably(description) }, ...plain];
}
