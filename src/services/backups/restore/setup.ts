/**
 * Saves the set-up of a cluster with its backups, and gives another cluster what that lacks of it. Whoever
 * has the password can forge a set-up, so root sees it first (cli/restore/all.ts). It replaces nothing.
 */
import { notificationKinds } from '../../../cluster/notifications/notification-kinds.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { plain } from '../../../lib/text.js';
import { RECENT_MS } from '../../projects/front.js';
import { changeBackupDefault, type OptionTexts, readBackupDefault } from '../defaults.js';
import type { BackupDeps } from '../deps.js';
import { type Backup, byTime } from '../format.js';
import { knownDefault } from '../records.js';
import { repositoryAccessShape } from '../repositories/repository-record.js';
import { RepositoryService } from '../repositories/repository-service.js';
import type { Setup } from '../repositories/saved-setup.js';
import type { Repository } from '../restic/restic.js';
import { backupOptions } from '../volume-fields.js';
import { openBackup, readOfCluster } from './descriptions.js';
import { repositoryFor } from './plan.js';
import type { ProjectFilesRequest, RestoreRequest } from './restore-requests.js';

/** What a cluster lacks of a set-up, without secrets. */
export interface SetupPlan {
  /** Name of the repository that the restore reads first. */
  readonly repository: string;
  /** The one that has the set-up. Null if the cluster lacks nothing. */
  readonly backup: Backup | null;
  /** What it is, and its value. */
  readonly rows: readonly (readonly [string, string])[];
  readonly notes: readonly string[];
}

const REPOSITORY_OPTION = backupOptions.backupRepository.name;

/** Returns the set-up for a backup in this repository. */
export async function describeSetup(ctx: Ctx, deps: BackupDeps, own: Repository): Promise<Setup> {
  const { clusterId, notifications, records, repositories } = deps;
  return {
    cluster: clusterId,
    repositories: (await repositories.list(ctx)).map((one) => ({
      name: one.name,
      id: one.id,
      ...(one.id !== own.id && { access: repositoryAccessShape.parse(one) }),
    })),
    notifications: (await notifications.receivers(ctx)).map(({ isForFailuresOnly, kind, secretUrl }) => ({
      kind,
      url: secretUrl,
      isForFailuresOnly,
    })),
    ...(knownDefault(records) && { defaults: await readBackupDefault(ctx, deps) }),
  };
}

/** Takes the newest backup of another cluster that the request allows. Changes nothing. */
export async function planSetup(ctx: Ctx, deps: BackupDeps, request: RestoreRequest): Promise<SetupPlan> {
  const { atMs = Infinity, ids } = request;
  const repository = await repositoryFor(ctx, deps, request);
  const nothing = { repository: repository.name, backup: null, rows: [], notes: [] };
  try {
    const backups = (await deps.restic.listAll(ctx, repository, ids))
      .filter(({ incomplete, time, type }) => !incomplete && type !== 'directory' && Date.parse(time) <= atMs)
      .toSorted(byTime);
    const found = await findFormerSetup(ctx, deps, repository.name, backups);
    const rows = found ? rowsOf(await findLacking(ctx, deps, found.setup)) : [];
    if (found === null || rows.length === 0) return nothing;
    const firstOwn = backups[backups.indexOf(found.backup) + 1];
    if (firstOwn === undefined || Date.now() - Date.parse(firstOwn.time) <= RECENT_MS)
      return { ...nothing, backup: found.backup, rows };
    // By now, the user has probably removed what the cluster lacks.
    const command = commandFor({ repository: repository.name, backup: found.backup });
    return {
      ...nothing,
      notes: [`the former hosts had more set-up than these. To see it: ${command} --dry-run`],
    };
  } catch (reason) {
    ctx.signal.throwIfAborted();
    const note = `the set-up of the former hosts cannot be read: ${AppError.from(reason).message}. To take it from an earlier backup, add --at`;
    return { ...nothing, notes: [plain(note)] };
  }
}

interface FormerSetup {
  readonly backup: Backup;
  readonly setup: Setup;
}

/**
 * A backup follows each restore, so the newest ones may be of this cluster. Finds the last one before
 * these by halving, because each description takes a start of restic.
 */
async function findFormerSetup(
  ctx: Ctx,
  deps: BackupDeps,
  repository: string,
  backups: readonly Backup[],
  index = backups.length - 1,
): Promise<FormerSetup | null> {
  const backup = backups[index];
  if (backup === undefined) return null;
  const among = (some: readonly Backup[]) =>
    findFormerSetup(ctx, deps, repository, some, Math.floor(some.length / 2));
  const setup = await readSetup(ctx, deps, { repository, backup });
  if (setup?.cluster === deps.clusterId) return among(backups.slice(0, index));
  return (await among(backups.slice(index + 1))) ?? (setup ? { backup, setup } : null);
}

