/** Lets `project clone --at` choose a backup. */
import { type Call, type CommandContext, exitCodes, Failure, printProgress } from '../../../cli/command.js';
import { parsePointInTime, type Point } from '../../../cli/point-in-time.js';
import { attempt } from '../../../lib/attempt.js';
import { type CloneOptions, type CloneOutput, loadCloning } from '../../copies/cli/front.js';
import { confirmContainers } from './container-consent.js';
import { readPoints } from './restore/request.js';

export interface BackupCloneOptions extends CloneOptions {
  readonly repo: string | undefined;
}

/** A snapshot is far quicker, so it serves a time unless it is this much older. */
const NEAR_MS = 24 * 3_600_000;

/** Returns null if the user means the present state or a snapshot. */
export async function cloneBackup(
  call: Call<BackupCloneOptions>,
  context: CommandContext,
): Promise<CloneOutput | null> {
  const { admin } = context;
  const {
    names: [project = ''],
    options: { at, dryRun, repo, yes },
  } = call;
  if (at === undefined && repo === undefined) return null;
  const { chooseSnapshot, cloneWith, COPY_TIMEOUT_MS, openHere } = await loadCloning();
  const open = await openHere(context, project);
  const snapshot =
    at === undefined || repo !== undefined ? undefined : attempt(() => chooseSnapshot(open, at));
  if (snapshot && isNear(snapshot, at ?? '')) return null;
  const point = attempt(() => readPoints(at === undefined ? [] : [at]));
  if (!point && repo === undefined) return null;

  const choice = { project, repository: repo, ...(point ?? readPoints([at ?? ''])) };
  const found = await admin
    .post('/v1/backup-clone-previews', choice, COPY_TIMEOUT_MS)
    .catch((cause: unknown) => {
      if (!(cause instanceof Failure) || repo !== undefined) throw cause;
      if (snapshot) return null;
      throw new Failure(
        exitCodes.failed,
        `project ${project} has no such snapshot, and no such backup: ${cause.message}`,
        { cause },
      );
    });
  if (found === null || (snapshot && Date.parse(snapshot.createdAt) >= Date.parse(found.preview.time)))
    return null;
  const { isKnown, preview } = found;
  if (!isKnown && !dryRun) await confirmContainers(context, preview, { project, yes });
  if (!dryRun)
    printProgress(context, 'restoring the backup: "docker openebs operation ls" shows the progress');
  return cloneWith(context, call, (request) =>
    admin.post('/v1/backup-clones', { ...request, choice, digest: preview.digest }, COPY_TIMEOUT_MS),
  );
}

function isNear({ createdAt, name }: Point, at: string): boolean {
  return name === at || (parsePointInTime(at, Date.now()) ?? 0) - Date.parse(createdAt) <= NEAR_MS;
}
