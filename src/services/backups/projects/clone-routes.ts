/** The routes for copies from backups. No other host can call them. */
import { z } from 'zod';
import { post } from '../../../admin/route.js';
import type { Ctx } from '../../../context.js';
import { copyRequestShape } from '../../copies/front.js';
import type { BackupDeps } from '../deps.js';
import { choiceShape, originOfBackup, previewClone } from './clones.js';

declare module '../../../admin/contract.js' {
  interface RouteGroups {
    readonly backupClones: typeof cloneRoutes;
  }
}

export function cloneRoutes(ctx: Ctx, deps: BackupDeps) {
  return [
    post('/v1/backup-clone-previews', {
      input: choiceShape,
      handle: (choice) => previewClone(ctx, deps, choice),
    }),
    post('/v1/backup-clones', {
      input: copyRequestShape.extend({ choice: choiceShape, digest: z.string() }),
      handle: async (request) => deps.copies.create(ctx, request, await originOfBackup(ctx, deps, request)),
    }),
  ];
}
