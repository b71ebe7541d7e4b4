/** The command `backup verify`. */
import { type CommandContext, exitCodes, Failure, type Output, type Run } from '../../../cli/command.js';
import { openProject } from '../../projects/cli/front.js';
import { forEachName } from '../../../cli/inspect.js';
import { followOperation } from '../../../cli/operations.js';
import { confirmContainers } from './container-consent.js';
import type { verificationJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';
import { BEGIN_TIMEOUT_MS, READ_TIMEOUT_MS } from './time-limits.js';

interface VerifyOptions {
  readonly host: string | undefined;
  readonly pool: string | undefined;
  readonly readAll: boolean;
  readonly project: string | undefined;
  readonly repo: string | undefined;
  readonly yes: boolean;
}

/** Verifies one volume after the other, and prints the names of those that have passed. */
export const verifyBackups: Run<VerifyOptions, JsonOf<typeof verificationJson>> = async (
  { names, options },
  context,
) => {
  const { host: node, pool, project, readAll } = options;
  if (project !== undefined && (names.length > 0 || node !== undefined || readAll))
    throw new Failure(exitCodes.usage, '--project works without VOLUME, --host and --read-all');
  if (project !== undefined) return rehearse(context, project, options);
  if (options.repo !== undefined) throw new Failure(exitCodes.usage, '--repo works only with --project');
  const volumes = names.length > 0 ? names : await volumesWithBackups(context);
  return forEachName(volumes, 'verified', async (volume) => {
    const { id } = await context.admin.post('/v1/verifications', { volume, node, pool, readsAll: readAll });
    const remarks = await followProof(context, id, `the backup of ${volume} is not verified`);
    for (const remark of remarks) context.printError(`${volume}: ${remark}\n`);
  });
};

async function rehearse(
  context: CommandContext,
  project: string,
  { pool, repo, yes }: VerifyOptions,
): Promise<Output<JsonOf<typeof verificationJson>>> {
  const { admin } = await openProject(context, project);
  const backup = { project, repository: repo };
  const { preview } = await admin.post('/v1/projects/rehearsal-previews', backup, READ_TIMEOUT_MS);
  if (preview) await confirmContainers(context, preview, { project, yes });
  const { id } = await admin.post(
    '/v1/projects/rehearsals',
    { ...backup, pool, confirmed: preview?.digest },
    BEGIN_TIMEOUT_MS,
  );
  const remarks = await followProof(context, id, `the rehearsal of ${project} has failed`);
  return { document: { project, remarks }, text: `${project}\n`, notes: remarks };
}

/** Returns its remarks. The message of a failure begins with `failed`. */
async function followProof(context: CommandContext, id: string, failed: string): Promise<readonly string[]> {
  const { remarks } = await followOperation(context, id, Infinity).catch((cause: unknown) => {
    if (!(cause instanceof Failure)) throw cause;
    throw new Failure(cause.exitCode, `${failed}: ${cause.message}`, { cause });
  });
  return remarks;
}

async function volumesWithBackups({ admin }: CommandContext): Promise<string[]> {
  const { volumes } = await admin.get('/v1/volumes');
  const names = volumes.filter(({ status }) => status.lastBackupAt !== undefined).map(({ name }) => name);
  if (names.length > 0) return names.sort();
  throw new Failure(exitCodes.failed, 'no volume has a backup: run "docker openebs backup create VOLUME"');
}
