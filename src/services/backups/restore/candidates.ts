/**
 * Finds the backups among which a restore chooses. Whoever has the password can add a snapshot with any tags
 * and any time, also to an append-only repository. Only an ID cannot be forged: it is a hash of the content.
 */
import type { Ctx } from '../../../context.js';
import type { Backup, ProjectDescription } from '../format.js';
import { hasProblem, type Repository, type Restic } from '../restic/restic.js';
import { findById, type Selection } from './choice.js';
import { readProjectDescription } from './descriptions.js';
import { backupNameIn } from './path-search.js';

export interface Candidates {
  /** Also the incomplete ones. The oldest is first. */
  readonly backups: readonly Backup[];
  /** The IDs of the selection, after those that it implies. */
  readonly ids: readonly string[];
}

/**
 * The ID of a project's files implies the IDs of the backups that were made with them, and rules out all
 * others that name their run. With `--project`, it also rules out the volumes that the project did not
 * back up.
 * @throws RepositoryError; `invalid_argument` for an unknown ID; `conflict` for a damaged description
 */
export async function findCandidates(
  ctx: Ctx,
  restic: Restic,
  repository: Repository,
  selection: Selection,
): Promise<Candidates> {
  const { ids, project, volume } = selection;
  const all = await restic.listAll(ctx, repository).catch((reason: unknown) => {
    if (ids.length > 0 && hasProblem(reason, 'too many backups', 'failed')) return null;
    throw reason;
  });
  const listed = all ?? (await restic.listAll(ctx, repository, ids));
  if (volume !== undefined) return { backups: listed, ids };
  const named = ids.map((id) => findById(listed, id));
  const descriptions: ProjectDescription[] = [];
  const knownRuns = new Set<string>();
  for (const backup of named.filter(({ type }) => type === 'project')) {
    const description = await readProjectDescription(ctx, { restic, repository, backup });
    descriptions.push(description);
    if (description.backups !== undefined) knownRuns.add(backup.run);
  }
  if (descriptions.length === 0) return { backups: listed, ids };
  const madeWith = new Set(descriptions.flatMap((one) => one.backups ?? []));
  const backups = all ?? (await restic.listAll(ctx, repository, [...madeWith, ...ids]));
  // Some may have expired.
  const implied = backups.filter(({ id }) => madeWith.has(id));
  const names = new Set([...descriptions.flatMap(dataNamesOf), ...[...named, ...implied].map(nameOf)]);
  const isForged = ({ id, run }: Backup) =>
    knownRuns.has(run) && !madeWith.has(id) && !named.some((one) => one.id === id);
  return {
    backups: backups.filter((one) => !isForged(one) && (project === undefined || names.has(one.name))),
    ids: [...implied.map(({ id }) => id), ...ids],
  };
}

function nameOf({ name }: Backup): string {
  return name;
}

/** Also has those that were not due in the run of this description. */
function dataNamesOf({ configuration, places }: ProjectDescription): readonly string[] {
  if (places === undefined) return configuration.volumes;
  return places.flatMap((place) => backupNameIn(place) ?? []);
}