/** Undefined for a backup of an earlier version. */
async function readSetup(
  ctx: Ctx,
  deps: BackupDeps,
  { backup, repository }: ProjectFilesRequest,
): Promise<Setup | undefined> {
  return (await readOfCluster(ctx, await openBackup(ctx, deps, repository, backup))).setup;
}

/** A part that fails holds up neither the others nor the data. Returns what the user should know. */
export async function restoreSetup(
  ctx: Ctx,
  deps: BackupDeps,
  request: ProjectFilesRequest,
): Promise<string[]> {
  const setup = await readSetup(ctx, deps, request);
  // What this cluster lacks of its own set-up, its user has removed.
  if (setup === undefined || setup.cluster === deps.clusterId) return [];
  const lacking = await findLacking(ctx, deps, setup);
  const notes: string[] = [];
  const again = commandFor(request);
  const attempt = async (what: string, work: () => Promise<unknown>) => {
    try {
      await work();
      notes.push(`restored ${what}`);
    } catch (reason) {
      ctx.signal.throwIfAborted();
      notes.push(`${what} is not restored: ${AppError.from(reason).message}. To try it again: ${again}`);
    }
  };
  const service = new RepositoryService(deps);
  const isFresh = (await deps.repositories.list(ctx)).length === 1;
  for (const access of lacking.repositories)
    await attempt(`repository ${access.name}`, async () => {
      if ((await service.add(ctx, access, { creates: false })) === null)
        throw new AppError('not_found', 'there is no repository at its URL');
    });

  // The user may have added a repository under another name than it had.
  const present = await deps.repositories.list(ctx);
  const nameOf = (id: string | undefined) => present.find((one) => one.id === id)?.name;
  const { repositories: former } = setup;
  const first = nameOf(former[0]?.id);
  if (isFresh && first !== undefined && first !== present[0]?.name)
    await service.update(ctx, first, {}, true);
  const { defaults } = lacking;
  if (defaults) {
    const named = former.find(({ name }) => name === defaults[REPOSITORY_OPTION]);
    const options = {
      ...defaults,
      ...(named && { [REPOSITORY_OPTION]: nameOf(named.id) ?? request.repository }),
    };
    await attempt(`the default ${textOf(options)}`, () => changeBackupDefault(ctx, deps, options));
  }
  for (const one of lacking.notifications)
    await attempt(`the notification by ${one.kind}`, () => deps.notifications.set(ctx, one));
  return notes.map((note) => plain(note));
}

function commandFor({ backup, repository }: ProjectFilesRequest): string {
  return `docker openebs backup restore --all --repo ${repository} --at ${backup.id.slice(0, 8)}`;
}

interface Lacking {
  readonly setup: Setup;
  readonly repositories: readonly NonNullable<Setup['repositories'][number]['access']>[];
  readonly notifications: readonly Parameters<BackupDeps['notifications']['set']>[1][];
  readonly defaults: OptionTexts | undefined;
}

async function findLacking(ctx: Ctx, deps: BackupDeps, setup: Setup): Promise<Lacking> {
  const [present, receivers] = [await deps.repositories.list(ctx), await deps.notifications.receivers(ctx)];
  const freeNameOf = (name: string) =>
    present.some((one) => one.name === name) ? `${name.slice(0, 56)}-former` : name;
  return {
    setup,
    repositories: setup.repositories.flatMap(({ access, id }) =>
      access && !present.some((one) => one.id === id) ? { ...access, name: freeNameOf(access.name) } : [],
    ),
    notifications: notificationKinds
      .filter((kind) => !receivers.some((one) => one.kind === kind))
      .flatMap((kind) =>
        setup.notifications.filter((one) => one.kind === kind).map((one) => ({ ...one, kind })),
      ),
    defaults: knownDefault(deps.records) === null ? setup.defaults : undefined,
  };
}

function rowsOf({ defaults, notifications, repositories, setup }: Lacking): SetupPlan['rows'] {
  const first = setup.repositories[0]?.access?.url;
  return [
    ...repositories.map(
      ({ name, url }) => [`repository ${name}`, url === first ? `${url} (the default)` : url] as const,
    ),
    ...(defaults ? [['backup default', textOf(defaults)] as const] : []),
    ...notifications.map(({ kind, url }) => [`notification by ${kind}`, URL.parse(url)?.host ?? ''] as const),
  ];
}

function textOf(options: OptionTexts): string {
  return Object.entries(options)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
}
