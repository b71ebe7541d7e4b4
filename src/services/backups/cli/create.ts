/** The commands that make a backup, and set the default schedule. */
import type { InputOf } from '../../../admin/contract.js';
import type { BackupResult } from '../making/backup-service.js';
import { splitPair } from '../../../lib/text.js';
import { type CommandContext, exitCodes, Failure, type Run } from '../../../cli/command.js';
import { forEachName } from '../../../cli/inspect.js';
import { explainInterrupt, followOperation } from '../../../cli/operations.js';
import { size, table } from '../../../cli/output/table.js';
import { openProject } from '../../projects/cli/front.js';
import { confirmSnapshotCost, UNASKED_HOLD_MS } from '../../snapshots/cli/front.js';
import type { YesOption } from '../../../cli/consent.js';
import type { defaultOptionsJson, newBackupsJson, releasedBackupsJson } from './json.js';
import { BEGIN_TIMEOUT_MS, TRANSFER_TIMEOUT_MS } from './time-limits.js';
import type { JsonOf } from '../../../cli/json/shape.js';

interface CreateOptions extends YesOption {
  readonly project: string | undefined;
  readonly repo: string | undefined;
  readonly allowMissingFiles: boolean;
}

/** Runs `backup create`. The backup continues if the command is interrupted. */
export const createBackup: Run<CreateOptions, JsonOf<typeof newBackupsJson>> = async (
  { names: [volume], options },
  context,
) => {
  const { admin } = context;
  const name = volume ?? options.project;
  if (name === undefined || (volume !== undefined && options.project !== undefined))
    throw new Failure(exitCodes.usage, 'name either a volume, or a project with --project');
  if (volume !== undefined && options.allowMissingFiles)
    throw new Failure(exitCodes.usage, '--allow-missing-files works only with --project');
  const type = volume === undefined ? 'project' : 'volume';
  const request: InputOf<'POST', '/v1/backup-runs/cost'> = {
    type,
    name,
    repository: options.repo,
    allowsMissingFiles: options.allowMissingFiles,
  };
  const { cost, repositories } = await admin.post('/v1/backup-runs/cost', request, BEGIN_TIMEOUT_MS);
  const maxHoldMs = cost
    ? await confirmSnapshotCost(context, `${type} ${name}`, cost, options)
    : UNASKED_HOLD_MS;
  const results: BackupResult[] = [];
  const failures: string[] = [];
  // One repository that fails or hangs does not keep the others from their backups.
  const failIn = (repository: string | undefined) => (reason: unknown) => {
    if (repositories.length === 0 || !(reason instanceof Failure)) throw reason;
    failures.push(`the backup in repository ${repository ?? ''} has failed: ${reason.message}`);
    return null;
  };
  const begun = new Map<string | undefined, string>();
  for (const repository of repositories.length > 0 ? repositories : [options.repo]) {
    const operation = await admin
      .post('/v1/backup-runs', { ...request, repository, maxHoldMs }, BEGIN_TIMEOUT_MS)
      .catch(failIn(repository));
    if (operation) begun.set(repository, operation.id);
  }
  if (begun.size > 0) explainInterrupt(context, 'backup', [...begun.values()].join(' '));
  for (const [repository, id] of begun) {
    const result = await awaitResult(context, id).catch(failIn(repository));
    if (result) results.push(result);
  }
  const [first] = results;
  if (first === undefined) throw new Failure(exitCodes.failed, failures);
  const idOf = ({ backups, whole }: BackupResult) => (type === 'project' ? whole?.id : backups[0]?.id);
  const rows = results.flatMap(({ backups, repository, whole }) =>
    [...backups, ...(whole ? [{ ...whole, name: '(whole project)' }] : [])].map((one) => [
      one.id.slice(0, 8),
      one.name,
      repository,
      size(one.sizeBytes),
      size(one.addedBytes),
    ]),
  );
  const notes = [...new Set(results.flatMap((one) => one.notes)), ...failures];
  const others = results.slice(1).map((one) => ({ repository: one.repository, id: idOf(one) }));
  return {
    document: { ...first, id: idOf(first), others, notes },
    text: table(['BACKUP', 'VOLUME', 'REPOSITORY', 'SIZE', 'ADDED'], rows),
    notes,
    exitCode: failures.length === 0 ? exitCodes.ok : exitCodes.failed,
  };
};

async function awaitResult(context: CommandContext, id: string): Promise<BackupResult> {
  await followOperation(context, id, TRANSFER_TIMEOUT_MS);
  return context.admin.get('/v1/backup-runs/:id', { id });
}

export const releaseBackups: Run<
  { readonly always: boolean; readonly project: string | undefined },
  JsonOf<typeof releasedBackupsJson>
> = async ({ names, options }, context) => {
  const { always: isForGood, project } = options;
  if ((project === undefined) === (names.length === 0))
    throw new Failure(exitCodes.usage, 'name either volumes, or a project with --project');
  if (project === undefined)
    return forEachName(names, 'released', (volume) =>
      context.admin.post('/v1/backup-runs/release', { volume, isForGood }),
    );
  const { admin } = await openProject(context, project);
  return forEachName([project], 'released', () =>
    admin.post('/v1/projects/released-backups', { project, isForGood }),
  );
};

export const backupDefault: Run<unknown, JsonOf<typeof defaultOptionsJson>> = async (
  { names },
  { admin },
) => {
  if (names.some((text) => !text.includes('=')))
    throw new Failure(exitCodes.usage, 'use OPTION=VALUE, such as backup=daily:7');
  const request = { options: Object.fromEntries(names.map(splitPair)) };
  const { options } = await (names.length > 0
    ? admin.post('/v1/backup-default', request)
    : admin.get('/v1/backup-default'));
  const texts = Object.entries(options).map((pair) => pair.join('='));
  return { document: { options }, text: `${texts.join(' ')}\n` };
};
