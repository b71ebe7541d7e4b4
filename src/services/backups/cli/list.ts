/** The command `backup ls`. */
import type { BackupMessage } from '../admin-routes.js';
import { asShown, describeId, joinRuns, shortId, timeOf } from '../runs.js';
import { exitCodes, type Run } from '../../../cli/command.js';
import { type ListOptions, listOf } from '../../../cli/output/listing.js';
import { type WhyOption, withWhyKept } from '../../../cli/output/why-kept.js';
import { count, size } from '../../../cli/output/table.js';
import type { backupRowJson } from './json.js';
import type { JsonOf } from '../../../cli/json/shape.js';

/** Longer than the plugin waits for a repository that does not answer. */
const LIST_MS = 10 * 60_000;

interface BackupListOptions extends ListOptions, WhyOption {
  readonly project: string | undefined;
  readonly repo: string | undefined;
  readonly all: boolean;
}

export const listBackups: Run<BackupListOptions, readonly JsonOf<typeof backupRowJson>[]> = async (
  { names: [volume], options },
  { admin },
) => {
  const query = { repository: options.repo };
  const answer = await admin.get('/v1/repositories/backups', query, LIST_MS);
  const selected = answer.backups
    .filter(({ name, type }) => volume === undefined || (type !== 'project' && name === volume))
    .filter(({ project }) => options.project === undefined || project === options.project);
  const backups = selected.filter(({ incomplete }) => options.all || incomplete === undefined);
  const hidden = selected.length - backups.length;
  const showsParts = options.all || volume !== undefined;
  // 8 digits are few enough to forge a second backup that begins with them.
  const fullIds = new Map(answer.backups.map((backup) => [shortId(backup), backup.id]));
  const ambiguous = new Set(
    answer.backups.filter((backup) => fullIds.get(shortId(backup)) !== backup.id).map(shortId),
  );
  const idOf = (backup: BackupMessage) => (ambiguous.has(shortId(backup)) ? backup.id : shortId(backup));
  const rowOf = (backup: BackupMessage) => [idOf(backup), ...cellsOf(backup, showsParts)];
  const heads = ['ID', 'VOLUME', 'PROJECT', 'TIME', 'KIND', 'SIZE', 'ADDED', 'REPOSITORY', 'STATE'];
  const items = (showsParts ? backups.map(asShown) : joinRuns(backups.map(asShown))).map((backup) => ({
    ...backup,
    volume: backup.type === 'volume' ? backup.name : null,
    defect: backup.defect,
    size: size(backup.sizeBytes),
    added: size(backup.addedBytes),
  }));
  return {
    ...listOf(withWhyKept({ items, heads, rowOf }, options), options),
    notes: [
      ...answer.problems,
      ...(backups.length === 0 ? [describeId(answer.backups, volume ?? '') ?? []].flat() : []),
      ...(hidden > 0 ? [`not shown: ${count(hidden, 'incomplete backup')}. To list all, add --all`] : []),
      ...(backups.length === 0 &&
      volume !== undefined &&
      answer.backups.some(({ project }) => project === volume)
        ? [`${volume} is a Compose project: write --project ${volume}`]
        : []),
    ],
    exitCode: answer.problems.length === 0 ? exitCodes.ok : exitCodes.failed,
  };
};

const INCOMPLETE = { marked: 'marked as incomplete', 'lacks files': 'lacks files' };

function cellsOf(backup: BackupMessage, showsParts: boolean): readonly string[] {
  const { addedBytes, isKept, kind, name, project = '-', repository, sizeBytes, time, type } = backup;
  const ofProject = showsParts ? '(project files)' : '(whole project)';
  const content = { volume: name, directory: `${name} (in place)`, project: ofProject }[type];
  const remark = backup.incomplete ? INCOMPLETE[backup.incomplete] : isKept && 'kept';
  const why = remark ? `${kind} (${remark})` : kind;
  const state = backup.defect ?? (backup.health === 'working' ? 'working' : '-');
  return [content, project, timeOf(time), why, size(sizeBytes), size(addedBytes), repository, state];
}
