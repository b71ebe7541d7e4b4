/**
 * The runs of a project upload side by side, one for each repository. They need this lock only for what
 * concerns its containers.
 *
 * INVARIANT: while a run has the lock, no other one has stopped a container of the project, or is between its
 * commands. Otherwise that one could start a database whose files this one is reading.
 */
import type { OperationRecord } from '../../../cluster/state/records.js';
import type { Ctx } from '../../../context.js';
import { sleep } from '../../../lib/sleep.js';
import type { BackupDeps } from '../deps.js';
import { BACKUP_KINDS } from '../runs.js';
import { backupCheckpoint, type BackupParameters, backupParameters, type RunState } from './run-state.js';

const POLL_MS = 500;

/** Runs `work` with the lock of the run's project. A single volume needs only its reservation. */
export function withContainerLock<Result>(
  ctx: Ctx,
  run: RunState,
  work: () => Promise<Result>,
): Promise<Result> {
  const { deps, operation } = run;
  const { project } = operation.parameters;
  if (project === undefined) return work();
  const isInTheWay = (other: OperationRecord) => other.id !== operation.id && holdsContainers(other);
  return deps.containerLocks.run(project, ctx.signal, async () => {
    // A run that has failed, was canceled or has crashed starts its containers without the lock.
    while ((await runningBackupsOf(ctx, deps, project)).some(isInTheWay)) await sleep(POLL_MS, ctx.signal);
    return work();
  });
}

/** Returns the backups of a project that run on this host, by hand or by schedule. */
export async function runningBackupsOf(
  ctx: Ctx,
  { node, operations }: BackupDeps,
  project: string,
): Promise<(OperationRecord & Pick<BackupParameters, 'repository'>)[]> {
  return (await operations.running(ctx)).flatMap((one) => {
    if (!BACKUP_KINDS.includes(one.kind) || one.node !== node) return [];
    const { data } = backupParameters.safeParse(one.parameters);
    return data?.project === project ? { ...one, repository: data.repository } : [];
  });
}

function holdsContainers({ checkpoint }: OperationRecord): boolean {
  const { holdsDirectories = false, hosts = [] } = backupCheckpoint.safeParse(checkpoint).data ?? {};
  return holdsDirectories || hosts.length > 0;
}
