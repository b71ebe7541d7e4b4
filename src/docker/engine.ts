/** The client of this host's engine. Only this folder imports dockerode. */
import type Docker from 'dockerode';
import type { Ctx } from '../context.js';
import { AppError } from '../errors.js';
import { unlessAborted } from '../lib/sleep.js';
import { type EngineFiles, readContainerFile } from './boot-hold.js';
import { isOwnContainer, NAME_LABEL } from './container-labels.js';
import { CephImage, type CephImageLocation } from './ceph-image.js';
import { type IsOrphaned, nameOf, type OwnContainer } from './containers.js';
import { call, openEngine, refusalOf, request, statusOf } from './engine-call.js';
import { namesPath } from './error-texts.js';
import { mayHideSettings, withHiddenSettings } from './hidden-settings.js';
import { HttpDockerClient } from './http-client.js';
import { OwnContainers } from './own-containers.js';
import { type OwnImageState, OwnImage, type PackedImage } from './own-image.js';
import type { Collection, Container, Inspection } from './shapes.js';
import { SwarmControl } from './swarm-control.js';

/** A `DockerClient` that also runs the plugin's own containers. */
export type Engine = Pick<HostEngine, keyof HostEngine>;

/**
 * Creates the client for the engine at this socket.
 * @param packed the image of the plugin's own containers
 * @param view leads to the engine's files. Without it, inspections lack what only these have
 */
export function createEngine(
  socketPath: string,
  packed: PackedImage,
  ceph: CephImageLocation | null = null,
  view?: EngineFiles['view'],
): Engine {
  return new HostEngine(openEngine(socketPath), packed, ceph, view);
}

class HostEngine extends HttpDockerClient {
  readonly cephImage: Pick<CephImage, keyof CephImage>;
  readonly swarm: Pick<SwarmControl, keyof SwarmControl>;
  readonly #docker: Docker;
  readonly #image: OwnImage;
  readonly #own: OwnContainers;
  readonly #view: EngineFiles['view'] | undefined;
  #dataRoot: string | undefined;

  constructor(
    docker: Docker,
    packed: PackedImage,
    ceph: CephImageLocation | null,
    view?: EngineFiles['view'],
  ) {
    super(docker);
    this.#view = view;
    const cephImage = new CephImage(docker, ceph);
    this.cephImage = cephImage;
    this.swarm = new SwarmControl(docker);
    this.#docker = docker;
    this.#image = new OwnImage(docker, packed);
    this.#own = new OwnContainers(docker, this.#image, cephImage);
  }

