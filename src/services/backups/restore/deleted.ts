/** Keeps `--all` from bringing back the volumes and projects that their cluster no longer had. */
import type { Ctx } from '../../../context.js';
import { type Backup, byTime, type ProjectDescription } from '../format.js';
import type { Repository, Restic } from '../restic/restic.js';
import type { ChosenBackups } from './choice.js';
import { readProjectDescription, readVolumeDescription } from './descriptions.js';

/**
 * Compares the backups with what the newest one lists as existing. A volume also comes back if it is of
 * another cluster or of an earlier version, if a description cannot be read, or if a project still has it.
 */
export async function withoutDeleted(
  ctx: Ctx,
  restic: Restic,
  repository: Repository,
  chosen: ChosenBackups,
): Promise<ChosenBackups> {
  const { directories, notes, projects, volumes } = chosen;
  const orNull = <Description>(reading: Promise<Description>) =>
    reading.catch(() => {
      ctx.signal.throwIfAborted();
      return null;
    });
  const readProject = (backup: Backup) => orNull(readProjectDescription(ctx, { restic, repository, backup }));
  const readVolume = (backup: Backup) => orNull(readVolumeDescription(ctx, { restic, repository, backup }));

  const newest = [...volumes, ...projects].toSorted(byTime).at(-1);
  if (newest === undefined || volumes.length === 0) return chosen;
  const existing = (await (newest.type === 'project' ? readProject(newest) : readVolume(newest)))?.existing;
  if (existing === undefined) return chosen;

  const gone: Backup[] = [];
  for (const backup of volumes.filter(({ lineage }) => !existing.lineages.includes(lineage)))
    if ((await readVolume(backup))?.existing?.cluster === existing.cluster) gone.push(backup);
  if (gone.length === 0) return chosen;

  const goneProjects: string[] = [];
  const needed: Backup[] = [];
  for (const files of projects) {
    const own = volumes.filter(({ project }) => project === files.name);
    if (!existing.projects.includes(files.name) && own.length > 0 && own.every((one) => gone.includes(one))) {
      goneProjects.push(files.name);
      continue;
    }
    const description = await readProject(files);
    const names = description && volumeNamesOf(description);
    needed.push(...(names ? gone.filter(({ name }) => names.includes(name)) : own));
  }

  const deleted = gone.filter((one) => !needed.includes(one));
  const stays = ({ project = '' }: Backup) => !goneProjects.includes(project);
  const noteOn = (what: string, words: string) =>
    `${what} is not restored, because it was deleted before ${newest.time.slice(0, 19)}Z. To get it back: docker openebs backup restore ${words}`;
  return {
    ...chosen,
    volumes: volumes.filter((one) => !deleted.includes(one)),
    projects: projects.filter(stays),
    directories: directories.filter(stays),
    notes: [
      ...notes,
      ...goneProjects.map((name) => noteOn(`project ${name}`, `--project ${name}`)),
      ...deleted.filter(stays).map(({ name }) => noteOn(`volume ${name}`, name)),
    ],
  };
}

/** The Compose files name neither anonymous volumes nor those of converted directories. */
function volumeNamesOf({ configuration, objects, volumes }: ProjectDescription): string[] {
  return [...configuration.volumes, ...volumes, ...(objects?.volumes ?? []).map(({ name }) => name)];
}
