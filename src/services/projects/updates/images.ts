/**
 * Keeps the images that the undo of an update needs.
 *
 * A tag is enough for `docker image prune`. With the containerd image store, an image needs it before its
 * update, because a pull or a build deletes the image whose tag it takes.
 *
 * Only a running container protects an image from `prune --all`, and from Watchtower's `--cleanup`. So an
 * image of the project or of its newest update gets a pin while no container of the project runs it. The pin
 * starts at the first sign of an update or a stop, because such a prune can follow at once. After a rollback,
 * the newer image gets one.
 *
 * Docker does not wait for a pin, so on a busy host the prune can be quicker. A rollback pulls such an image
 * by its digest. One that no registry is known to have would be lost, so it has its pin all the time.
 */
import type { Ctx } from '../../../context.js';
import { projectFilter } from '../../../docker/client.js';
import { imagesUsedBy, type SavedContainer, type SavedImage } from '../../../docker/saved-container.js';
import { settleAll } from '../../../lib/concurrently.js';
import { SharedCalls } from '../../../lib/shared-calls.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import { listPins, removePin, startPin } from '../../../operations/suspension/pins.js';
import type { ProjectDeps } from '../deps.js';
import { keepImage, keepImages, releaseImages } from '../snapshots/kept-images.js';
import type { Definition } from '../model/definition.js';
import { keptUpdatesOf } from '../model/kept-updates.js';
import { savedImageOf } from '../observation.js';
import { isRunningState, settledContainers } from './former-containers.js';

const PREFIX = 'openebs-undo-';
/** A container that only restarts runs again after this time. */
const RESTART_MS = 3000;

/** A project name cannot contain a dot. */
const pinNameOf = (project: string, image: string) =>
  `${PREFIX}${project}.${image.replace('sha256:', '').slice(0, 12)}`;
const projectOfPin = (name: string) => name.slice(PREFIX.length, name.lastIndexOf('.'));

export class UpdateImages {
  readonly #life: Ctx;
  readonly #deps: ProjectDeps;
  readonly #queue: WorkQueue;
  /** By project: the IDs of images that an update is replacing, and the start of their pins. */
  readonly #replaced = new Map<string, Map<string, Promise<void>>>();
  /** By the IDs of the containers that have got their stop signal: the names of the pins of their images. */
  readonly #stopping = new Map<string, readonly string[]>();
  /** By the names of pins. Replicas get their signals together. */
  readonly #starts = new SharedCalls<void>();
  /** By project: the IDs of the images of its definition, when this process last tagged them. */
  readonly #tagged = new Map<string, string>();

