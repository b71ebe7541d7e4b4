/** The routes for repositories, and for making, verifying and restoring backups. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import { repositoryAccessShape } from './repositories/repository-record.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { changeBackupDefault, readBackupDefault } from './defaults.js';
import type { BackupDeps } from './deps.js';
import { defectsOf } from './defects.js';
import type { Defect } from './runs.js';
import { type Backup, backupShape, byTime } from './format.js';
import type { BackupService } from './making/backup-service.js';
import { listPlans } from './plan-list.js';
import { findLongHolds } from './watch/long-holds.js';
import type { LostBackups } from './watch/lost-backups.js';
import type { Rehearsals } from './projects/rehearsal.js';
import type { Catalog } from './repositories/catalog.js';
import type { Integrity } from './repositories/integrity.js';
import { chooseRepository, type Repositories } from './repositories/repositories.js';
import type { RepositoryService } from './repositories/repository-service.js';
import { browse, browseRequestShape } from './restore/browsing.js';
import { planSetup, restoreSetup } from './restore/setup.js';
import { planRestore } from './restore/plan.js';
import type { Restores } from './restore/restores.js';
import { beginRequestShape, placeholderShape, restoreRequestShape } from './restore/restore-requests.js';
import { versionsRequestShape } from './restore/versions/model.js';
import { copyFromSnapshot, listVersions } from './restore/versions/versions.js';
import type { Verifications } from './watch/verification.js';
import { checkPath } from './restore/project/paths.js';
import { rejectIfRunning } from './restore/project/placeholders.js';
import { rejectIfUsed } from './restore/project/directories.js';
import type { ProjectRestores } from './restore/project/project-restores.js';
import { commandShape, projectRestoreShape } from './restore/project/request.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly repositories: typeof repositoryRoutes;
    readonly backupRuns: typeof backupRunRoutes;
    readonly backupWatch: typeof backupWatchRoutes;
    readonly backupPlans: typeof backupPlanRoutes;
    readonly restores: typeof restoreRoutes;
    readonly projectBackups: typeof projectBackupRoutes;
  }
}

export interface RepositoryRouteDeps {
  /** Lives as long as the process, so a change goes on after its caller has disconnected. */
  readonly ctx: Ctx;
  readonly service: RepositoryService;
  readonly repositories: Repositories;
  readonly catalog: Catalog;
  readonly backups: BackupService;
}

/** A backup, with the name of its repository. */
export interface BackupMessage extends Backup {
  readonly repository: string;
  /** It does not expire, because its volume has shrunk sharply. */
  readonly isKept: boolean;
  /** Missing: it is sound. */
  readonly defect?: Defect | undefined;
  /** Empty: it has expired. */
  readonly whyKept: readonly string[];
}

export interface BackupsMessage {
  /** Also the incomplete ones. The oldest is first. */
  readonly backups: readonly BackupMessage[];
  /** Why repositories could not be read. */
  readonly problems: readonly string[];
}

const repositoryName = z.string().min(1).max(255);

export function repositoryRoutes(deps: RepositoryRouteDeps) {
  const { ctx, service } = deps;
  return [
    get('/v1/repositories', {
      // The URL of a repository cannot contain a password.
      isReadOnly: true,
      handle: async () => ({ repositories: await service.list(ctx) }),
    }),
    post('/v1/repositories', {
      input: z.strictObject({
        ...repositoryAccessShape.shape,
        name: repositoryName,
        creates: z.boolean(),
        isPasswordNew: z.boolean().optional(),
      }),
      // Null if there is no repository at the URL, and the request has not asked to create one.
      handle: async ({ creates, isPasswordNew, ...access }) => ({
        repository: await service.add(ctx, access, { creates, isPasswordNew }),
      }),
    }),
    post('/v1/repositories/update', {
      input: z.strictObject({
        ...repositoryAccessShape.partial().shape,
        name: repositoryName,
        makesDefault: z.boolean(),
      }),
      handle: ({ name, makesDefault, ...changes }) => service.update(ctx, name, changes, makesDefault),
    }),
    post('/v1/repositories/remove', {
      input: z.strictObject({
        name: repositoryName,
        isForced: z.boolean(),
        isPreview: z.boolean().optional(),
      }),
      handle: ({ name, isForced, isPreview }) => service.remove(ctx, name, isForced, isPreview),
    }),
    get('/v1/repositories/backups', {
      isReadOnly: true,
      input: z.strictObject({ repository: z.string().optional() }),
      handle: ({ repository }) => listBackups(deps, repository),
    }),
  ];
}

