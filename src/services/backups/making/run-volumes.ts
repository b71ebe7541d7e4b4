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
import { keyOf, requireVolume } from '../../../volumes/lookup.js';
import type { VolumeKey } from '../../../volumes/records/volume-records.js';
import { isProjectName } from '../../projects/front.js';
import type { PlacedCopy, PrivateSnapshot } from '../../snapshots/front.js';
import { lineageOf } from '../backup-plan.js';
import type { Backup, BackupIdentity } from '../format.js';
import { isComplete } from './due.js';
import { prepareContainers, resumeContainers, usingHostsOf } from './labeled-containers.js';
import type { SeriesPosition } from './retention.js';
import type { RunState } from './run-state.js';
import { inTurn } from './turns.js';
import { findDockerFacts, uploadCopy } from './upload.js';

export interface RunVolume {
  readonly key: VolumeKey;
  /** Only for a scheduled backup. */
  readonly position?: SeriesPosition;
}

const CONSENTS = {
  manual: 'make the backup with --yes',
  schedule: 'raise the setting BACKUP_MAX_HOLD',
};

/** Returns the time of the snapshot, and the backups in the order of the volumes. */
export async function uploadVolumes(
  ctx: Ctx,
  run: RunState,
  volumes: readonly RunVolume[],
  health: BackupIdentity['health'],
): Promise<[string, Backup[]]> {
  await using stack = new AsyncDisposableStack();
  const { records, snapshot } = await inTurn(ctx, run, async () => {
    await run.operation.reserve(ctx);
    const complete = await Promise.all(volumes.map(({ key }) => fetchComplete(ctx, run, key)));
    const taken = stack.use(await takeSnapshot(ctx, run, complete));
    await releaseVolumes(ctx, run);
    return { records: complete, snapshot: taken };
  });
  const uploaded: Backup[] = [];
  for (const [index, copy] of snapshot.copies.entries()) {
    const [volume, position] = [records[index], volumes[index]?.position];
    const tags = { ...position, takenAt: snapshot.takenAt, ...(health && { health }) };
    if (volume)
      uploaded.push(await uploadVolume({ ...ctx, signal: snapshot.signal }, run, copy, volume, tags));
    await failPoint('after volume upload');
  }
  return [snapshot.takenAt, uploaded];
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

async function uploadVolume(
  ctx: Ctx,
  run: RunState,
  copy: PlacedCopy,
  volume: VolumeRecord,
  tags: SeriesPosition & Pick<BackupIdentity, 'health' | 'takenAt'>,
): Promise<Backup> {
  const { name } = volume;
  const { parameters } = run.operation;
  try {
    const docker = await findDockerFacts(ctx, run.deps, volume);
    const project = [parameters.project ?? docker.labels[PROJECT_LABEL] ?? tags.project ?? ''].find(
      isProjectName,
    );
    const identity = {
      type: 'volume',
      name,
      lineage: lineageOf(volume),
      source: volume.id,
      run: run.id,
      upload: await run.openUpload.begin(),
      kind: run.kind,
      ...tags,
      project,
      ...run.failureMark,
    } as const;
    const upload = { ...copy, repository: parameters.repository, identity, docker };
    const backup = await uploadCopy(ctx, run.deps, upload, (doneBytes, totalBytes) => {
      if (totalBytes > 0) run.operation.reportProgress(doneBytes, totalBytes, `uploading ${name}`);
    });
    await run.openUpload.end();
    return backup;
  } catch (reason) {
    // If the snapshot was lost, the abort reason is the better error.
    ctx.signal.throwIfAborted();
    if (!isTemporary(reason) && !hasCode(reason, 'canceled')) await run.openUpload.end();
    throw reason;
  }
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
