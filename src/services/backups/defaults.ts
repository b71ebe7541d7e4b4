/** Reads and changes the cluster's default for the backup options of volumes. */
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { quote } from '../../lib/text.js';
import type { Entry } from '../../cluster/state/state.js';
import { unchanged } from '../../cluster/state/transaction.js';
import { parseOption } from '../../config/volume-options/options.js';
import type { BackupDeps } from './deps.js';
import { backupKeys, backupDefaultRecord, type BackupDefaultRecord } from './records.js';
import { backupOptions } from './volume-fields.js';

/** Values by the names of their options. */
export type OptionTexts = Readonly<Record<string, string>>;

/** The options that the default has. */
const FIELDS = ['backupSchedule', 'backupRepository', 'backupVerification'] as const;

/** Returns the options that have a default. */
export async function readBackupDefault(ctx: Ctx, { state }: BackupDeps): Promise<OptionTexts> {
  return textsOf(decode(await state.get(ctx, backupKeys.backupDefault)));
}

/**
 * Changes these options of the default, and returns the result.
 * @throws `invalid_argument`; `not_found` if the schedule would have no repository
 */
export async function changeBackupDefault(
  ctx: Ctx,
  deps: BackupDeps,
  options: OptionTexts,
): Promise<OptionTexts> {
  const key = backupKeys.backupDefault;
  const changes = Object.fromEntries(Object.entries(options).map(parseChange));
  for (;;) {
    const entry = await deps.state.get(ctx, key);
    const changed = { ...decode(entry), ...changes, since: new Date().toISOString() };
    if (changed.backupRepository !== '' || !['', 'none'].includes(changed.backupSchedule))
      await deps.repositories.get(ctx, changed.backupRepository);
    const then = [{ put: key, value: backupDefaultRecord.encode(changed) }];
    if ((await deps.state.transact(ctx, { if: [unchanged(key, entry)], then })).ok) return textsOf(changed);
  }
}

function parseChange([name, text]: readonly [string, string]): readonly [string, string] {
  const field = FIELDS.find((one) => backupOptions[one].name === name);
  if (field !== undefined) return [field, parseOption<string>(backupOptions[field], text)];
  const allowed = FIELDS.map((one) => backupOptions[one].name).join(', ');
  throw new AppError(
    'invalid_argument',
    `option ${quote(name)} has no default for backups; allowed: ${allowed}`,
  );
}

function decode(entry: Entry | null): BackupDefaultRecord {
  return backupDefaultRecord.decode(
    backupKeys.backupDefault,
    entry?.value ?? JSON.stringify({ schema: 1, since: '' }),
  );
}

function textsOf(record: BackupDefaultRecord): OptionTexts {
  const set = FIELDS.filter((field) => record[field] !== '');
  return {
    backup: 'none',
    ...Object.fromEntries(set.map((field) => [backupOptions[field].name, record[field]])),
  };
}
