/** The routes that make backups, and change the default of their options. */
import type { Express } from 'express';
import { z } from 'zod';
import {
  changeBackupDefault,
  type DefaultsDeps,
  readBackupDefault,
} from '../../services/backups/defaults.js';
import type { BackupService } from '../../services/backups/making/backup-service.js';
import type { Ctx } from '../../context.js';
import { get, post } from '../endpoints.js';
import type {
  BackupCostMessage,
  BackupDefaultMessage,
  BackupResultMessage,
  BegunMessage,
} from '../messages.js';

/** What the routes for making backups need. */
export interface BackupRunRouteDeps extends DefaultsDeps {
  readonly ctx: Ctx;
  readonly service: BackupService;
}

const newBackup = z.strictObject({
  type: z.enum(['volume', 'project']),
  name: z.string(),
  repository: z.string().optional(),
  maxHoldMs: z.number().nonnegative().optional(),
  allowsMissingFiles: z.boolean().optional(),
});

const release = z.strictObject({ volume: z.string(), isForGood: z.boolean() });

const change = z.strictObject({ options: z.record(z.string(), z.string()) });

/** Adds `/v1/backup-runs` and `/v1/backup-default`. */
export function addBackupRunRoutes(app: Express, deps: BackupRunRouteDeps): void {
  const { ctx, service } = deps;
  post(app, '/v1/backup-runs/cost', newBackup, async (request): Promise<BackupCostMessage> => {
    return { cost: await service.estimate(ctx, request) };
  });
  post(app, '/v1/backup-runs', newBackup, async (request): Promise<BegunMessage> => {
    return { id: (await service.begin(ctx, request)).id };
  });
  post(app, '/v1/backup-runs/release', release, async ({ volume, isForGood }) => {
    await service.release(ctx, volume, isForGood);
    return {};
  });
  get(app, '/v1/backup-runs/:id', ({ params }): Promise<BackupResultMessage> => {
    return service.resultOf(ctx, String(params['id']));
  });
  get(app, '/v1/backup-default', async (): Promise<BackupDefaultMessage> => {
    return { options: await readBackupDefault(ctx, deps) };
  });
  post(app, '/v1/backup-default', change, async ({ options }): Promise<BackupDefaultMessage> => {
    return { options: await changeBackupDefault(ctx, deps, options) };
  });
}
