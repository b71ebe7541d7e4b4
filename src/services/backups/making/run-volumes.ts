/**
 * Takes a private snapshot of the volumes of a run at one point in time, and uploads each.
 *
 * INVARIANTS
 * - The volumes are reserved only from the first command of a container to the last one, not during the
 *   upload.
 * - The checkpoint names the hosts of containers before any command or stop, so that a later run or the
 *   cleanup resumes them.
 */
import type { VolumeRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { PROJECT_LABEL } from '../../../docker/container-labels.js';
import { AppError, hasCode, isTemporary } from '../../../errors.js';
import { failPoint } from '../../../lib/fail-points.js';
import { few, plain } from '../../../lib/text.js';
import { keyOf, requireVolume } from '../../../volumes/lookup.js';
import type { VolumeKey } from '../../../volumes/records/known-volumes.js';
import { isProjectName } from '../../projects/front.js';
import type { PlacedCopy, PrivateSnapshot } from '../../snapshots/front.js';
import { lineageOf } from '../backup-plan.js';
import { type Backup, type BackupIdentity, dataBytesOf } from '../format.js';
import { sharedPrefixOf } from '../restic/shared-snapshots.js';
import { isComplete } from './due.js';
import { Losses } from './emptied.js';
import { prepareContainers, resumeContainers, usingHostsOf } from './labeled-containers.js';
import type { ReadProject } from './projects.js';
import type { SeriesPosition } from './retention.js';
import { recoveryMarkOf } from './recoveries.js';
import type { Listing, RunState } from './run-state.js';
import { groupsOf, mayBeCausedByPlace } from './sharing.js';
import { withContainerLock } from './container-lock.js';
import { allocatedBytesOf, findDockerFacts, type Upload, uploadCopy, uploadHere } from './upload.js';

export interface RunVolume {
  readonly key: VolumeKey;
  /** Only for a scheduled backup. */
  readonly position?: SeriesPosition;
}

/** The copy of a volume in the snapshot of a run. */
interface Copy extends PlacedCopy {
  readonly volume: VolumeRecord;
  readonly tags: SeriesPosition & Pick<BackupIdentity, 'formerBytes' | 'health' | 'takenAt'>;
}

/** The volumes of a usual project keep their own snapshots. */
const MIN_SHARING = 8;
/** The space that a volume takes in its pool includes the journal and the tables of its file system. */
const MAX_SHARING_BYTES = 512 * 2 ** 20;

const CONSENTS = {
  manual: 'make the backup with --yes',
  schedule: 'raise the setting BACKUP_MAX_HOLD',
};

/** Returns the time of the snapshot, and the backups in the order of the volumes. */
export async function uploadVolumes(
  ctx: Ctx,
  run: RunState,
  volumes: readonly RunVolume[],
  project: ReadProject | null,
  earlier: Listing,
): Promise<[string, Backup[]]> {
  await using stack = new AsyncDisposableStack();
  const { records, snapshot } = await withContainerLock(ctx, run, async () => {
    await run.operation.reserve(ctx);
    const complete = await Promise.all(volumes.map(({ key }) => fetchComplete(ctx, run, key)));
    const taken = stack.use(await takeSnapshot(ctx, run, complete));
    await releaseVolumes(ctx, run);
    return { records: complete, snapshot: taken };
  });
  const { signal, takenAt } = snapshot;
  const losses = project?.inspected ? null : new Losses(run, null, await earlier);
  const copies = snapshot.copies.flatMap((copy, index): Copy | [] => {
    const volume = records[index];
    if (volume === undefined) return [];
    const former = losses?.formerOf(placeOf(volume));
    const tags = {
      ...volumes[index]?.position,
      takenAt,
      ...(project && { health: project.health }),
      ...(former && { formerBytes: dataBytesOf(former) }),
    };
    return { ...copy, volume, tags };
  });
  if (!project?.inspected) for (const volume of records) await noteInnerDisks(ctx, run, volume);

  const small = project?.inspected ? await findSmall(run, copies, earlier) : [];
  const uploaded: Backup[] = [];
  for (const group of groupsOf(copies, small, MIN_SHARING))
    uploaded.push(...(await uploadGroup({ ...ctx, signal }, run, group)));
  return [takenAt, records.flatMap(({ id }) => uploaded.filter(({ source }) => source === id))];
}

async function fetchComplete(ctx: Ctx, run: RunState, key: VolumeKey): Promise<VolumeRecord> {
  await run.deps.records.fetch(ctx, key.name);
  const volume = await requireVolume(ctx, run.deps, key);
  if (isComplete(volume)) return volume;
  throw new AppError(
    'conflict',
    `volume ${key.name} does not have all of its data: "docker openebs volume inspect ${key.name}" says why`,
  );
}

async function takeSnapshot(
  ctx: Ctx,
  run: RunState,
  volumes: readonly VolumeRecord[],
): Promise<PrivateSnapshot> {
  const operation = run.operation;
  const hosts = usingHostsOf(run.deps, volumes);
  if (hosts.length > 0) await run.save(ctx, { hosts });
  const { failures, notes } = await prepareContainers(ctx, run.deps, operation.containers, hosts);
  await run.note(ctx, notes);
  await run.addFailures(ctx, failures);
  await failPoint('before backup snapshot');
  return run.deps.privateSnapshots.take(ctx, {
    operation: operation.id,
    volumes: volumes.map(keyOf),
    isRoutine: run.kind === 'schedule',
    maxHoldMs: operation.parameters.maxHoldMs,
    consent: CONSENTS[run.kind],
    progress: (doneBytes, totalBytes) => {
      operation.reportProgress(doneBytes, totalBytes, 'taking the snapshot');
    },
  });
}

/** Returns the backups in the order of the copies. */
async function uploadGroup(ctx: Ctx, run: RunState, group: readonly Copy[]): Promise<Backup[]> {
  const { repository } = run.operation.parameters;
  const what = few(group.map(({ volume }) => volume.name));
  const onProgress = (doneBytes: number, totalBytes: number) => {
    if (totalBytes > 0) run.operation.reportProgress(doneBytes, totalBytes, `uploading ${what}`);
  };
  const upload = await run.openUploads.begin();
  try {
    const described = await Promise.all(group.map((copy) => describeCopy(ctx, run, copy, upload)));
    const [only] = described;
    const backups =
      only && group.length === 1
        ? [await uploadCopy(ctx, run.deps, only, onProgress)]
        : await uploadHere(
            ctx,
            run.deps,
            repository,
            described.map(({ docker, identity, key }) => ({ ...key, docker, identity })),
            onProgress,
          );
    await run.openUploads.end(upload);
    await failPoint('after volume upload');
    return backups;
  } catch (reason) {
    // If the snapshot was lost, the abort reason is the better error.
    ctx.signal.throwIfAborted();
    if (!isTemporary(reason) && !hasCode(reason, 'canceled')) await run.openUploads.end(upload);
    if (group.length === 1 || !mayBeCausedByPlace(reason)) throw reason;
    const backups: Backup[] = [];
    for (const copy of group) backups.push(...(await uploadGroup(ctx, run, [copy])));
    return backups;
  }
}

async function describeCopy(
  ctx: Ctx,
  run: RunState,
  { key, node, tags, volume }: Copy,
  upload: string,
): Promise<PlacedCopy & Upload> {
  const { project: ofRun, repository } = run.operation.parameters;
  const docker = await findDockerFacts(ctx, run.deps, volume);
  const project = [ofRun ?? docker.labels[PROJECT_LABEL] ?? tags.project ?? ''].find(isProjectName);
  const identity = {
    ...placeOf(volume),
    source: volume.id,
    run: run.id,
    upload,
    kind: run.kind,
    ...tags,
    project,
    ...run.failureMark,
    ...recoveryMarkOf(run.deps),
  };
  return { key, node, repository, identity, docker };
}

function placeOf(volume: VolumeRecord): Pick<BackupIdentity, 'lineage' | 'name' | 'type'> {
  return { type: 'volume', name: volume.name, lineage: lineageOf(volume) };
}

/**
 * Returns the copies that may share a snapshot. A volume that has one of its own in this repository never
 * does: `restic restore latest --host VOLUME` would then take an outdated backup without an error.
 */
async function findSmall({ deps }: RunState, copies: readonly Copy[], earlier: Listing): Promise<Copy[]> {
  if (copies.length < MIN_SHARING) return [];
  const own = (await earlier).filter(({ id, type }) => type === 'volume' && sharedPrefixOf(id) === null);
  const names = new Set(own.map(({ name }) => name));
  const small: Copy[] = [];
  for (const copy of copies.filter(({ node, volume }) => node === deps.node && !names.has(volume.name)))
    if (((await allocatedBytesOf(deps, copy.volume)) ?? Infinity) <= MAX_SHARING_BYTES) small.push(copy);
  return small;
}

/** The run of a project reports them as its gaps. */
async function noteInnerDisks(ctx: Ctx, run: RunState, { name }: VolumeRecord): Promise<void> {
  const disks = await run.deps.pathMounts.disksIn(name);
  const reason = `it is another disk, which is mounted inside of volume ${name}`;
  await run.note(
    ctx,
    disks.map(({ mountpoint }) => `gap: no backup has ${plain(mountpoint)}, because ${reason}`),
  );
}

/** Restarts the stopped containers, runs their post-backup commands, and releases the volumes. */
export async function releaseVolumes(ctx: Ctx, run: RunState): Promise<void> {
  const { hosts } = run.saved;
  if (hosts.length > 0) {
    const problems = await resumeContainers(ctx, run.deps, run.operation.containers, hosts);
    await run.note(ctx, problems);
    // These problems fail the run: the application may be down, and nobody reads the notes of a scheduled
    // backup.
    await run.addFailures(ctx, problems);
    await run.save(ctx, { hosts: [] });
  }
  await run.operation.release(ctx);
}
