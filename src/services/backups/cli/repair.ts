/** The command `backup repo repair`. */
import type { RepairResult } from '../repositories/integrity.js';
import { asShown } from '../runs.js';
import { exitCodes, Failure, type Run } from '../../../cli/command.js';
import { table } from '../../../cli/output/table.js';
import type { repairedRepositoryJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

type Damaged = RepairResult['damaged'];

interface RepairOptions {
  readonly removeDamaged: boolean;
  readonly force: boolean;
}

/** It reads the directories of all backups, and may wait for a lock. */
const REPAIR_TIMEOUT_MS = 24 * 3_600_000;

/** Runs `backup repo repair`. It fails while a backup is damaged. */
export const repairRepository: Run<RepairOptions, JsonOf<typeof repairedRepositoryJson>> = async (
  { names: [name = ''], options },
  { admin },
) => {
  if (options.force && !options.removeDamaged)
    throw new Failure(exitCodes.usage, '--force works only with --remove-damaged');
  const removable = options.force ? 'all' : 'replaced';
  const removal = options.removeDamaged ? removable : 'none';
  const result = await admin.post('/v1/repositories/repair', { name, removal }, REPAIR_TIMEOUT_MS);
  const [damaged, removed] = [result.damaged.map(asShown), result.removed.map(asShown)];
  if (damaged.length > 0) {
    const rows = damaged.map((one) => [one.id.slice(0, 8), `${one.type} ${one.name}`, one.time]);
    const text = table(['DAMAGED BACKUP', 'OF', 'TIME'], rows);
    return {
      document: { damaged, removed },
      text,
      notes: adviceFor(name, damaged),
      exitCode: exitCodes.failed,
    };
  }
  const lines = removed.map((one) => `removed backup ${one.id.slice(0, 8)} of ${one.name}\n`);
  return {
    document: { damaged, removed },
    text: `${lines.join('')}repository ${name} has all files that its backups need\n`,
    notes: ['This has not read their content. To do that: docker openebs backup verify --read-all'],
  };
};

/** A damaged backup still has most of its files. So this advises removal only if a later backup is intact. */
function adviceFor(repository: string, damaged: Damaged): string[] {
  const commands = damaged
    .filter(({ isReplaced }) => !isReplaced)
    .map(({ name, type }) => `${type === 'project' ? '--project ' : ''}${name}`)
    .map((subject) => `  docker openebs backup create ${subject} --repo ${repository}`);
  const rescue =
    '"docker openebs backup restore VOLUME --at ID --to DIRECTORY" saves the files that a damaged backup still has';
  if (commands.length > 0)
    return [
      'No backup is removed while one of these has no later one that is intact. Make new backups, which upload the lost data again. Then repeat this command.',
      ...new Set(commands),
      rescue,
      'For a volume that this cluster no longer has, save its files, and see "docker openebs backup repo repair --help"',
    ];
  return [
    'These backups lack data that no volume has any more. Each has a later one that is intact.',
    rescue,
    `To remove them: docker openebs backup repo repair ${repository} --remove-damaged`,
  ];
}