  override async inspect<Of extends Collection>(
    ctx: Ctx,
    collection: Of,
    key: string,
  ): Promise<Inspection<Of> | null> {
    const inspected = await super.inspect(ctx, collection, key);
    if (inspected === null || collection !== 'containers') return inspected;
    // The casts: TypeScript does not relate the collection to its inspection.
    return (await this.#withHiddenSettings(ctx, inspected as Container)) as Inspection<Of>;
  }

  async #withHiddenSettings(ctx: Ctx, inspected: Container): Promise<Container> {
    const view = this.#view;
    if (view === undefined || !mayHideSettings(inspected)) return inspected;
    this.#dataRoot ??= (await this.info(ctx)).dataRoot;
    const reading = readContainerFile({ dataRoot: this.#dataRoot, view }, inspected.Id).catch(
      (err: unknown) => {
        // A host whose disk fails must still inspect its containers, to hand them over.
        ctx.log.warn({ container: nameOf(inspected), err }, "cannot read Docker's file of a container");
        return null;
      },
    );
    return withHiddenSettings(inspected, (await unlessAborted(reading, ctx.signal)) ?? {});
  }

  /** Imports the image of the plugin's own containers if it is missing. */
  async ensureImage(ctx: Ctx): Promise<void> {
    await this.ownImageId(ctx);
  }

  /** Like `ensureImage`, and returns the ID. */
  ownImageId(ctx: Ctx): Promise<string> {
    return this.#image.ensure(ctx);
  }

  /** Whether the engine had that image at the last check. Answers from memory. */
  imageState(): OwnImageState {
    return this.#image.state;
  }

  /** Removes the images of other versions of the plugin that no container uses any more. */
  async removeOlderImages(ctx: Ctx): Promise<void> {
    await this.#image.removeOlder(ctx);
    if (await this.cephImage.isOffered()) await (await this.cephImage.require()).removeOlder(ctx);
  }

  ensureContainer: OwnContainers['ensureContainer'] = (...args) => this.#own.ensureContainer(...args);
  createAsleep: OwnContainers['createAsleep'] = (...args) => this.#own.createAsleep(...args);
  removeContainer: OwnContainers['removeContainer'] = (...args) => this.#own.removeContainer(...args);
  runJob: OwnContainers['runJob'] = (...args) => this.#own.runJob(...args);
  startPin: OwnContainers['startPin'] = (...args) => this.#own.startPin(...args);
  startJob: OwnContainers['startJob'] = (...args) => this.#own.startJob(...args);

  /**
   * The plugin's own containers, by the names that the plugin gave them. If two have the same name, the
   * running one counts.
   */
  async ownContainers(ctx: Ctx): Promise<ReadonlyMap<string, OwnContainer>> {
    const listed = new Map<string, OwnContainer>();
    const found = await this.list(ctx, 'containers', { label: [NAME_LABEL] });
    for (const { Labels, State } of found.filter(isOwnContainer)) {
      const [name = '', volume = ''] = [Labels[NAME_LABEL], Labels['openebs.volume']];
      const runs = ['running', 'paused', 'restarting'].includes(State);
      if (runs || !listed.has(name)) listed.set(name, { volume, runs });
    }
    return listed;
  }

  /**
   * Removes the stopped containers with this label for which `isOrphaned` returns true. Returns their names.
   * Removes each by its ID and without force, so the engine keeps a container that was started meanwhile, or
   * a new container with the same name.
   */
  async removeOrphanedContainers(ctx: Ctx, label: string, isOrphaned: IsOrphaned): Promise<string[]> {
    const filters = { label: [label], status: ['created', 'exited', 'dead'] };
    const removed: string[] = [];
    const failed: unknown[] = [];
    for (const listed of await this.list(ctx, 'containers', filters)) {
      const mounted = listed.Mounts.map(({ Source }) => Source);
      if (!(await isOrphaned(nameOf(listed), mounted))) continue;
      try {
        await call(ctx, `remove container ${nameOf(listed)}`, (signal) =>
          request(this.#docker, `/containers/${listed.Id}`, signal, { method: 'DELETE' }),
        );
        removed.push(nameOf(listed));
      } catch (reason) {
        const status = refusalOf(reason);
        if (status === undefined) throw reason;
        // A removal that the engine refuses does not stop the others.
        if (status !== 404 && status !== 409) failed.push(reason);
      }
    }
    if (failed.length > 0) throw failed[0];
    return removed;
  }

  /**
   * How often containers, also stopped ones by `docker cp`, have mounted the volume since that time. Does not
   * count the mounts in which the engine copies files of an image.
   *
   * The engine remembers 256 events, and none after a restart, which containers survive with live-restore. So
   * the count is complete only if the engine still has an event from before that time.
   * @throws `unavailable` otherwise
   */
  async mountsOf(ctx: Ctx, volume: string, sinceMs: number): Promise<number> {
    const events = await this.pastEvents(ctx, { sinceMs: 1000, untilMs: Date.now() + 1 });
    const later = events.filter(({ timeNano }) => Number(timeNano) / 1e6 >= sinceMs);
    if (later.length === events.length)
      throw new AppError('unavailable', 'the engine may have forgotten some of these events');
    return later.filter(
      ({ type, action, actorId }) => type === 'volume' && action === 'mount' && actorId === volume,
    ).length;
  }

  /**
   * True if the engine sees this directory in its own mount namespace. Requests a container with two bind
   * mounts: of the directory, and of one that does not exist. The engine checks them in this order, and its
   * error names the first one that is missing. It rejects the request as invalid, so it neither creates a
   * container nor logs anything (Docker 20.10 to 28).
   */
  findsDirectory(ctx: Ctx, directory: string): Promise<boolean> {
    const bind = (Source: string, Target: string) =>
      ({ Type: 'bind', Source, Target, ReadOnly: true }) as const;
    const missing = `${directory}-never`;
    return call(ctx, `check whether the engine sees ${directory}`, async (abortSignal) => {
      try {
        const Mounts = [bind(directory, '/one'), bind(missing, '/other')];
        const created = await this.#docker.createContainer({
          Cmd: ['true'],
          HostConfig: { Mounts },
          abortSignal,
        });
        await created.remove({ abortSignal });
        return true;
      } catch (reason) {
        if (statusOf(reason) !== 400 || !namesPath(reason, directory)) throw reason;
        return namesPath(reason, missing);
      }
    });
  }

  /** Disables a plugin, even if it is in use: its process gets SIGTERM. Needs the full ID. */
  disablePlugin(ctx: Ctx, id: string): Promise<void> {
    const path = `/plugins/${encodeURIComponent(id)}/disable`;
    return call(ctx, `disable plugin ${id}`, async (signal) => {
      // dockerode's own call sends `force` in the body, where engines ignore it.
      await request(this.#docker, path, signal, { method: 'POST', query: { force: true } });
    });
  }
}