/** One repository that cannot be read does not hide the backups in the others. */
async function listBackups(deps: RepositoryRouteDeps, name: string | undefined): Promise<BackupsMessage> {
  const { catalog, ctx } = deps;
  const all = await deps.repositories.list(ctx);
  const chosen = name === undefined && all.length > 0 ? all : [chooseRepository(all, name)];
  const problems: string[] = [];
  const kept = deps.service.keptBackups();
  const lists = chosen.map(async (repository): Promise<BackupMessage[]> => {
    try {
      const found = await catalog.listAll(ctx, repository);
      const retention = deps.backups.retentionOf(repository, found);
      const defects = defectsOf(found.filter(({ incomplete }) => incomplete === undefined));
      return found.map((backup) => ({
        ...backup,
        repository: repository.name,
        isKept: kept.has(backup.id.slice(0, 8)),
        defect: defects.get(backup),
        whyKept: retention.get(backup) ?? ['incomplete'],
      }));
    } catch (reason) {
      problems.push(AppError.from(reason).message);
      return [];
    }
  });
  return { backups: (await Promise.all(lists)).flat().toSorted(byTime), problems };
}

const newBackup = z.strictObject({
  type: z.enum(['volume', 'project']),
  name: z.string(),
  repository: z.string().optional(),
  maxHoldMs: z.number().nonnegative().optional(),
  allowsMissingFiles: z.boolean().optional(),
});

export function backupRunRoutes(ctx: Ctx, deps: BackupDeps, service: BackupService) {
  return [
    post('/v1/backup-runs/cost', {
      input: newBackup,
      // Null if that backup runs already.
      handle: async (request) => ({
        cost: await service.estimate(ctx, request),
        repositories: service.severalRepositoriesFor(request),
      }),
    }),
    post('/v1/backup-runs', {
      input: newBackup,
      handle: async (request) => ({ id: (await service.begin(ctx, request)).id }),
    }),
    post('/v1/backup-runs/release', {
      input: z.strictObject({ volume: z.string(), isForGood: z.boolean() }),
      handle: ({ volume, isForGood }) => service.release(ctx, volume, isForGood),
    }),
    get('/v1/backup-runs/:id', {
      input: z.strictObject({ id: z.string() }),
      handle: ({ id }) => service.resultOf(ctx, id),
    }),
    get('/v1/backup-default', {
      isReadOnly: true,
      handle: async () => ({ options: await readBackupDefault(ctx, deps) }),
    }),
    // Changes only the options that the request names.
    post('/v1/backup-default', {
      input: z.strictObject({ options: z.record(z.string(), z.string()) }),
      handle: async ({ options }) => ({ options: await changeBackupDefault(ctx, deps, options) }),
    }),
  ];
}

export function backupPlanRoutes(ctx: Ctx, deps: BackupDeps) {
  return [
    get('/v1/backup-plans', {
      isReadOnly: true,
      handle: async () => ({ ...listPlans(deps, new Date()), longHolds: await findLongHolds(ctx, deps) }),
    }),
  ];
}

