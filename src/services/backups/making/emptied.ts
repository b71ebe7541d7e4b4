/**
 * Finds the volumes and directories of a project that have lost their files since an earlier backup. Such a
 * backup succeeds, because a user may have emptied the place. But a restore passes it over (../defects.ts),
 * and `status` reports it, until the user says that nothing is missing.
 */
import type { Ctx } from '../../../context.js';
import { allSharpDrops, type Decline, isLargeLoss } from '../../../lib/sharp-drops.js';
import { roundSize } from '../../../lib/size.js';
import type { Project } from '../../projects/front.js';
import { furtherRepositoriesOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { isRolledBack } from '../defects.js';
import { type Backup, dataBytesOf, emptiedAmong } from '../format.js';
import { changeSummary, knownSummary, type ProjectBackupSummary } from '../projects/summaries.js';
import type { Repository } from '../restic/restic.js';
import { summaryOf } from '../volume-fields.js';

export type Loss = Pick<Decline<Backup>, 'after' | 'before'>;

/** A program that finds its directory empty writes a few files of its own. */
const EMPTY_SHARE = 0.1;

/**
 * Returns the losses among the backups of a run, and records them for `status`.
 * @param all the backups in the repository, at least those of earlier runs
 */
export async function reportEmptied(
  ctx: Ctx,
  deps: BackupDeps,
  { definition, state }: Project,
  repository: Repository,
  parts: readonly Backup[],
  all: readonly Backup[],
): Promise<Loss[]> {
  if (parts.length === 0) return [];
  const key = { id: state.id, name: definition.project, node: deps.node };
  const summary = knownSummary(deps.summaries, key);
  const emptied = emptiedAmong(all);

  const losses: Loss[] = [];
  for (const after of parts) {
    const earlier = all.filter((one) => isOfSamePlace(one, after) && one.run !== after.run);
    const relevant = earlier.filter(({ time }) => !isRolledBack(time, state.rolledBack));
    const index = relevant.findLastIndex((one) => !emptied.has(one));
    const [before, firstEmptied] = [relevant[index], relevant[index + 1]];
    if (!before || !hasLostFiles(before, after) || isReleased(deps, summary, after, firstEmptied)) continue;
    losses.push({ before, after });
    // Releases count by the sequence numbers in the first repository, which reports the loss too.
    if (furtherRepositoriesOf(state).includes(repository.name)) continue;
    // The schedule of a volume reports its drops itself.
    if (after.type === 'volume' && after.kind === 'schedule') continue;
    const sequence = after.sequence ?? Math.max(0, ...earlier.map((one) => one.sequence ?? 0)) + 1;
    const drop = { name: after.name, text: describeLoss({ before, after }), sequence, isLarge: true };
    await changeSummary(ctx, deps, key, ({ drops = [], ...now }) => {
      const isKnown = drops.some(({ isLarge, name }) => name === drop.name && isLarge);
      return { ...now, drops: isKnown ? drops : [...drops.filter(({ name }) => name !== drop.name), drop] };
    });
  }
  return losses;
}

export function describeLoss({ after, before }: Loss): string {
  const sizes = `from ${roundSize(before.sizeBytes).text} to ${roundSize(after.sizeBytes).text}`;
  return `${after.name} has shrunk ${sizes}, so its backup ${before.id.slice(0, 8)} of ${before.time} does not expire`;
}

function isOfSamePlace(one: Backup, other: Backup): boolean {
  return one.type === other.type && one.name === other.name && one.lineage === other.lineage;
}

function hasLostFiles(before: Backup, after: Backup): boolean {
  const [fromBytes, toBytes] = [dataBytesOf(before), dataBytesOf(after)];
  const isSharp = allSharpDrops([before, after], dataBytesOf).length > 0;
  return isSharp && isLargeLoss({ fromBytes, toBytes }) && toBytes <= fromBytes * EMPTY_SHARE;
}

/** A release counts for the loss that the user has seen by then, or with `--always` for each one. */
function isReleased(
  { records }: BackupDeps,
  ofProject: ProjectBackupSummary,
  { name, type }: Backup,
  firstEmptied: Backup | undefined,
): boolean {
  const volume = type === 'volume' ? records.readableVolume(name) : null;
  const ofVolume = volume ? summaryOf(volume) : {};
  if (ofVolume.releasedDrops === 'all' || ofProject.releasedDrops?.[name] === Number.MAX_SAFE_INTEGER)
    return true;
  return [ofProject, ofVolume].some(
    ({ releasedAt = '' }) => Date.parse(releasedAt) >= Date.parse(firstEmptied?.time ?? ''),
  );
}
