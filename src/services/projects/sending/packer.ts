/** Packs the files of one project for another host, but only from where root has agreed to. */
import type { Ctx } from '../../../context.js';
import type { Core } from '../../core.js';
import { needsAgreement, rejectChangedPaths } from '../agreed-paths.js';
import { isProjectName } from '../model/name.js';
import type { Project } from '../model/project.js';
import type { ProjectTracker } from '../tracker.js';

export class Packer {
  /** Of the project. A single container has one too. */
  readonly name: string;
  /** Where it has found each path. */
  readonly realPaths: Record<string, string> = {};
  readonly #core: Core;
  /** Null if this host does not follow it, so that nothing was agreed. */
  readonly #project: Project | null;

  private constructor(core: Core, name: string, project: Project | null) {
    this.name = name;
    this.#core = core;
    this.#project = project;
  }

  /** @throws `conflict` if any path of the project has changed */
  static async open(ctx: Ctx, core: Core, tracker: ProjectTracker, name: string): Promise<Packer> {
    const project = isProjectName(name) ? await tracker.inspect(ctx, name) : null;
    if (project) rejectChangedPaths(project);
    return new Packer(core, name, project);
  }

  /**
   * Returns a tar archive; null if the path is too large.
   * @throws `conflict` if what it has opened is not where root has agreed to
   */
  async pack(ctx: Ctx, path: string): Promise<Buffer | null> {
    const { node, userDisk } = this.#core;
    const { archive, realPath } = await userDisk.packWithPath(ctx, path);
    if (this.#project && needsAgreement(this.#project, node, path))
      rejectChangedPaths(this.#project, { [path]: realPath });
    this.realPaths[path] = realPath;
    return archive;
  }
}
