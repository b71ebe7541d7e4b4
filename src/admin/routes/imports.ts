/** The routes that begin imports. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { Imports } from '../../services/imports/imports.js';
import { post } from '../endpoints.js';

/** What the routes for imports need. */
export interface ImportRouteDeps {
  readonly ctx: Ctx;
  readonly imports: Pick<Imports, 'importVolume' | 'importProject'>;
}

/** Adds `/v1/imports`. */
export function addImportRoutes(app: Express, { ctx, imports }: ImportRouteDeps): void {
  const choices = z.strictObject({ options: z.record(z.string(), z.string()), recreate: z.boolean() });
  const ofVolume = choices.extend({ volume: z.string(), from: z.string().optional() });
  const ofProject = choices.extend({
    project: z.string(),
    copiedPaths: z.record(z.string(), z.array(z.string())),
  });
  post(app, '/v1/imports/volumes', ofVolume, (request) => imports.importVolume(ctx, request));
  post(app, '/v1/imports/projects', ofProject, (request) => imports.importProject(ctx, request));
}
