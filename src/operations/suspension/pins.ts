/**
 * Protects the images and local volumes that an operation needs from prunes.
 *
 * `docker system prune` removes the stopped containers, and then all that no container uses. Only a running
 * container protects an object. So each image gets one, called its pin, and volumes share one. A pin runs a
 * static program of the plugin that does nothing, so no code of the image runs.
 *
 * The directory of a pin exists from before its container is created until that is gone. It lists the
 * volumes of the pin.
 */
import { createHash } from 'node:crypto';
import { mkdir, readdir, readFile, rm } from 'node:fs/promises';
import path from 'node:path';
import type { Ctx } from '../../context.js';
import type { HostPaths } from '../../dataplane/host-paths.js';
import { volumesOf } from '../../docker/container-spec.js';
import type { Engine } from '../../docker/engine.js';
import type { Pinned } from '../../docker/own-container-options.js';
import { imagesUsedBy, isRunning, type SavedContainer } from '../../docker/saved-container.js';
import { isTemporary } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { ROLE_LABEL, SPEC_DIRECTORY } from '../../docker/container-labels.js';
import { childOf, exists, unlessMissing, writeFileAtomic } from '../../lib/files.js';

export interface DockerObjects {
  /** IDs. */
  readonly images: readonly string[];
  readonly volumes: readonly string[];
}

export interface Pins {
  /**
   * Skips what does not exist, and volumes that no prune removes. A pin that cannot start is only logged: a
   * backup must not fail because a prune might come.
   */
  add(ctx: Ctx, operation: string, objects: DockerObjects): Promise<void>;
  /** Lets Docker remove these volumes. */
  removeOfVolumes(ctx: Ctx, operation: string, volumes: readonly string[]): Promise<void>;
  removeAll(ctx: Ctx, operation: string): Promise<void>;
  /** Returns the IDs of the operations that have pins. */
  operations(): Promise<string[]>;
}

/** Returns what it takes to create these containers again, besides networks. */
export function objectsOf(containers: readonly SavedContainer[]): DockerObjects {
  return {
    images: [...new Set(containers.flatMap(imagesUsedBy).map(({ id }) => id))],
    volumes: [...new Set(containers.flatMap(({ spec }) => volumesOf(spec)))],
  };
}

const PROGRAM = '/usr/bin/openebs-mounter';
const PARALLEL_PINS = 4;
/** The file in the directory of a pin that has the names of its volumes, one a line. */
const VOLUMES_FILE = 'volumes';

interface RemovalDeps {
  readonly engine: Pick<Engine, 'removeContainer'>;
  readonly paths: Pick<HostPaths, 'view' | 'pins'>;
}

export interface ContainerPinsDeps extends RemovalDeps {
  readonly engine: Pick<Engine, 'inspect' | 'list' | 'startPin' | 'removeContainer'>;
  /** ID of the cluster. */
  readonly cluster: string;
}

export class ContainerPins implements Pins {
  readonly #deps: ContainerPinsDeps;

  constructor(deps: ContainerPinsDeps) {
    this.#deps = deps;
  }

