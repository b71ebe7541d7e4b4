/** Knows which projects and paths keep containers from running, and keeps the list for the next boot. */
import { mkdir } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import type { SavedContainer } from '../../docker/saved-container.js';
import { writeJsonFile } from '../../lib/formats/json-file.js';
import { WorkQueue } from '../../lib/work-queue.js';
import type { VolumeDeps } from '../deps.js';
import type { PathMount } from '../paths/list.js';
import { BOOT_LIST_FILE, type BootList, bootListFormat, readBootList } from './boot-list.js';
import type { Confirmation, PathCondition } from './evidence.js';

/** What the service that lets projects fail over adds. */
export interface Failover {
  /** Returns the projects that another host may have after the next boot. */
  projects(): readonly string[];
  /** True if another host has the project of a path. */
  isElsewhere(mount: PathMount): boolean;
  /** Starts containers of a confirmed project. It rejects if another attempt may help. */
  start(ctx: Ctx, containers: readonly SavedContainer[]): Promise<void>;
  onRelease(project: string): void;
}

export type HoldsDeps = Pick<
  VolumeDeps,
  'background' | 'counts' | 'engine' | 'engineRun' | 'pathList' | 'pathMounter' | 'paths'
>;

export const UNCONFIRMED = 'the confirmation that no other host has taken over';

export class BootHolds {
  failover: Failover | null = null;
  /** Never rejects. */
  readonly loaded: Promise<void>;
  readonly #deps: HoldsDeps;
  readonly #saving: WorkQueue;
  readonly #projects = new Map<string, Confirmation>();
  /** Undefined until it is loaded. */
  #list: BootList | null | undefined;
  /** By volume. */
  readonly #paths = new Map<string, Pick<PathCondition, 'isAwaited' | 'mounts'>>();

  constructor(deps: HoldsDeps) {
    this.#deps = deps;
    this.#saving = new WorkQueue(deps.background, {
      what: 'save which containers must wait at the next boot',
      run: () => this.#save(deps.background).then(() => null),
    });
    this.loaded = this.#load(deps.background);
  }

  /** The projects that wait since the start of the engine. */
  get projects(): ReadonlyMap<string, Confirmation> {
    return this.#projects;
  }

  hasProject(name: string): boolean {
    return this.#list === undefined || this.#projects.has(name);
  }

  /** Returns true if that changes anything. */
  confirm(project: string, confirmation: Confirmation): boolean {
    const known = this.#projects.get(project);
    if (known) this.#projects.set(project, confirmation);
    return known !== undefined && !isDeepStrictEqual(known, confirmation);
  }

  releaseProject(name: string): void {
    this.#projects.delete(name);
    this.failover?.onRelease(name);
  }

  /** True if only a call or a running container may mount the path. */
  isLeftToFailover(mount: PathMount): boolean {
    return this.hasProject(mount.project) || this.failover?.isElsewhere(mount) === true;
  }

  /** Notes that containers may have missed their start, because a path has lacked its volume. */
  awaitPath(volume: string): void {
    this.#paths.set(volume, { ...this.#stateOf(volume), isAwaited: true });
  }

  noteMount(volume: string): void {
    const { isAwaited, mounts } = this.#stateOf(volume);
    this.#paths.set(volume, { isAwaited, mounts: mounts + 1 });
  }

  /** Does nothing if the path was mounted again since this observation. */
  releasePath({ mounts, volume }: PathCondition): void {
    if (this.#stateOf(volume).mounts === mounts) this.#paths.set(volume, { isAwaited: false, mounts });
  }

  async observePaths(): Promise<PathCondition[]> {
    const { counts, pathList, pathMounter } = this.#deps;
    const listed = pathList.all().map((mount) => ({ ...mount, ...this.#stateOf(mount.volume) }));
    if (listed.length === 0) return [];
    const mounted = await pathMounter.observe();
    return listed.map((one) => ({
      ...one,
      isMounted: counts.hasPathMount(one.id) && mounted.isBound(one.id, one.path),
      isAwaited: one.isAwaited && !this.isLeftToFailover(one),
    }));
  }

  /** Writes the list if it is outdated, and retries by itself. Never rejects. */
  async save(): Promise<void> {
    await this.loaded;
    const { dataRoot, ...saved } = this.#list ?? { dataRoot: '', engineRun: '', projects: [], paths: [] };
    if (isDeepStrictEqual(saved, this.#wanted())) return;
    this.#saving.add('');
    await this.#saving.untilIdle('');
  }

  #stateOf(volume: string): Pick<PathCondition, 'isAwaited' | 'mounts'> {
    return this.#paths.get(volume) ?? { isAwaited: false, mounts: 0 };
  }

  async #load({ log }: Ctx): Promise<void> {
    const { engineRun, pathList, paths } = this.#deps;
    for (const { volume } of pathList.all()) this.awaitPath(volume);
    const list = await readBootList(paths.view(BOOT_LIST_FILE)).catch((err: unknown) => {
      log.warn({ err }, 'cannot read which containers were held at boot');
      return null;
    });
    for (const name of list && list.engineRun !== engineRun() ? list.projects : [])
      this.#projects.set(name, { awaited: UNCONFIRMED, running: [], lost: [] });
    this.#list = list;
  }

  async #save(ctx: Ctx): Promise<void> {
    const { engine, paths } = this.#deps;
    // Waits until the engine answers, which means it has loaded its containers. Before that, it may restart
    // the plugin.
    const { dataRoot } = await engine.info(ctx);
    const list = { ...this.#wanted(), dataRoot };
    const file = paths.view(BOOT_LIST_FILE);
    await mkdir(dirname(file), { recursive: true });
    await writeJsonFile(file, bootListFormat, list.projects.length + list.paths.length > 0 ? list : null);
    this.#list = list;
  }

  #wanted(): Omit<BootList, 'dataRoot'> {
    const { engineRun, pathList } = this.#deps;
    const held = [...this.#projects.keys()];
    const projects = [...new Set([...held, ...(this.failover?.projects() ?? this.#list?.projects ?? [])])];
    const paths = pathList.all().map(({ named, path }) => ({ named, path }));
    if (projects.length + paths.length === 0) return { engineRun: '', projects, paths };
    return {
      engineRun: held.length > 0 ? (this.#list?.engineRun ?? '') : engineRun(),
      projects: projects.toSorted(),
      paths,
    };
  }
}
