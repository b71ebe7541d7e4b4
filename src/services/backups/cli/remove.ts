/** The command `backup rm`. */
import { exitCodes, Failure, NotFound, printLines, type Run } from '../../../cli/command.js';
import { outputOfPlan, type PlanOptions, requireConsent } from '../../../cli/consent.js';
import { count, lines, size, table } from '../../../cli/output/table.js';
import { describeTime } from '../../../cli/point-in-time.js';
import { quote } from '../../../lib/text.js';
import type { BackupMessage } from '../admin-routes.js';
import { runKeyOf, shortId } from '../runs.js';
import { READ_TIMEOUT_MS } from './time-limits.js';
import type { planJson, removedJson } from '../../../cli/json/common.js';
import type { JsonOf } from '../../../cli/json/shape.js';

interface RemoveOptions extends PlanOptions {
  readonly force: boolean;
  readonly repo: string | undefined;
}

const SHORT_ID_LENGTH = 8;

export const removeBackups: Run<RemoveOptions, JsonOf<typeof removedJson | typeof planJson>> = async (
  { names, options },
  context,
) => {
  const { admin } = context;
  const { backups, problems } = await admin.get(
    '/v1/repositories/backups',
    { repository: options.repo },
    READ_TIMEOUT_MS,
  );
  if (problems.length > 0)
    throw new Failure(exitCodes.failed, [...problems, 'To read only one repository, add --repo']);
  const ids = names.filter((id) => !options.force || backups.some((one) => one.id.startsWith(id)));
  if (ids.length === 0) return { document: { removed: [], plan: [] }, text: '' };
  const named = ids.map((id) => findBackup(backups, id));
  // If two backups claim a run, one is forged, and removing it must not take the real volumes along.
  const hasRival = (backup: BackupMessage) =>
    backups.some((one) => one !== backup && one.type === 'project' && runKeyOf(one) === runKeyOf(backup));
  const runs = new Set(named.filter((one) => one.type === 'project' && !hasRival(one)).map(runKeyOf));
  const removed = backups.filter((one) => named.includes(one) || runs.has(runKeyOf(one)));
  const isLast = (backup: BackupMessage) =>
    !backups.some(
      (one) =>
        one.name === backup.name && one.type === backup.type && !one.incomplete && !removed.includes(one),
    );
  const rows = removed.map((one) => [
    shortId(one),
    `${one.type} ${one.name}`,
    describeTime(one.time),
    size(one.sizeBytes),
    isLast(one) ? 'IT HAS NO OTHER BACKUP' : '',
  ]);
  const torn = backups.filter(
    (one) =>
      one.type === 'project' &&
      !removed.includes(one) &&
      removed.some((part) => part.type !== 'project' && runKeyOf(part) === runKeyOf(one)),
  );
  const plan = [
    ...table(['ID', 'BACKUP OF', 'TIME', 'SIZE', ''], rows).trimEnd().split('\n'),
    ...torn.map(
      ({ id, name }) =>
        `backup ${shortId({ id })} of project ${name} loses this part: its restore then takes another backup of it`,
    ),
  ];
  if (options.dryRun) return outputOfPlan(plan);
  printLines(context, plan);
  const question = `Delete ${count(removed.length, 'backup')} for good?`;
  await requireConsent(context, options, { question, outcome: 'nothing was deleted' });
  for (const repository of new Set(removed.map((one) => one.repository))) {
    const own = removed.filter((one) => one.repository === repository).map(({ id }) => id);
    await admin.post('/v1/backup-removals', { repository, ids: own }, READ_TIMEOUT_MS);
  }
  return {
    document: { removed: removed.map(({ id }) => id) },
    text: lines(ids),
    sentence: `deleted ${count(removed.length, 'backup')}`,
    notes: ['their data stays in the repository until a schedule removes its own old backups there'],
  };
};

function findBackup(backups: readonly BackupMessage[], id: string): BackupMessage {
  const [found, ...others] = backups.filter((one) => id.length >= SHORT_ID_LENGTH && one.id.startsWith(id));
  if (found === undefined)
    throw new NotFound(`there is no backup ${quote(id, 64)}: use an ID from "docker openebs backup ls"`);
  if (others.length === 0) return found;
  throw new Failure(
    exitCodes.failed,
    `several backups have the ID ${id}: give more of its digits, or add --repo`,
  );
}
