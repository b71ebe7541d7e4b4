/**
 * Copies images between the engines of the cluster, so that no registry is needed. The image on this host
 * takes priority, because `docker images`, builds and pulls use only this host. But an older image replaces a
 * newer one only if the user asks for it.
 */
import type { ServerResponse } from 'node:http';
import type { EngineHost } from '../engines/engines.js';
import type { Ctx } from '../../context.js';
import { inspectionPathOf } from '../../docker/http-client.js';
import { builtAt, isSameImage, runsOn } from '../../docker/images.js';
import type { Image } from '../../docker/shapes.js';
import { AppError } from '../../errors.js';
import { RecentMap } from '../../lib/recent-map.js';
import { unlessAborted } from '../../lib/sleep.js';
import type { ApiProxy } from './api-proxy.js';
import { type ImageTransfer, copyImage } from './image-copy.js';
import type { ApiRequest } from './request.js';

const PROGRESS_MS = 200;
const REMEMBERED = 1000;
/**
 * For this long after a pull, the image is copied at once: `docker run --pull always` would not pull a second
 * time.
 */
const PULLED_MS = 10 * 60_000;
/** How long an offer is valid. `docker` pulls immediately after the error that an image is missing. */
const OFFERED_MS = 5000;

/** The events with which a host gets an image. */
const ADDING_ACTIONS = ['load', 'pull', 'tag'];

interface Offer extends ImageTransfer {
  /** When the offer expires (monotonic clock). */
  readonly until: number;
}

interface Source {
  readonly host: EngineHost;
  readonly image: Image;
}

interface CopyRoute {
  readonly source: Source;
  readonly to: EngineHost;
}

interface EventSearch {
  /** The name of the image. */
  readonly name: string;
  /** Milliseconds since 1970. */
  readonly since: number;
  readonly actions: readonly string[];
}

/** The image of a new container. */
export interface ResolvedImage {
  /** The name or ID of the image on the container's host. */
  readonly name: string;
  /**
   * Set if the container's host keeps its own image, because the image on this host may be older, or cannot
   * run there.
   */
  readonly kept?: { readonly id: string; readonly warning: string };
}

/** Makes sure that the host of a new container has its image. */
export class Images {
  /**
   * The plugin's context. A copy continues after its client disconnects, so that the next attempt finds the
   * image.
   */
  readonly #ctx: Ctx;
  readonly #proxy: ApiProxy;
  /** `IMAGE NODE` -> the copy that is in progress. */
  readonly #copying = new Map<string, Promise<void>>();
  /** `IMAGE NODE` -> a copy that starts when the client pulls the image, after it got "No such image". */
  readonly #offers = new RecentMap<string, Offer>(REMEMBERED);
  /** Image -> when somebody has last pulled it, by the monotonic clock. */
  readonly #pulled = new RecentMap<string, number>(REMEMBERED);

  constructor(ctx: Ctx, proxy: ApiProxy) {
    this.#ctx = ctx;
    this.#proxy = proxy;
  }

