/** The routes that restore backups. */
import type { Express } from 'express';
import { z } from 'zod';
import { backupShape } from '../../services/backups/format.js';
import {
  beginRequestShape,
  type RestoreRequests,
  restoreRequestShape,
} from '../../services/backups/restore/restore-requests.js';
import type { Ctx } from '../../context.js';
import { post } from '../endpoints.js';

/** What the routes for restores need. */
export interface RestoreRouteDeps {
  readonly ctx: Ctx;
  readonly restores: RestoreRequests;
}

const projectShape = z.strictObject({ repository: z.string(), backup: backupShape });

/** Adds `/v1/restores` and the routes below it. */
export function addRestoreRoutes(app: Express, { ctx, restores }: RestoreRouteDeps): void {
  post(app, '/v1/restores/plan', restoreRequestShape, (request) => restores.plan(ctx, request));
  post(app, '/v1/restores/project', projectShape, ({ repository, backup }) =>
    restores.readProject(ctx, repository, backup),
  );
  post(app, '/v1/restores', beginRequestShape, (request) => restores.begin(ctx, request));
}
