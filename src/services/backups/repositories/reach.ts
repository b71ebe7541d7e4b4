/** Asks whether another host can read a repository. A directory may exist on some hosts only. */
import { z } from 'zod';
import type { RequestRoute } from '../../../cluster/link/link.js';
import type { Ctx } from '../../../context.js';
import type { BackupDeps } from '../deps.js';

const reachRoute: RequestRoute<string, boolean> = {
  name: 'backup-reach',
  action: 'open a repository on',
  input: z.string(),
  output: z.boolean(),
  timeoutMs: 150_000,
};

export function serveReach(life: Ctx, { link, repositories, setup }: BackupDeps): void {
  link.serveRequest(life, reachRoute, async (ctx, { input }) => {
    const repository = await repositories.get(ctx, input);
    return (await setup.identify(ctx, repository)) === repository.id;
  });
}

export function canReach(ctx: Ctx, { link }: BackupDeps, node: string, repository: string): Promise<boolean> {
  return link.request(ctx, node, reachRoute, repository).catch((err: unknown) => {
    ctx.signal.throwIfAborted();
    ctx.log.info({ node, repository, err }, 'a host cannot open the repository');
    return false;
  });
}
