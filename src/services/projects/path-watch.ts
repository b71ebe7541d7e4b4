/**
 * Remembers what the last inspection of each project has found on the disks, and looks there again: Docker
 * has no event for a new link or a deleted file.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Core } from '../core.js';
import { findChanges, pathsOf, type RealPaths, realPathsOfFiles, withNewPaths } from './agreed-paths.js';
import { findMissing } from './losses/files.js';
import type { Project } from './model/project.js';
import type { PathChange, ProjectState } from './model/state.js';

interface WatchedFiles {
  readonly files: readonly string[];
  readonly missing: readonly string[];
}

export class PathWatch {
  readonly #deps: Core;
  /** By project: where its paths led. */
  readonly #lastPaths = new Map<string, RealPaths>();
  /** By project. */
  readonly #lastFiles = new Map<string, WatchedFiles>();

  constructor(deps: Core) {
    this.#deps = deps;
  }

  /** Returns the state with the paths that are new in the stored definition, and with all changes. */
  async compare(
    deployed: Project,
    present: Project | null,
    accepted: readonly PathChange[] = [],
  ): Promise<ProjectState> {
    const { userDisk, node } = this.#deps;
    const { definition } = deployed;
    const ofDeployed = await userDisk.targetsOf(pathsOf(deployed, node));
    const edited = present ? pathsOf(present, node).filter((one) => !(one in ofDeployed)) : [];
    const resolved = { ...ofDeployed, ...(await userDisk.targetsOf(edited)) };
    this.#lastPaths.set(definition.project, resolved);

    // Root has named these with `protect --keep`.
    const kept = Object.entries(resolved).filter(([one]) => deployed.state.protection?.kept.includes(one));
    const wanted = { ...ofDeployed, ...Object.fromEntries(kept) };
    const state = { ...deployed.state, realPaths: await withNewPaths(userDisk, deployed, wanted) };
    const found = { ...resolved, ...(present && realPathsOfFiles(present.definition, node)) };
    const changes = findChanges({ ...deployed, state }, found);
    if (changes.length === 0) return { ...state, changedPaths: undefined };
    if (!isDeepStrictEqual(changes, accepted)) return { ...state, changedPaths: changes };
    // Only what was compared is accepted, and a reading can differ from the walk before it.
    const agreed = Object.entries(found).filter(([one]) => one in resolved);
    return {
      ...state,
      realPaths: { ...state.realPaths, ...Object.fromEntries(agreed) },
      changedPaths: undefined,
    };
  }

  noteFiles(project: string, files: WatchedFiles): void {
    this.#lastFiles.set(project, files);
  }

  forget(project: string): void {
    this.#lastPaths.delete(project);
    this.#lastFiles.delete(project);
  }

  projects(): string[] {
    return [...this.#lastPaths.keys()];
  }

  /** True if a path of the project leads elsewhere, or a file is gone or back. Also if it is not watched. */
  async hasChanged(project: string): Promise<boolean> {
    const paths = this.#lastPaths.get(project);
    if (paths === undefined) return true;
    if (!isDeepStrictEqual(await this.#deps.userDisk.targetsOf(Object.keys(paths)), paths)) return true;
    const { files = [], missing = [] } = this.#lastFiles.get(project) ?? {};
    return !isDeepStrictEqual(await findMissing(this.#deps, project, files), missing);
  }
}
