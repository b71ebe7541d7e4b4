/** The command `backup verify`. */
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { forEachName } from '../../../cli/inspect.js';
import { followOperation } from '../../../cli/operations.js';

interface VerifyOptions {
  readonly node: string | undefined;
  readonly pool: string | undefined;
  readonly readAll: boolean;
}

/** Verifies one volume after the other, and prints the names of those that have passed. */
export const verifyBackups: Run<VerifyOptions> = async ({ names, options }, context) => {
  const { node, pool, readAll } = options;
  const volumes = names.length > 0 ? names : await volumesWithBackups(context);
  return forEachName(volumes, 'verified', async (volume) => {
    const { id } = await context.admin.post('/v1/verifications', { volume, node, pool, readsAll: readAll });
    const { remark } = await followOperation(context, id, Infinity).catch((reason: unknown) => {
      if (!(reason instanceof Failure)) throw reason;
      throw new Failure(reason.exitCode, `the backup of ${volume} is not verified: ${reason.message}`);
    });
    context.printError(`${volume}: ${remark}\n`);
  });
};

async function volumesWithBackups({ admin }: CommandContext): Promise<string[]> {
  const { volumes } = await admin.get('/v1/volumes');
  const names = volumes.filter(({ status }) => status.lastBackupAt !== undefined).map(({ name }) => name);
  if (names.length > 0) return names.sort();
  throw new Failure(exitCodes.failed, 'no volume has a backup: run "docker openebs backup create VOLUME"');
}
