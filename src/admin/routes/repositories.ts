/** The routes that manage repositories, and list the backups in them. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Catalog } from '../../services/backups/repositories/catalog.js';
import { chooseRepository, type Repositories } from '../../services/backups/repositories/repositories.js';
import type { RepositoryService } from '../../services/backups/repositories/repository-service.js';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { repositoryAccessShape } from '../../cluster/state/repository-record.js';
import { get, parametersOf, post } from '../endpoints.js';
import type {
  AddedRepositoryMessage,
  BackupMessage,
  RepositoriesMessage,
  RepositoryBackupsMessage,
} from '../messages.js';

/** What the routes of repositories work with. */
export interface RepositoryRouteDeps {
  /** Lives as long as the process, so a change goes on after its caller has disconnected. */
  readonly ctx: Ctx;
  readonly service: RepositoryService;
  readonly repositories: Repositories;
  readonly catalog: Catalog;
}

/** Adds `/v1/repositories` and the routes below it. */
export function addRepositoryRoutes(app: Express, deps: RepositoryRouteDeps): void {
  const { ctx, service } = deps;
  const name = z.string().min(1).max(255);
  get(app, '/v1/repositories', async (): Promise<RepositoriesMessage> => ({
    repositories: await service.list(ctx),
  }));
  const addition = z.strictObject({ ...repositoryAccessShape.shape, name, creates: z.boolean() });
  post(
    app,
    '/v1/repositories',
    addition,
    async ({ creates, ...access }): Promise<AddedRepositoryMessage> => ({
      repository: await service.add(ctx, access, creates),
    }),
  );
  const update = z.strictObject({
    ...repositoryAccessShape.partial().shape,
    name,
    makesDefault: z.boolean(),
  });
  post(app, '/v1/repositories/update', update, async ({ name: chosen, makesDefault, ...changes }) => {
    await service.update(ctx, chosen, changes, makesDefault);
    return {};
  });
  post(app, '/v1/repositories/remove', z.strictObject({ name, isForced: z.boolean() }), async (body) => {
    await service.remove(ctx, body.name, body.isForced);
    return {};
  });
  get(app, '/v1/repositories/backups', ({ query }) =>
    listBackups(deps, parametersOf(query, ['repository']).repository),
  );
}

/** One repository that cannot be read does not hide the backups in the others. */
async function listBackups(
  deps: RepositoryRouteDeps,
  name: string | undefined,
): Promise<RepositoryBackupsMessage> {
  const { catalog, ctx } = deps;
  const all = await deps.repositories.list(ctx);
  const chosen = name === undefined && all.length > 0 ? all : [chooseRepository(all, name)];
  const problems: string[] = [];
  const kept = deps.service.keptBackups();
  const lists = chosen.map(async (repository): Promise<BackupMessage[]> => {
    try {
      return (await catalog.list(ctx, repository)).map((backup) => ({
        ...backup,
        repository: repository.name,
        isKept: kept.has(backup.id.slice(0, 8)),
      }));
    } catch (reason) {
      problems.push(AppError.from(reason).message);
      return [];
    }
  });
  const backups = (await Promise.all(lists)).flat();
  return {
    backups: backups.toSorted((one, other) => Date.parse(one.time) - Date.parse(other.time)),
    problems,
  };
}