  constructor(life: Ctx, deps: ProjectDeps) {
    this.#life = life;
    this.#deps = deps;
    this.#queue = new WorkQueue(life, {
      what: 'keep the images for the undo of an update',
      run: (project) => this.#maintain(life, project).then(() => null),
    });
    // A project may have lost its protection while the plugin did not run.
    this.#listPins().then(
      (names) => {
        for (const name of names) this.checkLater(projectOfPin(name));
      },
      (err: unknown) => {
        life.log.warn({ err }, 'cannot list the pins of images');
      },
    );
  }

  /** Brings the tags and pins of a project up to date. */
  check(project: string): void {
    this.#queue.add(project);
  }

  checkLater(project: string): void {
    this.#queue.addAfter(project, RESTART_MS);
  }

  /**
   * Call it when an image of the project has lost a tag. It waits, because a prune that finds a second tag
   * removes the user's.
   */
  tagAgain(project: string): void {
    this.#tagged.delete(project);
    this.checkLater(project);
  }

  /** Pins an image at once. The pin stays at least until `settle`. */
  pinReplaced(project: string, image: string): void {
    const replaced = this.#replaced.get(project) ?? new Map<string, Promise<void>>();
    this.#replaced.set(project, replaced);
    if (!replaced.has(image)) replaced.set(image, this.#pinNow(project, image));
  }

  /** Pins the images of a container at once, because a prune can follow its `down` without a pause. */
  pinStopping(project: string, container: SavedContainer): void {
    if (this.#stopping.has(container.id)) return;
    const images = imagesUsedBy(container).map(({ id }) => id);
    this.#stopping.set(
      container.id,
      images.map((image) => pinNameOf(project, image)),
    );
    for (const image of images) void this.#pinNow(project, image);
  }

  /** Call it when a container of the project has ended or started. */
  noteChange(project: string, container: string): void {
    this.#stopping.delete(container);
    this.checkLater(project);
  }

  /** Call it when any container has ended. `docker stop $(docker ps -q)` also stops the pins. */
  noteEnd(container: string): void {
    const project = projectOfPin(container);
    if (container.startsWith(PREFIX) && this.#tagged.has(project)) this.check(project);
  }

  /**
   * Call it after a pull that may have taken the tags of these images. An updater can remove them within a
   * second, so this does not wait for the queue.
   */
  async pinUntagged(project: string, images: readonly SavedImage[]): Promise<void> {
    const { engine } = this.#deps;
    const urgent = { ...this.#life, isUrgent: true };
    const pinning = images.map(async ({ id, reference }) => {
      const next = await engine.inspect(urgent, 'images', reference);
      if (next === null || next.Id === id) return;
      await this.#pin(urgent, project, id);
      // The next build can come before the definition has this image.
      await keepImage(urgent, engine, project, { id: next.Id, reference });
    });
    // The check repeats what has failed.
    await Promise.allSettled(pinning);
    this.check(project);
  }

  /** Call it when the manifests show all updates that were noticed. */
  async settle(project: string): Promise<void> {
    const replaced = this.#replaced.get(project);
    for (const [image, pinning] of [...(replaced ?? [])]) {
      await pinning;
      replaced?.delete(image);
    }
    this.check(project);
  }

  async #maintain(ctx: Ctx, project: string): Promise<void> {
    const deps = this.#deps;
    const isWatched = keptUpdatesOf((await deps.store.findState(project)) ?? {}) > 0;
    const definition = isWatched ? await deps.store.findDefinition(project) : null;
    const images =
      definition?.containers
        .flatMap(imagesUsedBy)
        .map(({ id }) => id)
        .join() ?? '';
    const needsTags = images !== (this.#tagged.get(project) ?? '');
    if (definition && needsTags) await keepImages(ctx, deps, definition);
    // A container can end, or get its signal, after the engine has listed it as running.
    const ofStopping = () => (definition ? [...this.#stopping.values()].flat() : []);
    const earlier = ofStopping();
    const wanted = definition ? await this.#findEndangered(ctx, definition) : [];
    // A pin that cannot start must not keep the outdated ones, and their images, for ever.
    const pinning = settleAll(wanted.map((image) => this.#pin(ctx, project, image)));
    await pinning.catch(() => undefined);
    const isWanted = (name: string) =>
      [...earlier, ...ofStopping()].includes(name) ||
      [...wanted, ...(this.#replaced.get(project)?.keys() ?? [])].some(
        (id) => pinNameOf(project, id) === name,
      );
    const others = (await this.#listPins()).filter(
      (name) => projectOfPin(name) === project && !isWanted(name),
    );
    for (const name of others) await removePin(ctx, deps, name);
    if (needsTags || others.length > 0) await releaseImages(ctx, deps, project);
    this.#tagged.set(project, images);
    await pinning;
  }

  /** Returns the IDs of the images that need a pin. */
  async #findEndangered(ctx: Ctx, definition: Definition): Promise<string[]> {
    const { engine, store } = this.#deps;
    const { project } = definition;
    const containers = settledContainers(definition);
    const listed = await engine.list(ctx, 'containers', projectFilter(project));
    const running = containers.filter(({ id }) => isRunningState(listed.find(({ Id }) => Id === id)?.State));
    const { manifests } = await store.list(project);
    const staying = manifests.filter(({ state }) => state !== 'removing');
    const newest = staying.findLast(({ kind }) => kind === 'update');
    // The rollback of that update has told its user how to return to the newer state.
    const kept = newest && staying.slice(staying.indexOf(newest)).findLast(({ kind }) => kind === 'rollback');
    const needed = [...containers, ...(newest?.containers ?? []), ...(kept?.containers ?? [])].flatMap(
      imagesUsedBy,
    );
    const used = new Set(running.flatMap(imagesUsedBy).map(({ id }) => id));
    const endangered = new Set(needed.map(({ id }) => id).filter((id) => !used.has(id)));
    for (const image of containers.flatMap(imagesUsedBy))
      if ((await this.#isOnlyHere(ctx, image)) || (await this.#hasLostItsTag(ctx, image)))
        endangered.add(image.id);
    return [...endangered];
  }

  async #isOnlyHere(ctx: Ctx, { id, reference }: SavedImage): Promise<boolean> {
    const image = await this.#deps.engine.inspect(ctx, 'images', id);
    if (image === null) return false;
    const { digest } = savedImageOf(reference, image);
    if (digest === undefined) return true;
    // The containerd image store gives each image its ID as a digest, also one that was built or loaded.
    return digest.endsWith(`@${image.Id}`) && image.Identity.Pull.length === 0;
  }

  async #hasLostItsTag(ctx: Ctx, { id, reference }: SavedImage): Promise<boolean> {
    return ((await this.#deps.engine.inspect(ctx, 'images', reference))?.Id ?? id) !== id;
  }

  /** Never rejects: the next check repeats what has failed. */
  #pinNow(project: string, image: string): Promise<void> {
    return this.#pin({ ...this.#life, isUrgent: true }, project, image).catch((err: unknown) => {
      this.#life.log.warn({ project, image, err }, 'cannot protect the former image from prunes');
    });
  }

  #pin(ctx: Ctx, project: string, image: string): Promise<void> {
    const { clusterId: cluster, engine, paths } = this.#deps;
    const name = pinNameOf(project, image);
    return this.#starts.run(name, async () => {
      if (await engine.inspect(ctx, 'images', image))
        await startPin(ctx, { cluster, engine, paths }, name, { image });
    });
  }

  async #listPins(): Promise<string[]> {
    return (await listPins(this.#deps)).filter((name) => name.startsWith(PREFIX));
  }
}