  /**
   * Copies the image to the host of a new container: from this host, or else from another one.
   * @param showsProgress true for the `docker` command, which pulls a missing image and shows the progress
   * @throws `not_found` to make `docker` pull; `answerPull` then copies the image
   */
  async bring(ctx: Ctx, name: string, to: EngineHost, showsProgress: boolean): Promise<ResolvedImage> {
    const having = await this.#hostsWith(ctx, name, to);
    const first = sourceAmong(having, to);
    if (first === null) return { name };
    const there = having.find(({ host }) => host.node === to.node);
    const architecture = await this.#proxy.engineOf(ctx, to).architecture(ctx);
    const usable = having.filter((one) => one === there || runsOn(one.image, architecture));
    const source = sourceAmong(usable, to);
    if (source === null) {
      const problem = otherArchitecture(name, { source: first, to }, architecture);
      if (!there) throw new AppError('conflict', problem);
      return keep(name, there, problem);
    }
    // Tools such as Jib and Nix give all images the same time of creation.
    if (there && createdAt(source) <= createdAt(there) && !(await this.#isChosen(ctx, name, source, there)))
      return keep(name, there, notNewer(name, source, there));
    return { name: await this.#copyOrOffer(ctx, name, { source, to }, showsProgress) };
  }

  /** Returns the name or ID of the image on its new host. */
  async #copyOrOffer(
    ctx: Ctx,
    name: string,
    { source, to }: CopyRoute,
    showsProgress: boolean,
  ): Promise<string> {
    const image = normalize(name);
    const hasTag = source.image.RepoTags.map(normalize).includes(image);
    // An image archive does not keep the digest, so an image without a matching tag is copied by its ID.
    const id = source.image.Id;
    const copy = { image: hasTag ? image : id, from: source.host, to };
    const pulledAt = this.#pulled.get(image) ?? -Infinity;
    if (!showsProgress || !hasTag || performance.now() - pulledAt < PULLED_MS) {
      await unlessAborted(this.copy(copy), ctx.signal);
      return hasTag ? name : id;
    }
    this.#offers.set(`${image} ${to.node}`, { ...copy, until: performance.now() + OFFERED_MS });
    throw new AppError(
      'not_found',
      `No such image: ${name} on host ${to.name}. Host ${source.host.name} has it: without --pull=never, it is copied from there`,
    );
  }

  /**
   * The host from which a container on this host would get the image. This host if it has the image, or if
   * none does.
   */
  async hostOf(ctx: Ctx, image: string): Promise<EngineHost> {
    const own = this.#proxy.own();
    const { status } = await this.#proxy.ask(ctx, own, {
      path: inspectionPathOf('images', image),
      version: '',
    });
    if (status !== 404) return own;
    return sourceAmong(await this.#hostsWith(ctx, image, own), own)?.host ?? own;
  }

  /**
   * True if a user tagged, built or pulled the image on this host after the other host last received or used
   * its own image.
   */
  async #isChosen(ctx: Ctx, name: string, here: Source, there: Source): Promise<boolean> {
    const engine = this.#proxy.engineOf(ctx, there.host);
    const users = await engine.list(ctx, 'containers', { ancestor: [there.image.Id] });
    const usedAt = Math.max(0, ...users.map(({ Created }) => Created * 1000));
    const taggedAt = Date.parse(there.image.Metadata.LastTagTime) || 0;
    const since = Math.max(createdAt(there), taggedAt, usedAt);
    // A load may be a copy from another host, so it does not show that the user wants the older image.
    const choices = createdAt(here) < createdAt(there) ? ['pull', 'tag'] : ADDING_ACTIONS;
    const [chosenAt, addedAt] = await Promise.all([
      this.#lastEvent(ctx, here, { name, since, actions: choices }),
      this.#lastEvent(ctx, there, { name, since, actions: ADDING_ACTIONS }),
    ]);
    return chosenAt > addedAt;
  }

