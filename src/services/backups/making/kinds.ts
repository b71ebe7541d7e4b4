/**
 * The operations `backup` and `scheduled backup`. They run on the project's host, or without a project on the
 * host with the data.
 */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { expiredOf } from '../../../lib/retention.js';
import { type Decline, isLargeLoss } from '../../../lib/sharp-drops.js';
import { roundSize } from '../../../lib/size.js';
import { duePeriods, periodNumber, periods, type Schedule } from '../../../lib/time-schedule.js';
import { isBackedUpInPlace } from '../../projects/front.js';
import { projectPlanOf } from '../projects/plan.js';
import { changeSummary, knownSummary, type ProjectKey } from '../projects/summaries.js';
import { backupNameOf } from './projects.js';
import type { OperationKind, Retry } from '../../../operations/operation.js';
import { unchanged } from '../../../cluster/state/transaction.js';
import { releasedUpTo } from '../backup-health.js';
import { backupPlanOf } from '../backup-plan.js';
import type { Backup } from '../format.js';
import { forgetExpired } from '../repositories/append-only.js';
import { hasProblem, type Repository } from '../restic/restic.js';
import { isRestoringFrom } from '../restore/restore-kinds.js';
import type { BackupDeps } from '../deps.js';
import {
  dropsOf,
  dueBackup,
  backupRetention,
  hasFailedVerification,
  type ScheduledDirectory,
  type ScheduledVolume,
} from './retention.js';
import {
  type BackupCheckpoint,
  backupCheckpoint,
  type BackupParameters,
  backupParameters,
  BackupRun,
  type RunningBackup,
  type RunVolume,
} from './run.js';
import { backupKeys, backupDefaultRecord, pruneRecord } from '../records.js';
import { backupFields, summaryOf } from '../volume-fields.js';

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
  const backUp = (ctx: Ctx, running: RunningBackup) =>
    new BackupRun(deps, running, 'manual').backUp(ctx, () =>
      Promise.resolve({
        volumes: running.volumes.map((key) => ({ key })),
        isProjectDue: running.parameters.project !== undefined,
      }),
    );
  return {
    ...common,
    name: 'backup',
    steps: [{ name: 'backing up', retry: RETRY, run: backUp }],
    undo: (ctx, running) => undo(ctx, deps, running),
  };
}

/**
 * Returns the kind of operation that backs up those of its volumes that are due, and applies their retention.
 */
