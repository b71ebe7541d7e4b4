/**
 * The operations `backup` and `scheduled backup`. They run on the project's host, or without a project on the
 * host with the data.
 */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { expiredOf } from '../../../lib/retention.js';
import { type Decline, isLargeLoss } from '../../../lib/sharp-drops.js';
import { few } from '../../../lib/text.js';
import { duePeriods, periodNumber, periods } from '../../../lib/time-schedule.js';
import { changeSummary, knownSummary } from '../projects/summaries.js';
import type { OperationKind, Retry } from '../../../operations/operation.js';
import { unchanged } from '../../../cluster/state/transaction.js';
import { backupPlanOf, furtherRepositoriesOf, projectPlanOf } from '../backup-plan.js';
import type { Backup } from '../format.js';
import { describeLoss, isStillEmptied } from './emptied.js';
import { forgetExpired } from '../repositories/append-only.js';
import { hasProblem, type Repository } from '../restic/restic.js';
import { isRestoringFrom } from '../restore/restore-kinds.js';
import type { BackupDeps } from '../deps.js';
import { dropsOf, dueBackup, backupRetention, type Series } from './retention.js';
import { proofsOf, seriesOfDirectories, seriesOfVolume, type SeriesProject } from './series.js';
import {
  type BackupCheckpoint,
  backupCheckpoint,
  type BackupParameters,
  backupParameters,
  type RunningBackup,
  RunState,
} from './run-state.js';
import type { RunVolume } from './run-volumes.js';
import { backUp, cleanUp, giveUpOpenUploads } from './run.js';
import { backupKeys, backupDefaultRecord, pruneRecord } from '../records.js';
import { MANUAL_BACKUP, SCHEDULED_BACKUP } from '../runs.js';
import { failureOf, withRetentionEnd } from '../summary.js';
import { backupFields } from '../volume-fields.js';

export type BackupKind = OperationKind<BackupParameters, BackupCheckpoint>;

/**
 * The attempts are limited, because each may stop containers or block their writes. The pauses add up to
 * enough time for the plugin of another host to restart.
 */
const RETRY: Retry = { attempts: 3, backoff: { minMs: 2000, factor: 8, maxMs: 15_000 } };

const common = {
  parameters: backupParameters,
  checkpoint: backupCheckpoint,
  isForAnyHost: true,
  queuesWhenBusy: true,
  reservesItself: true,
  endsWithItsHost: true,
};

/** Returns the kind of operation for a backup that a user has asked for. */
export function manualBackupKind(deps: BackupDeps): BackupKind {
  const backUpAll = (ctx: Ctx, running: RunningBackup) =>
    backUp(ctx, new RunState(deps, running, 'manual'), () =>
      Promise.resolve({
        volumes: running.volumes.map((key) => ({ key })),
        isProjectDue: running.parameters.project !== undefined,
      }),
    );
  return {
    ...common,
    name: MANUAL_BACKUP,
    steps: [{ name: 'backing up', retry: RETRY, run: backUpAll }],
    undo: (ctx, running) => undo(ctx, deps, running),
  };
}

/**
 * Returns the kind of operation that backs up those of its volumes that are due, and applies their retention.
 */
export function scheduledBackupKind(deps: BackupDeps): BackupKind {
  return {
    ...common,
    name: SCHEDULED_BACKUP,
    steps: [
      { name: 'backing up', retry: RETRY, run: (ctx, running) => backUpDue(ctx, deps, running) },
      {
        name: 'checking the repository, and removing old backups',
        run: (ctx, running) => removeOld(ctx, deps, running),
      },
    ],
    undo: (ctx, running) => undo(ctx, deps, running),
  };
}