  async add(ctx: Ctx, operation: string, { images, volumes }: DockerObjects): Promise<void> {
    const all = [
      ...images.map((image) => () => this.#pinImage(ctx, operation, image)),
      () => this.#pinVolumes(ctx, operation, volumes),
    ];
    await forEachConcurrently(all, PARALLEL_PINS, (pin) =>
      pin().catch((err: unknown) => {
        ctx.log.warn({ operation, err }, 'cannot protect an image or a volume from prunes');
      }),
    );
    ctx.signal.throwIfAborted();
  }

  async removeOfVolumes(ctx: Ctx, operation: string, volumes: readonly string[]): Promise<void> {
    for (const name of await this.#namesOf(operation)) {
      const pinned = await this.#volumesOf(name);
      const staying = pinned.filter((one) => !volumes.includes(one));
      if (staying.length === pinned.length) continue;
      await this.#startForVolumes(ctx, operation, await this.#prunable(ctx, staying));
      await removePin(ctx, this.#deps, name);
    }
  }

  async removeAll(ctx: Ctx, operation: string): Promise<void> {
    const own = await this.#namesOf(operation);
    await forEachConcurrently(own, PARALLEL_PINS, (name) => removePin(ctx, this.#deps, name));
  }

  async operations(): Promise<string[]> {
    return [...new Set((await listPins(this.#deps)).flatMap((name) => operationOf(name) ?? []))];
  }

  async #pinImage(ctx: Ctx, operation: string, image: string): Promise<void> {
    const name = nameOf(operation, { image });
    if (await this.#runs(ctx, name)) return;
    if ((await this.#deps.engine.inspect(ctx, 'images', image)) !== null)
      await startPin(ctx, this.#deps, name, { image });
  }

  async #pinVolumes(ctx: Ctx, operation: string, volumes: readonly string[]): Promise<void> {
    const pinned: string[] = [];
    for (const name of await this.#namesOf(operation)) {
      const ofPin = await this.#volumesOf(name);
      if (ofPin.some((one) => volumes.includes(one)) && (await this.#runs(ctx, name))) pinned.push(...ofPin);
    }
    const unpinned = volumes.filter((one) => !pinned.includes(one));
    await this.#startForVolumes(ctx, operation, await this.#prunable(ctx, unpinned));
  }

  /** A volume without its directory keeps a container from starting. Then each volume gets its own pin. */
  async #startForVolumes(ctx: Ctx, operation: string, volumes: readonly string[]): Promise<void> {
    if (volumes.length === 0) return;
    try {
      await startPin(ctx, this.#deps, nameOf(operation, { volumes }), { volumes });
    } catch (err) {
      ctx.log.warn({ operation, volumes, err }, 'cannot protect volumes from prunes');
      if (volumes.length === 1 || isTemporary(err) || ctx.signal.aborted) return;
      for (const volume of volumes)
        await this.#startForVolumes(ctx, operation, await this.#prunable(ctx, [volume]));
    }
  }

  /** A prune spares the volumes of other drivers, and local ones with options, such as mounts of NFS. */
  async #prunable(ctx: Ctx, volumes: readonly string[]): Promise<string[]> {
    if (volumes.length === 0) return [];
    const { engine } = this.#deps;
    // Inspects only local volumes. After an inspection, `registerVolume` can no longer label one of the
    // plugin.
    const locals = await engine.list(ctx, 'volumes', { driver: ['local'] });
    const prunable: string[] = [];
    for (const name of volumes.filter((one) => locals.some(({ Name }) => Name === one))) {
      // Unlike the list, this waits for a removal in progress. The pin would create the volume again, empty.
      const volume = await engine.inspect(ctx, 'volumes', name);
      if (volume?.Driver === 'local' && Object.keys(volume.Options).length === 0) prunable.push(name);
    }
    return prunable;
  }

  async #runs(ctx: Ctx, name: string): Promise<boolean> {
    return isRunning(await this.#deps.engine.inspect(ctx, 'containers', name));
  }

  async #namesOf(operation: string): Promise<string[]> {
    return (await listPins(this.#deps)).filter((name) => operationOf(name) === operation);
  }

  async #volumesOf(name: string): Promise<string[]> {
    const { paths } = this.#deps;
    const file = paths.view(path.join(paths.pins, name, VOLUMES_FILE));
    return (await unlessMissing(readFile(file, 'utf8')))?.split('\n') ?? [];
  }
}

/** Starts a pin with this name, unless it runs. */
export async function startPin(
  ctx: Ctx,
  { cluster, engine, paths }: ContainerPinsDeps,
  name: string,
  pinned: Pinned,
): Promise<void> {
  const directory = childOf(paths.pins, name);
  const program = paths.view(path.join(directory, path.basename(PROGRAM)));
  await mkdir(paths.view(directory), { recursive: true, mode: 0o700 });
  if (!(await exists(program)))
    await writeFileAtomic(program, await readFile(PROGRAM), { mode: 0o700, uid: 0, gid: 0 });
  if ('volumes' in pinned)
    await writeFileAtomic(paths.view(path.join(directory, VOLUMES_FILE)), pinned.volumes.join('\n'));
  await engine.startPin(ctx, {
    name,
    command: [path.join(SPEC_DIRECTORY, path.basename(PROGRAM)), 'idle'],
    labels: { [ROLE_LABEL]: 'pin', 'openebs.cluster': cluster },
    binds: [{ source: directory, target: SPEC_DIRECTORY }],
    pinned,
  });
}

/** For a host whose plugin ends for good. The pins would otherwise run for ever. */
export async function removeAllPins(ctx: Ctx, deps: RemovalDeps): Promise<void> {
  await forEachConcurrently(await listPins(deps), PARALLEL_PINS, (name) => removePin(ctx, deps, name));
}

/** Returns the names of all pins of this host. */
export async function listPins({ paths }: RemovalDeps): Promise<string[]> {
  return (await unlessMissing(readdir(paths.view(paths.pins)))) ?? [];
}

export async function removePin(ctx: Ctx, { engine, paths }: RemovalDeps, name: string): Promise<void> {
  const directory = paths.view(childOf(paths.pins, name));
  if (!(await exists(directory))) return;
  await engine.removeContainer(ctx, name, 0);
  await rm(directory, { recursive: true, force: true });
}

/** The name of a volume can be too long for that of a directory. */
function nameOf(operation: string, pinned: Pinned): string {
  const hash = createHash('sha256').update(JSON.stringify(pinned)).digest('hex');
  return `openebs-pin-${operation}-${hash.slice(0, 8)}`;
}

function operationOf(name: string): string | undefined {
  return /^openebs-pin-(.+)-[0-9a-f]{8}$/.exec(name)?.[1];
}