export function scheduledBackupKind(deps: BackupDeps): BackupKind {
  return {
    ...common,
    name: 'scheduled backup',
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
  const { dueAt, project } = running.parameters;
  const now = new Date(dueAt ?? Date.now());
  const ofProject = await scheduledProject(ctx, deps, running);
  await new BackupRun(deps, running, 'schedule').backUp(ctx, async () => {
    const earlier = (await deps.restic.list(ctx, repository)).filter((backup) => !isOf(running, backup));
    const volumes = (await scheduledVolumes(ctx, deps, running, repository)).flatMap(
      (scheduled): RunVolume[] => {
        const { id, name } = scheduled.volume;
        const position = dueBackup(earlier, scheduled, now, project !== undefined);
        return position ? [{ key: { id, name }, position }] : [];
      },
    );
    if (ofProject === null) return { volumes, isProjectDue: false, positionOf: () => null };
    const positionOf = (name: string) => dueBackup(earlier, ofProject.scheduledOf(name), now, true);
    const { directories, isProtected, schedule } = ofProject;
    const files = earlier.filter(
      ({ kind, name, type }) => type === 'project' && name === project && kind === 'schedule',
    );
    // Without data, a protected project still has its files.
    const hasOnlyFiles = isProtected && running.volumes.length + directories.length === 0;
    const areFilesDue =
      hasOnlyFiles &&
      duePeriods(
        schedule,
        files.map(({ time }) => ({ createdAt: time, periods })),
        now,
      ).length > 0;
    return {
      volumes,
      isProjectDue: areFilesDue || directories.some((name) => positionOf(name) !== null),
      positionOf,
    };
  });
  const scheduledBackup = { at: now.toISOString(), repositoryId: repository.id };
  if (ofProject)
    await changeSummary(ctx, deps, ofProject.key, (summary) => ({ ...summary, scheduled: scheduledBackup }));
  for (const volume of running.volumes)
    await deps.records
      .change(ctx, volume, (record) => backupFields.with(record, { scheduledBackup }))
      .catch((reason: unknown) => {
        if (!hasCode(reason, 'not_found')) throw reason;
      });
}

/** The backup is already saved, so a failure here does not fail the operation. The next run retries. */
async function removeOld(ctx: Ctx, deps: BackupDeps, running: RunningBackup): Promise<void> {
  const run = new BackupRun(deps, running, 'schedule');
  let failure: string | null = null;
  try {
    if (!(await removeExpired(ctx, deps, running, run))) return;
  } catch (err) {
    ctx.signal.throwIfAborted();
    ctx.log.warn({ operation: running.id, err }, 'cannot remove old backups');
    const { message } = AppError.from(err);
    await run.note(ctx, [`old backups stay: ${message}`]);
    // An append-only repository refuses deletions by design, so that is not a failure.
    if (!hasProblem(err, 'append-only')) failure = message;
    // Volumes record the damage of their repository. A project with only directories has none.
    if (hasProblem(err, 'damaged') && running.volumes.length === 0)
      await noteProjectFailure(ctx, deps, running, message);
  }
  await deps.reports.retentionEnded(ctx, running.volumes, failure);
}

/** Returns false if the removal was skipped: this run made no backup, or a restore is running. */
async function removeExpired(
  ctx: Ctx,
  deps: BackupDeps,
  running: RunningBackup,
  run: BackupRun,
): Promise<boolean> {
  const { operations, repositories, restic } = deps;
  const repository = await repositories.get(ctx, running.parameters.repository);
  const all = await restic.list(ctx, repository, { isInUse: true });
  // Only a new backup makes an old one expire.
  if (!all.some((backup) => backup.run === run.id)) return false;
  for (const scheduled of await scheduledVolumes(ctx, deps, running, repository))
    await deps.reports.dropsFound(ctx, scheduled.volume, repository, dropsOf(all, scheduled));
  const ofProject = await scheduledProject(ctx, deps, running);
  const directories = ofProject?.directories.map(ofProject.scheduledOf) ?? [];
  if (ofProject) await reportDrops(ctx, deps, ofProject, all);
  // In a damaged repository, an old backup may be the only one that can be restored.
  await deps.integrity.check(ctx, repository);
  const volumes = await scheduledVolumes(ctx, deps, running, repository);
  const unverified = volumes.filter(hasFailedVerification);
  await run.note(
    ctx,
    unverified.map(({ volume }) => `old backups of ${volume.name} stay, because its verification has failed`),
  );
  const finished = { id: run.id, project: ofProject?.key.id };
  const expired = expiredOf(backupRetention(all, [...volumes, ...directories], [finished]));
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

/** The project of a run, with the schedule of its directories. */
interface ScheduledProject {
  readonly key: ProjectKey;
  readonly isProtected: boolean;
  readonly schedule: Schedule;
  /** The names of the backups of its directories. */
  readonly directories: readonly string[];
  readonly scheduledOf: (directory: string) => ScheduledDirectory;
}

/** Any host can write a record, so the schedule that deletes comes from the files of this host. */
async function scheduledProject(
  ctx: Ctx,
  deps: BackupDeps,
  { parameters: { project: name } }: RunningBackup,
): Promise<ScheduledProject | null> {
  const { node, records, summaries, projects } = deps;
  // A project whose files cannot be read must not keep its volumes from their backups. The run reports that.
  const inspected = name === undefined ? null : await projects.inspect(ctx, name).catch(() => null);
  if (name === undefined || inspected === null) return null;
  const { places, state } = inspected;
  const { id, lineage, protection } = state;
  const { schedule } = projectPlanOf(records, { places: [...places], protection });
  const summary = knownSummary(summaries, { id, name, node });
  return {
    key: { id, name },
    isProtected: protection !== undefined,
    schedule,
    directories: places.filter(isBackedUpInPlace).map((place) => backupNameOf(name, place)),
    scheduledOf: (directory) => ({
      directory: { name: directory, lineage, source: id },
      summary,
      schedule,
      releasedUpTo: summary.releasedDrops?.[directory] ?? 0,
    }),
  };
}

/** A directory whose disk is not mounted is empty, and its backup succeeds. */
async function reportDrops(
  ctx: Ctx,
  deps: BackupDeps,
  { directories, key, scheduledOf }: ScheduledProject,
  all: readonly Backup[],
): Promise<void> {
  const isLarge = ({ after, before }: Decline<Backup>) =>
    isLargeLoss({ fromBytes: before.sizeBytes, toBytes: after.sizeBytes });
  const drops = directories.flatMap((name) => {
    const found = dropsOf(all, scheduledOf(name));
    const last = found.at(-1);
    if (last === undefined) return [];
    const shown = found.findLast(isLarge) ?? last;
    const { after, before } = shown;
    const sizes = `from ${roundSize(before.sizeBytes).text} to ${roundSize(after.sizeBytes).text}`;
    const text = `${name} has shrunk ${sizes}, so its backup ${before.id.slice(0, 8)} of ${before.time} does not expire`;
    return { name, text, sequence: last.after.sequence ?? 0, isLarge: isLarge(shown) };
  });
  await changeSummary(ctx, deps, key, (now) => ({ ...now, drops: drops.length > 0 ? drops : undefined }));
}

function isOf({ id }: RunningBackup, { run }: Backup): boolean {
  return run === id || run.startsWith(`${id}-`);
}

/** Reads the schedules now, because the user may have raised a number during the upload. */
async function scheduledVolumes(
  ctx: Ctx,
  { records, state }: BackupDeps,
  running: RunningBackup,
  repository: Repository,
): Promise<ScheduledVolume[]> {
  const entry = await state.get(ctx, backupKeys.backupDefault);
  const defaults = entry && backupDefaultRecord.decode(entry.key, entry.value);
  const found = await Promise.all(running.volumes.map(({ name }) => records.fetch(ctx, name)));
  return found.flatMap((volume, index) =>
    volume && volume.id === running.volumes[index]?.id
      ? {
          volume,
          schedule: backupPlanOf(volume, defaults).schedule,
          releasedUpTo: releasedUpTo(summaryOf(volume), repository.id),
        }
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
  const run = new BackupRun(deps, running, 'manual');
  await run.cleanUp(ctx);
  await run.giveUpOpenUpload(ctx);
  const { failure, volumes } = running;
  if (failure === null) return;
  await noteProjectFailure(ctx, deps, running, failure);
  await deps.reports.backupFailed(ctx, { volumes, reason: failure, project: running.parameters.project });
}

async function noteProjectFailure(
  ctx: Ctx,
  deps: BackupDeps,
  { parameters: { project } }: RunningBackup,
  reason: string,
): Promise<void> {
  if (project === undefined) return;
  const state = await deps.projects.findState(project).catch(() => null);
  const failure = { at: new Date().toISOString(), reason: reason.slice(0, 1000) };
  if (state) await changeSummary(ctx, deps, { id: state.id, name: project }, (now) => ({ ...now, failure }));
}
