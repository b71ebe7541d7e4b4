/**
 * Remembers which files the last backup of each project has, so that the next one need not download its
 * description. Only in memory: any host can write a record, and this decides whether a loss is noticed.
 */
import { RecentMap } from '../../../lib/recent-map.js';
import type { Project } from '../../projects/front.js';
import type { ProjectDescription } from '../format.js';
import type { Repository } from '../restic/restic.js';

/** A project as a backup has read it. */
interface SavedProject {
  readonly description: Pick<ProjectDescription, 'configuration' | 'disks' | 'name' | 'places'>;
  readonly inspected: Project | null;
}

const MAX_PROJECTS = 1000;

export class SavedFiles {
  /** By the ID of a repository and the name of a project. */
  readonly #last = new RecentMap<string, string>(MAX_PROJECTS);

  /** Call it before an upload of the project's files, which may succeed without an answer. */
  forget(repository: Repository, project: SavedProject): void {
    this.#last.delete(keyOf(repository, project));
  }

  /** Call it after that upload. */
  note(repository: Repository, project: SavedProject): void {
    if (project.inspected) this.#last.set(keyOf(repository, project), textOf(project));
  }

  /** True if the last backup has the same paths of files and directories as the project now. */
  areUnchanged(repository: Repository, project: SavedProject): boolean {
    return this.#last.get(keyOf(repository, project)) === textOf(project);
  }
}

function keyOf({ id }: Repository, { description }: SavedProject): string {
  return `${id} ${description.name}`;
}

/** The generation grows when the project returns from another host, which has made backups too. */
function textOf({ description: { configuration, disks, places = [] }, inspected }: SavedProject): string {
  return JSON.stringify([
    disks,
    inspected?.state.id,
    inspected?.state.generation,
    configuration.files.map(({ path }) => path),
    places.filter(({ backup }) => backup !== undefined).map(({ source }) => source),
  ]);
}