export function backupWatchRoutes(
  ctx: Ctx,
  integrity: Integrity,
  verifications: Verifications,
  lostBackups: LostBackups,
) {
  return [
    post('/v1/backup-removals', {
      input: z.strictObject({ repository: repositoryName, ids: z.array(backupShape.shape.id).min(1) }),
      handle: ({ repository, ids }) => lostBackups.remove(ctx, repository, ids),
    }),
    post('/v1/verifications', {
      input: z.strictObject({
        volume: z.string(),
        node: z.string().optional(),
        pool: z.string().optional(),
        readsAll: z.boolean(),
      }),
      handle: async (request) => ({ id: (await verifications.begin(ctx, request)).id }),
    }),
    post('/v1/repositories/repair', {
      input: z.strictObject({ name: z.string().min(1), removal: z.enum(['none', 'replaced', 'all']) }),
      handle: ({ name, removal }) => integrity.repair(ctx, name, removal),
    }),
  ];
}

const rehearsedBackup = z.strictObject({ project: z.string(), repository: z.string().optional() });

/** Other hosts can call these too (projects/hosts/forwarding.ts). */
export function projectBackupRoutes(ctx: Ctx, service: BackupService, rehearsals: Rehearsals) {
  return [
    post('/v1/projects/rehearsal-previews', {
      input: rehearsedBackup,
      handle: async (request) => ({ preview: await rehearsals.preview(ctx, request) }),
    }),
    post('/v1/projects/rehearsals', {
      input: rehearsedBackup.extend({ pool: z.string().optional(), confirmed: z.string().optional() }),
      handle: async (request) => ({ id: (await rehearsals.begin(ctx, request)).id }),
    }),
    post('/v1/projects/released-backups', {
      input: z.strictObject({ project: z.string(), isForGood: z.boolean() }),
      handle: ({ project, isForGood }) => service.releaseDirectories(ctx, project, isForGood),
    }),
  ];
}

export function restoreRoutes(ctx: Ctx, deps: BackupDeps, restores: Restores, projects: ProjectRestores) {
  return [
    post('/v1/restores/plan', {
      input: restoreRequestShape,
      handle: (request) => planRestore(ctx, deps, request),
    }),
    post('/v1/restores/setup-plan', {
      input: restoreRequestShape,
      handle: (request) => planSetup(ctx, deps, request),
    }),
    post('/v1/restores/setup', {
      input: z.strictObject({ repository: z.string(), backup: backupShape }),
      handle: async (request) => ({ notes: await restoreSetup(ctx, deps, request) }),
    }),
    post('/v1/backup-files', { input: browseRequestShape, handle: (request) => browse(ctx, deps, request) }),
    post('/v1/file-versions', {
      input: versionsRequestShape,
      handle: (request) => listVersions(ctx, deps, request),
    }),
    post('/v1/file-versions/copy', {
      input: versionsRequestShape.extend({ snapshot: z.string(), target: z.string().startsWith('/') }),
      handle: (request) => copyFromSnapshot(ctx, deps, request),
    }),
    post('/v1/restores/project', {
      input: z.strictObject({ repository: z.string(), backup: backupShape }),
      handle: (request) => projects.read(ctx, request),
    }),
    post('/v1/project-restores/check', {
      input: z.strictObject({
        project: z.string(),
        targets: z.array(z.string()),
        placeholders: z.array(placeholderShape).readonly().default([]),
      }),
      async handle({ placeholders, project, targets }) {
        await rejectIfUsed(ctx, deps, project, targets);
        await rejectIfRunning(ctx, deps, project, placeholders);
      },
    }),
    post('/v1/project-restores/check-path', {
      input: z.strictObject({ volume: z.string(), target: z.string().startsWith('/') }),
      handle: (request) => checkPath(ctx, deps, request),
    }),
    post('/v1/project-restores/running', {
      input: commandShape,
      handle: async (command) => ({ operation: await projects.findRunning(ctx, command) }),
    }),
    post('/v1/project-restores', {
      input: projectRestoreShape,
      hasFiles: true,
      handle: async (request) => ({ operation: await projects.begin(ctx, request) }),
    }),
    post('/v1/project-restores/result', {
      input: z.strictObject({ operation: z.string() }),
      handle: ({ operation }) => projects.resultOf(ctx, operation),
    }),
    post('/v1/restores', { input: beginRequestShape, handle: (request) => restores.begin(ctx, request) }),
  ];
}
