/**
 * Lists the backups in a repository on any host, also if the repository is a directory that only another host
 * has.
 */
import { Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { z } from 'zod';
import type { Ctx } from '../../../context.js';
import type { Route } from '../../../cluster/link/link.js';
import type { BackupDeps } from '../deps.js';
import { type Backup, backupShape } from '../format.js';
import { hasProblem, type Repository } from '../restic/restic.js';

/** A stream, because the answer can be larger than that of a request. */
const listRoute: Route<string> = { name: 'backup-list', action: 'list the backups on', input: z.string() };

/** Like `Restic.listAll`, but a host that does not find the repository asks the one that has added it. */
export interface Catalog {
  listAll(ctx: Ctx, repository: Repository): Promise<Backup[]>;
}

/** The catalog serves other hosts until `process` aborts. */
export function createCatalog(process: Ctx, { link, node, repositories, restic }: BackupDeps): Catalog {
  link.serveStream(process, listRoute, async (ctx, { input }) => {
    const backups = await restic.listAll(ctx, await repositories.get(ctx, input));
    return Readable.from([Buffer.from(JSON.stringify(backups))]);
  });
  const listThere = async (ctx: Ctx, repository: Repository): Promise<Backup[]> => {
    const upload = { input: repository.name, body: Readable.from([]) };
    return z.array(backupShape).parse(await json(await link.stream(ctx, repository.node, listRoute, upload)));
  };
  return {
    listAll: (ctx, repository) =>
      restic.listAll(ctx, repository).catch((reason: unknown) => {
        if (!hasProblem(reason, 'missing') || repository.node === node) throw reason;
        return listThere(ctx, repository).catch((err: unknown) => {
          ctx.log.warn({ err }, 'the host that has added the repository cannot list its backups either');
          throw reason;
        });
      }),
  };
}
