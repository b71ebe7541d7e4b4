/**
 * Lists and deletes the originals that `project protect` has kept on this host. The list is a file of its
 * own, because it outlasts the protection, and the move of the project.
 */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { forEachConcurrently } from '../../../lib/concurrently.js';
import { controllerOf } from '../../../volumes/records/volume.js';
import { describeUnhidden, type Imports, type KeptOriginal } from '../../imports/front.js';
import type { ProjectDeps } from '../deps.js';
import { parseProjectName } from '../model/name.js';
import type { ProjectOriginal } from '../model/original.js';

/** An original, as commands show it. */
export interface OriginalView extends Pick<KeptOriginal, 'kind' | 'name' | 'bytes' | 'since'> {
  readonly host: string;
  /** The volume that has replaced it. */
  readonly volume: string;
  /** That volume is gone, and its data was not copied back. */
  readonly mayBeOnlyCopy: boolean;
}

export interface PrunedOriginals {
  readonly deleted: readonly OriginalView[];
  /** For each original that stays, the cause and the remedy. */
  readonly failures: readonly string[];
}

const AT_ONCE = 4;

export class ProjectOriginals {
  readonly #deps: ProjectDeps;
  readonly #imports: Imports;

  constructor(deps: ProjectDeps, imports: Imports) {
    this.#deps = deps;
    this.#imports = imports;
  }

  /** A part of the import, after its point of no return. It can be repeated. */
  async add(project: string, kept: readonly KeptOriginal[]): Promise<void> {
    const { store } = this.#deps;
    const projectDirectory = (await store.findDefinition(project))?.deployment.source.directory ?? '';
    await store.changeOriginals(project, (now) => [
      ...without(now, kept),
      ...kept.map((one) => ({ ...one, projectDirectory, isExported: false })),
    ]);
  }

  /**
   * Takes the originals out of Docker's directory of volumes. A backup job that reads there would go on
   * saving them, and they look like the live data. It can be repeated.
   */
  async hide(ctx: Ctx, project: string): Promise<void> {
    await forEachConcurrently(await this.#findVolumes(ctx, project), AT_ONCE, async (original) => {
      const hidden = await this.#imports.originals.hide(ctx, original);
      if (hidden === null) return;
      await this.#deps.store.changeOriginals(project, (now) => [
        ...without(now, [hidden]),
        { ...original, ...hidden },
      ]);
      await this.#imports.originals.delete(ctx, original);
      await this.#forget(project, original);
    });
  }

  /** Returns a warning for each that `hide` has left. */
  async describeUnhidden(ctx: Ctx, project: string): Promise<string[]> {
    return (await this.#findVolumes(ctx, project)).map(({ name }) => describeUnhidden(name));
  }

  /** Leaves out those of an import that still runs. */
  async list(ctx: Ctx, project: string): Promise<OriginalView[]> {
    const originals = await this.#find(ctx, project);
    const withData = await this.#findVolumesWithData(ctx, originals);
    return originals.map((one) => this.#viewOf(one, withData));
  }

  /**
   * Deletes as many as it can.
   * @param agreed the names that the user has seen
   */
  async prune(ctx: Ctx, project: string, agreed: readonly string[]): Promise<PrunedOriginals> {
    const originals = (await this.#find(ctx, project)).filter(({ name }) => agreed.includes(name));
    const withData = await this.#findVolumesWithData(ctx, originals);
    const deleted = new Set<ProjectOriginal>();
    const failures = await this.#imports.originals.deleteAll(ctx, originals, (original) => {
      deleted.add(original);
      return this.#forget(project, original);
    });
    return {
      deleted: originals.filter((one) => deleted.has(one)).map((one) => this.#viewOf(one, withData)),
      failures: failures.map(({ message }) => message),
    };
  }

  async #findVolumes(ctx: Ctx, project: string): Promise<ProjectOriginal[]> {
    return (await this.#find(ctx, project)).filter(({ kind }) => kind === 'local volume');
  }

  /** Also forgets those that the user has deleted. */
  async #find(ctx: Ctx, project: string): Promise<ProjectOriginal[]> {
    const { operations, store } = this.#deps;
    const listed = await store.originals(parseProjectName(project));
    if (listed.length === 0) return [];
    const running = (await operations.running(ctx)).map(({ id }) => id);
    const found: ProjectOriginal[] = [];
    for (const original of listed.filter(({ operation }) => !running.includes(operation)))
      if ((await this.#imports.originals.find(ctx, original)) !== null) found.push(original);
      else if (await this.#isDeleted(ctx, original)) await this.#forget(project, original);
    return found;
  }

  /** A missing directory can come back with its disk. */
  async #isDeleted(ctx: Ctx, { kind, name }: ProjectOriginal): Promise<boolean> {
    if (kind === 'local volume') return true;
    const { userDisk } = this.#deps;
    const hasDisk = (await userDisk.kindOf(ctx, path.dirname(name))) === 'directory';
    return hasDisk && (await userDisk.kindOf(ctx, name)) === 'missing';
  }

  #forget(project: string, original: ProjectOriginal): Promise<void> {
    return this.#deps.store.changeOriginals(project, (now) => without(now, [original]));
  }

  #viewOf(original: ProjectOriginal, withData: readonly string[]): OriginalView {
    const { node, records } = this.#deps;
    const { bytes, isExported, kind, name, since, volume } = original;
    const mayBeOnlyCopy = !isExported && !withData.includes(volume.id);
    return { kind, name, bytes, since, host: records.nodeName(node), volume: volume.name, mayBeOnlyCopy };
  }

  /** Returns their IDs, because a later volume with the same name may be empty. */
  async #findVolumesWithData(ctx: Ctx, originals: readonly ProjectOriginal[]): Promise<string[]> {
    const { records } = this.#deps;
    const names = originals.filter(({ isExported }) => !isExported).map(({ volume }) => volume.name);
    const found = await Promise.all(names.map((name) => records.fetchRecord(ctx, name)));
    const filled = found.flatMap((volume) => (volume && volume.populating === undefined ? volume : []));
    const ids: string[] = [];
    for (const [node, volumes] of Map.groupBy(filled, controllerOf)) {
      const problems = node === null ? null : await records.problemsOn(ctx, node);
      ids.push(...volumes.filter(({ name }) => problems?.get(name)?.isLost !== true).map(({ id }) => id));
    }
    return ids;
  }
}

function without(all: readonly ProjectOriginal[], others: readonly KeptOriginal[]): ProjectOriginal[] {
  return all.filter((one) => !others.some((it) => it.operation === one.operation && it.name === one.name));
}
