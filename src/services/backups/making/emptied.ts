/**
 * Finds the volumes and directories that have lost their files since an earlier backup. Such a backup
 * succeeds, because a user may have emptied the place. But a restore passes it over (../defects.ts), and
 * `status` reports it, until the user says that nothing is missing.
 *
 * The files of a project come last in its run, and name the losses. Without them, each volume has a tag with
 * its former size.
 */
import type { Ctx } from '../../../context.js';
import type { Decline } from '../../../lib/sharp-drops.js';
import { roundSize } from '../../../lib/size.js';
import { type Project, type ProjectRecord, volumesOf } from '../../projects/front.js';
import { furtherRepositoriesOf } from '../backup-plan.js';
import type { BackupDeps } from '../deps.js';
import { isRolledBack } from '../defects.js';
import { type Backup, type BackupIdentity, dataBytesOf, emptiedAmong, hasLostFiles } from '../format.js';
import { changeSummary, knownSummary } from '../projects/summaries.js';
import { wordsFor } from '../subject.js';
import { summaryOf } from '../volume-fields.js';
import type { RunState } from './run-state.js';

export type Loss = Pick<Decline<Backup>, 'after' | 'before'>;

type PlaceKey = Pick<BackupIdentity, 'lineage' | 'name' | 'type'>;
type Owner = Pick<ProjectRecord, 'id' | 'name' | 'node' | 'protection' | 'rolledBack'>;

export class Losses {
  readonly #run: RunState;
  readonly #project: Owner | undefined;
  readonly #earlier: readonly Backup[];
  readonly #emptied: ReadonlySet<Backup>;
  readonly #runsWithFiles: ReadonlySet<string>;

  /**
   * @param project null if the run saves no files of a project
   * @param all the backups in the repository, at least those of earlier runs
   */
  constructor(run: RunState, project: Project | null, all: readonly Backup[]) {
    this.#run = run;
    this.#project = project
      ? { ...project.state, name: project.definition.project, node: run.deps.node }
      : undefined;
    const isAllowed = run.operation.parameters.allowsMissingFiles === true;
    this.#earlier = isAllowed ? [] : all.filter((one) => one.run !== run.id);
    this.#emptied = emptiedAmong(all);
    this.#runsWithFiles = new Set(all.filter(({ type }) => type === 'project').map((one) => one.run));
  }

  /** Returns the last backup of a place that has its files, unless the user has released it. */
  formerOf(place: PlaceKey): Backup | undefined {
    const { deps } = this.#run;
    const owner = this.#project ?? deps.projects.owners().find((one) => volumesOf(one).includes(place.name));
    const relevant = this.#earlierOf(place).filter(({ time }) => !isRolledBack(time, owner?.rolledBack));
    let former: Backup | undefined;
    for (const one of relevant) if (!this.#isEmptied(one, former)) former = one;
    const firstEmptied = former && relevant[relevant.indexOf(former) + 1];
    return isReleased(deps, owner, place, firstEmptied) ? undefined : former;
  }

  /** Tells the user and `status` about the losses among the backups of the run, and returns these backups. */
  async report(ctx: Ctx, parts: readonly Backup[]): Promise<Backup[]> {
    const losses = parts.flatMap((after): Loss | [] => {
      const before = this.formerOf(after);
      return before && hasLostFiles(dataBytesOf(before), after) ? { before, after } : [];
    });
    for (const loss of losses) {
      // Releases count by the sequence numbers in the first repository, which reports the loss too.
      const { repository } = this.#run.operation.parameters;
      if (!furtherRepositoriesOf(this.#project ?? {}).includes(repository)) await this.#record(ctx, loss);
      const subject = this.#project
        ? { type: 'project' as const, name: this.#project.name }
        : { type: 'volume' as const, name: loss.after.name };
      const release = `docker openebs backup release ${wordsFor(subject).join(' ')}`;
      await this.#run.note(ctx, [
        `${describeLoss(loss)}, and a restore takes that. If nothing is missing: ${release}`,
      ]);
    }
    return losses.map(({ after }) => after);
  }

  async #record(ctx: Ctx, { after, before }: Loss): Promise<void> {
    const { deps, operation } = this.#run;
    const { name, source: id = '' } = after;
    const sequence =
      after.sequence ?? Math.max(0, ...this.#earlierOf(after).map((one) => one.sequence ?? 0)) + 1;
    // The schedule of a volume goes on with its record.
    if (this.#project === undefined || (after.type === 'volume' && after.kind === 'schedule')) {
      const repository = await deps.repositories.get(ctx, operation.parameters.repository);
      const drop = { before, after: { ...after, sequence }, copies: [before] };
      return deps.reports.lossFound(ctx, { id, name }, repository, drop);
    }
    const drop = { name, text: describeLoss({ before, after }), sequence, isLarge: true };
    await changeSummary(ctx, deps, this.#project, ({ drops = [], ...now }) => {
      const isKnown = drops.some((one) => one.name === name && one.isLarge);
      return { ...now, drops: isKnown ? drops : [...drops.filter((one) => one.name !== name), drop] };
    });
  }

  /** If the run of a project was cut short, no tag names its losses. */
  #isEmptied(backup: Backup, former: Backup | undefined): boolean {
    if (this.#emptied.has(backup)) return true;
    const isCutShort = backup.health !== undefined && !this.#runsWithFiles.has(backup.run);
    return isCutShort && former !== undefined && hasLostFiles(dataBytesOf(former), backup);
  }

  #earlierOf(place: PlaceKey): Backup[] {
    return this.#earlier.filter((one) => isOfPlace(one, place));
  }
}

/** True if the newest backup of a place has lost its files. Only a backup by hand may have them. */
export function isStillEmptied(all: readonly Backup[], place: PlaceKey): boolean {
  const newest = all.findLast((one) => isOfPlace(one, place));
  return newest !== undefined && emptiedAmong(all.filter(({ run }) => run === newest.run)).has(newest);
}

export function describeLoss({ after, before }: Loss): string {
  const sizes = `from ${roundSize(before.sizeBytes).text} to ${roundSize(after.sizeBytes).text}`;
  return `${after.name} has shrunk ${sizes}, so its backup ${before.id.slice(0, 8)} of ${before.time} does not expire`;
}

function isOfPlace(one: Backup, { lineage, name, type }: PlaceKey): boolean {
  return one.type === type && one.name === name && one.lineage === lineage;
}

/** A release counts for the loss that the user has seen by then, or with `--always` for each one. */
function isReleased(
  { records, summaries }: BackupDeps,
  owner: Owner | undefined,
  { name, type }: PlaceKey,
  firstEmptied: Backup | undefined,
): boolean {
  const volume = type === 'volume' ? records.readableVolume(name) : null;
  const ofVolume = volume ? summaryOf(volume) : {};
  const ofProject = owner && knownSummary(summaries, owner);
  if (ofVolume.releasedDrops === 'all' || ofProject?.releasedDrops?.[name] === Number.MAX_SAFE_INTEGER)
    return true;
  return [ofProject?.releasedAt, ofVolume.releasedAt].some(
    (releasedAt = '') => Date.parse(releasedAt) >= Date.parse(firstEmptied?.time ?? ''),
  );
}
