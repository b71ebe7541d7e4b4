/** Keeps `--all` from bringing back the volumes and projects that their cluster has deleted. */
import type { Ctx } from '../../../context.js';
import { type Backup, byTime, type Existing, type ProjectDescription } from '../format.js';
import type { Repository, Restic } from '../restic/restic.js';
import type { ChosenBackups } from './choice.js';
import { type OpenBackup, readOfCluster, readProjectDescription } from './descriptions.js';

/** A backup in any repository. Its description lists what its cluster had at its time. */
export type Witness = Omit<OpenBackup, 'restic'>;

/** What a witness says. */
type Testimony = Existing & Pick<Backup, 'time'>;

/**
 * A volume was deleted if the records that had it at its backup lack it later. Records from a state backup,
 * or those of another cluster, may never have had it. It also comes back if its backup is of an earlier
 * version, if a description cannot be read, or if a project still has it.
 */
export async function withoutDeleted(
  ctx: Ctx,
  restic: Restic,
  { repository, witnesses }: { readonly repository: Repository; readonly witnesses: readonly Witness[] },
  chosen: ChosenBackups,
): Promise<ChosenBackups> {
  const { directories, notes, projects, volumes } = chosen;
  const testimonies = new Testimonies(ctx, restic, witnesses);
  const gone = new Map<Backup, Testimony>();
  for (const backup of volumes) {
    const testimony = await testimonies.ofDeletion({ repository, backup });
    if (testimony !== null) gone.set(backup, testimony);
  }
  if (gone.size === 0) return chosen;

  const goneProjects = new Map<string, Testimony>();
  const needed: Backup[] = [];
  for (const files of projects) {
    const own = volumes.filter(({ project }) => project === files.name);
    const testimony = own[0] && own.every((one) => gone.has(one)) ? gone.get(own[0]) : undefined;
    if (testimony && !testimony.projects.includes(files.name)) {
      goneProjects.set(files.name, testimony);
      continue;
    }
    const description = await orNull(ctx, readProjectDescription(ctx, { restic, repository, backup: files }));
    const names = description && volumeNamesOf(description);
    needed.push(...(names ? volumes.filter(({ name }) => names.includes(name)) : own));
  }

  for (const backup of needed) gone.delete(backup);
  const stays = ({ project = '' }: Backup) => !goneProjects.has(project);
  const noteOn = (what: string, { time }: Testimony, words: string) =>
    `${what} is not restored, because it was deleted before ${time.slice(0, 19)}Z. To get it back: docker openebs backup restore ${words}`;
  return {
    ...chosen,
    volumes: volumes.filter((one) => !gone.has(one)),
    projects: projects.filter(stays),
    directories: directories.filter(stays),
    notes: [
      ...notes,
      ...[...goneProjects].map(([name, testimony]) =>
        noteOn(`project ${name}`, testimony, `--project ${name}`),
      ),
      ...[...gone]
        .filter(([backup]) => stays(backup))
        .map(([{ name }, testimony]) => noteOn(`volume ${name}`, testimony, name)),
    ],
  };
}

/** Reads each description once at most, because that takes a start of restic. */
class Testimonies {
  readonly #ctx: Ctx;
  readonly #restic: Restic;
  /** The oldest is first. */
  readonly #witnesses: readonly Witness[];
  readonly #read = new Map<string, Testimony | null>();

  constructor(ctx: Ctx, restic: Restic, witnesses: readonly Witness[]) {
    this.#ctx = ctx;
    this.#restic = restic;
    this.#witnesses = witnesses
      .filter(({ backup }) => backup.type !== 'directory')
      .toSorted((one, other) => byTime(one.backup, other.backup));
  }

  /** Returns what shows that the volume of this backup was deleted; null if nothing does. */
  async ofDeletion(volume: Witness): Promise<Testimony | null> {
    const { lineage, run } = volume.backup;
    const later = this.#witnesses.filter(
      ({ backup }) => byTime(backup, volume.backup) > 0 && backup.run !== run,
    );
    const newest = await this.#of(later.at(-1));
    if (newest === null || newest.lineages.includes(lineage)) return null;
    const own = await this.#of(volume);
    const last = own && (hasSameRecords(own, newest) ? newest : await this.#lastLike(own, later));
    return last === null || last.lineages.includes(lineage) ? null : last;
  }

  /** Finds the last one before the records were replaced, by halving. */
  async #lastLike(own: Existing, witnesses: readonly Witness[]): Promise<Testimony | null> {
    if (witnesses.length === 0) return null;
    const middle = Math.floor(witnesses.length / 2);
    const found = await this.#of(witnesses[middle]);
    return found && hasSameRecords(own, found)
      ? ((await this.#lastLike(own, witnesses.slice(middle + 1))) ?? found)
      : this.#lastLike(own, witnesses.slice(0, middle));
  }

  async #of(witness: Witness | undefined): Promise<Testimony | null> {
    if (witness === undefined) return null;
    const { id, time } = witness.backup;
    if (!this.#read.has(id)) {
      const description = await orNull(
        this.#ctx,
        readOfCluster(this.#ctx, { ...witness, restic: this.#restic }),
      );
      this.#read.set(id, description?.existing ? { ...description.existing, time } : null);
    }
    return this.#read.get(id) ?? null;
  }
}

function hasSameRecords(one: Existing, other: Existing): boolean {
  return one.cluster === other.cluster && (one.incarnation ?? 0) === (other.incarnation ?? 0);
}

function orNull<Description>(ctx: Ctx, reading: Promise<Description>): Promise<Description | null> {
  return reading.catch(() => {
    ctx.signal.throwIfAborted();
    return null;
  });
}

/** The Compose files name neither anonymous volumes nor those of converted directories. */
function volumeNamesOf({ configuration, objects, volumes }: ProjectDescription): string[] {
  return [...configuration.volumes, ...volumes, ...(objects?.volumes ?? []).map(({ name }) => name)];
}