/** Reads the repository first, so that no container is stopped if the repository is unusable. */
async function backUpDue(ctx: Ctx, deps: BackupDeps, running: RunningBackup): Promise<void> {
  const repository = await deps.repositories.get(ctx, running.parameters.repository);
  const { dueAt, followedChange, project } = running.parameters;
  const isExtra = followedChange !== undefined;
  const now = new Date(dueAt ?? Date.now());
  const ofProject = await scheduledProject(ctx, deps, running);
  const run = new RunState(deps, running, 'schedule');
  await backUp(ctx, run, async () => {
    const earlier = (await deps.restic.list(ctx, repository)).filter((backup) => !isOf(running, backup));
    const volumes = (await scheduledVolumes(ctx, deps, running, repository)).flatMap(
      (scheduled): RunVolume[] => {
        const { name, source: id } = scheduled;
        const position = dueBackup(earlier, scheduled, now, project !== undefined, isExtra);
        return position ? [{ key: { id, name }, position }] : [];
      },
    );
    if (ofProject === null) return { volumes, isProjectDue: false, positionOf: () => null, earlier };
    const directories = seriesOfDirectories(deps, ofProject, repository);
    const positions = new Map(
      directories.map((one) => [one.name, dueBackup(earlier, one, now, true, isExtra)]),
    );
    const positionOf = (name: string) => positions.get(name) ?? null;
    const { schedule } = projectPlanOf(deps.records, ofProject);
    const files = earlier.filter(
      ({ kind, name, type }) => type === 'project' && name === project && kind === 'schedule',
    );
    // Without data, a protected project still has its files.
    const hasOnlyFiles =
      ofProject.protection !== undefined && running.volumes.length + directories.length === 0;
    const areFilesDue =
      hasOnlyFiles &&
      duePeriods(
        schedule,
        files.map(({ time }) => ({ createdAt: time, periods })),
        now,
      ).length > 0;
    return {
      volumes,
      isProjectDue: isExtra || areFilesDue || directories.some(({ name }) => positionOf(name) !== null),
      positionOf,
      earlier,
    };
  });
  const scheduledBackup = { at: now.toISOString(), repositoryId: repository.id };
  if (ofProject)
    await run.changeResult(ctx, (summary) => ({
      ...summary,
      scheduled: scheduledBackup,
      ...(isExtra && { followedChange }),
    }));
  for (const volume of running.volumes.filter((one) => run.isInRecordOf(one)))
    await deps.records
      .change(ctx, volume, (record) => backupFields.with(record, { scheduledBackup }))
      .catch((reason: unknown) => {
        if (!hasCode(reason, 'not_found')) throw reason;
      });
}

/** The backup is already saved, so a failure here does not fail the operation. The next run retries. */
async function removeOld(ctx: Ctx, deps: BackupDeps, running: RunningBackup): Promise<void> {
  const run = new RunState(deps, running, 'schedule');
  let failure: string | null = null;
  let isDamaged = false;
  const volumes = running.volumes.filter((one) => run.isInRecordOf(one));
  try {
    if (!(await removeExpired(ctx, deps, running, run))) return;
  } catch (err) {
    ctx.signal.throwIfAborted();
    ctx.log.warn({ operation: running.id, err }, 'cannot remove old backups');
    const { message } = AppError.from(err);
    await run.note(ctx, [`old backups stay: ${message}`]);
    // An append-only repository refuses deletions by design, so that is not a failure.
    if (!hasProblem(err, 'append-only')) failure = message;
    // Volumes record the damage of their own repository. A project may have none there.
    isDamaged = hasProblem(err, 'damaged');
    if (isDamaged && volumes.length === 0)
      await run.changeResult(ctx, (now) => ({ ...now, failure: failureOf(message) }));
  }
  await deps.reports.retentionEnded(ctx, volumes, failure);
  await run.changeResult(ctx, (now) => withRetentionEnd(now, isDamaged ? null : failure));
}

/** Returns false if the removal was skipped: this run made no backup, or a restore is running. */
async function removeExpired(
  ctx: Ctx,
  deps: BackupDeps,
  running: RunningBackup,
  run: RunState,
): Promise<boolean> {
  const { operations, repositories, restic } = deps;
  const repository = await repositories.get(ctx, running.parameters.repository);
  const all = await restic.list(ctx, repository, { isInUse: true });
  // Only a new backup makes an old one expire.
  if (!all.some((backup) => backup.run === run.id)) return false;
  for (const one of await scheduledVolumes(ctx, deps, running, repository)) {
    const key = { id: one.source, name: one.name };
    const drops = dropsOf(all, one);
    if (run.isInRecordOf(key) && (drops.length > 0 || !isStillEmptied(all, one)))
      await deps.reports.dropsFound(ctx, key, repository, drops);
  }
  const project = await scheduledProject(ctx, deps, running);
  if (project && !furtherRepositoriesOf(project).includes(repository.name))
    await reportDrops(ctx, deps, project, repository, all);
  // In a damaged repository, an old backup may be the only one that can be restored.
  await deps.integrity.check(ctx, repository);
  const volumes = await scheduledVolumes(ctx, deps, running, repository);
  const series = [...volumes, ...(project ? seriesOfDirectories(deps, project, repository) : [])];
  const unverified = series.filter(({ proofs }) => proofs.hasFailed).map(({ name }) => name);
  if (unverified.length > 0)
    await run.note(ctx, [`old backups of ${few(unverified)} stay, because a verification has failed`]);
  const finished = {
    id: run.id,
    project: project ? { id: project.id, proofs: proofsOf(deps, project) } : undefined,
  };
  const expired = expiredOf(backupRetention(all, series, [finished]));
  if (expired.length === 0) return true;
  // A restore takes no lock, and may be reading the oldest backup.
  if ((await operations.running(ctx)).some((one) => isRestoringFrom(one, repository.name))) {
    await run.note(ctx, ['old backups stay until the next run, because a restore is running']);
    return false;
  }
  await forgetExpired(ctx, deps, repository, { ids: expired.map(({ id }) => id), backups: all.length });
  if (!(await acquireDailyPrune(ctx, deps, repository))) return true;
  await restic.prune(ctx, repository).catch(async (reason: unknown) => {
    // Releases today's prune. Otherwise the next runs would skip the prune and report success.
    if (!hasProblem(reason, 'append-only'))
      await deps.state.transact(ctx, { if: [], then: [{ delete: backupKeys.prune(repository.id) }] });
    throw reason;
  });
  return true;
}