  /** Returns the time of the last matching event, in nanoseconds since 1970; 0 if the engine has none. */
  async #lastEvent(
    ctx: Ctx,
    { host, image }: Source,
    { actions, name, since }: EventSearch,
  ): Promise<number> {
    const engine = this.#proxy.engineOf(ctx, host);
    // Use the engine's own clock: if `until` is in its future, the request blocks until then.
    const { nowMs } = await engine.info(ctx);
    if (Number.isNaN(nowMs) || since > nowMs) return 0;
    const filters = { type: ['image'], event: actions };
    const events = await engine.pastEvents(ctx, { sinceMs: since, untilMs: nowMs, filters });
    const ofImage = events.filter(({ action, actorId, attributes }) => {
      const named = action === 'pull' ? actorId : (attributes['name'] ?? '');
      const isOfImage = normalize(named) === normalize(name) || (action === 'load' && actorId === image.Id);
      return isOfImage && actions.includes(action);
    });
    return Math.max(0, ...ofImage.map(({ timeNano }) => Number(timeNano)));
  }

  async #hostsWith(ctx: Ctx, name: string, to: EngineHost): Promise<readonly Source[]> {
    const { found, missing } = await this.#proxy.inspectAll(ctx, 'images', name);
    const prompt = found.map(({ host, value }) => ({ host, image: value }));
    // A host that is only slow may have the image, and a copy would replace it.
    const isSlow = missing.some(({ host }) => host.node === to.node) && !this.#proxy.isUnavailable(to);
    const image = isSlow ? await this.#proxy.inspect(ctx, to, 'images', name) : null;
    return image ? [...prompt, { host: to, image }] : prompt;
  }

  /** True if this pull must start a copy between hosts, and not a download from a registry. */
  isOffered(pull: ApiRequest): boolean {
    return this.#offersOf(pulledImage(pull)).length > 0;
  }

  /** Remembers a pull from a registry. */
  notePull(pull: ApiRequest): void {
    this.#pulled.set(pulledImage(pull), performance.now());
  }

  #offersOf(image: string): [key: string, offer: Offer][] {
    return [...this.#offers].filter(
      ([, offer]) =>
        offer.image === image && (offer.until > performance.now() || this.#copying.has(keyOf(offer))),
    );
  }

  /**
   * Runs the offered copies, and streams their progress in the format of a pull. The status is already sent
   * when a copy fails, so the error goes into the body.
   */
  async answerPull(request: ApiRequest, response: ServerResponse): Promise<void> {
    const offers = this.#offersOf(pulledImage(request));
    const write = (line: object) => response.writable && response.write(`${JSON.stringify(line)}\r\n`);
    response.writeHead(200, { 'content-type': 'application/json' });
    try {
      // Several containers with this image can start at the same time, on different hosts.
      for (const [key, offer] of offers) {
        await this.#copyWithProgress(offer, write);
        this.#offers.delete(key);
      }
    } catch (reason) {
      const { message } = AppError.from(reason);
      write({ error: message, errorDetail: { message } });
    }
    response.end();
  }

  async #copyWithProgress(copy: ImageTransfer, write: (line: object) => void): Promise<void> {
    const { image: id, from, to } = copy;
    const total = (await this.#proxy.inspect(this.#ctx, from, 'images', id))?.Size ?? 0;
    write({ status: `Copying from host ${from.name} to host ${to.name}`, id });
    let current = 0;
    let shownAt = 0;
    await this.copy(copy, (bytes) => {
      current += bytes;
      if (performance.now() - shownAt < PROGRESS_MS) return;
      shownAt = performance.now();
      write({ status: 'Copying', id, progressDetail: { current, total: Math.max(total, current) } });
    });
    write({ status: 'Copy complete', id, progressDetail: {} });
  }

  /** Several callers share one copy. */
  copy(copy: ImageTransfer, onBytes: (bytes: number) => void = () => undefined): Promise<void> {
    const key = keyOf(copy);
    const copying =
      this.#copying.get(key) ?? this.#copy(copy, onBytes).finally(() => this.#copying.delete(key));
    this.#copying.set(key, copying);
    return copying;
  }

  async #copy(copy: ImageTransfer, onBytes: (bytes: number) => void): Promise<void> {
    const { image, from, to } = copy;
    this.#ctx.log.info(
      { image, from: from.name, to: to.name },
      'copying an image to the host of a new container',
    );
    await copyImage(this.#ctx, this.#proxy, copy, onBytes).catch((cause: unknown) => {
      // Clients would interpret `conflict` as "the container name is in use".
      throw new AppError('unavailable', AppError.from(cause).message, { cause });
    });
  }
}

/** Chooses the host from which to copy. Null if `to` has the image already, or if no host has it. */
function sourceAmong(having: readonly Source[], to: EngineHost): Source | null {
  const there = having.find(({ host }) => host.node === to.node);
  const here = having.find(({ host }) => host.peer === null);
  if (here && there) return isSameImage(here.image, there.image) ? null : here;
  if (there) return null;
  return here ?? having.toSorted((one, other) => createdAt(other) - createdAt(one))[0] ?? null;
}

function keep(name: string, { host, image }: Source, reason: string): ResolvedImage {
  const warning = `the container gets the image ${name} of host ${host.name}, because ${reason}`;
  return { name, kept: { id: image.Id, warning } };
}

function notNewer(name: string, here: Source, there: Source): string {
  return (
    `that of host ${here.host.name} ${createdAt(here) < createdAt(there) ? 'is' : 'may be'} older. ` +
    `To use that one, run "docker tag ${name} ${name}" on host ${here.host.name}, then repeat the command`
  );
}

function otherArchitecture(name: string, { source, to }: CopyRoute, architecture: string): string {
  return (
    `image ${name} on host ${source.host.name} is for ${source.image.Architecture}, but host ${to.name} needs ${architecture}: ` +
    `pull or build it there, with "docker --context ${to.name}"`
  );
}

const keyOf = ({ image, to }: ImageTransfer) => `${image} ${to.node}`;

const createdAt = ({ image }: Source) => builtAt(image);

function pulledImage({ query }: ApiRequest): string {
  const [from, tag] = [query.get('fromImage') ?? '', query.get('tag') ?? ''];
  return normalize(tag === '' ? from : `${from}${tag.includes(':') ? '@' : ':'}${tag}`);
}

/** `lab:latest` for `lab` and for `docker.io/library/lab`. */
function normalize(image: string): string {
  const short = image.replace(/^(index\.)?docker\.io\//, '').replace(/^library\//, '');
  return /[@:][^/]*$/.test(short) ? short : `${short}:latest`;
}