/** Any host can write a record, so the schedule that deletes comes from the files of this host. */
async function scheduledProject(
  ctx: Ctx,
  deps: BackupDeps,
  { parameters: { project: name } }: RunningBackup,
): Promise<SeriesProject | null> {
  const { node, projects } = deps;
  // A project whose files cannot be read must not keep its volumes from their backups. The run reports that.
  const inspected = name === undefined ? null : await projects.inspect(ctx, name).catch(() => null);
  if (name === undefined || inspected === null) return null;
  const { id, lineage, protection } = inspected.state;
  return { id, lineage, name, node, places: [...inspected.places], protection };
}

/** A directory whose disk is not mounted is empty, and its backup succeeds. */
async function reportDrops(
  ctx: Ctx,
  deps: BackupDeps,
  project: SeriesProject,
  repository: Repository,
  all: readonly Backup[],
): Promise<void> {
  const isLarge = ({ after, before }: Decline<Backup>) =>
    isLargeLoss({ fromBytes: before.sizeBytes, toBytes: after.sizeBytes });
  const known = knownSummary(deps.summaries, project).drops ?? [];
  const drops = seriesOfDirectories(deps, project, repository).flatMap((series) => {
    const { name } = series;
    const found = dropsOf(all, series);
    const last = found.at(-1);
    if (last === undefined)
      return isStillEmptied(all, series) ? known.filter((drop) => drop.name === name) : [];
    const shown = found.findLast(isLarge) ?? last;
    return { name, text: describeLoss(shown), sequence: last.after.sequence ?? 0, isLarge: isLarge(shown) };
  });
  await changeSummary(ctx, deps, project, (now) => ({ ...now, drops: drops.length > 0 ? drops : undefined }));
}

function isOf({ id }: RunningBackup, { run }: Backup): boolean {
  return run === id || run.startsWith(`${id}-`);
}

/** Reads the schedules now, because the user may have raised a number during the upload. */
async function scheduledVolumes(
  ctx: Ctx,
  deps: BackupDeps,
  running: RunningBackup,
  repository: Repository,
): Promise<Series[]> {
  const { records, state } = deps;
  const entry = await state.get(ctx, backupKeys.backupDefault);
  const defaults = entry && backupDefaultRecord.decode(entry.key, entry.value);
  const found = await Promise.all(running.volumes.map(({ name }) => records.fetch(ctx, name)));
  return found.flatMap((volume, index) =>
    volume && volume.id === running.volumes[index]?.id
      ? seriesOfVolume(deps, volume, backupPlanOf(volume, defaults).schedule, repository)
      : [],
  );
}

/**
 * A prune blocks all backups, so the cluster runs at most one a day. Returns true if this host may run it.
 */
async function acquireDailyPrune(ctx: Ctx, { state }: BackupDeps, repository: Repository): Promise<boolean> {
  const [key, now] = [backupKeys.prune(repository.id), new Date()];
  const entry = await state.get(ctx, key);
  const last = pruneRecord.decodeToReplace(entry);
  if (last && periodNumber('daily', new Date(last.at)) === periodNumber('daily', now)) return false;
  const value = pruneRecord.encode({ schema: 1, at: now.toISOString() });
  return (await state.transact(ctx, { if: [unchanged(key, entry)], then: [{ put: key, value }] })).ok;
}

async function undo(ctx: Ctx, deps: BackupDeps, running: RunningBackup): Promise<void> {
  const run = new RunState(deps, running, 'manual');
  await cleanUp(ctx, run);
  await giveUpOpenUploads(ctx, run);
  const { failure } = running;
  if (failure === null) return;
  const volumes = running.volumes.filter((one) => run.isInRecordOf(one));
  await run.changeResult(ctx, (now) => ({ ...now, failure: failureOf(failure) }));
  await deps.reports.backupFailed(ctx, { volumes, reason: failure, project: running.parameters.project });
}
