/**
 * What this host does as a standby before a failover: it answers checks, keeps bundles and images, and
 * deletes those that are obsolete.
 */
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { Ctx } from '../../../context.js';
import { imagesUsedBy } from '../../../docker/saved-container.js';
import type { StreamItem } from '../../../docker/docker-event.js';
import { AppError, hasCode } from '../../../errors.js';
import { parseJson } from '../../../lib/json.js';
import { KeyedMutex } from '../../../lib/keyed-mutex.js';
import { WorkQueue } from '../../../lib/work-queue.js';
import { listPins, removePin, startPin } from '../../../operations/suspension/pins.js';
import { requireSharedEngine } from '../../shared-engine.js';
import type { FailoverRecord } from '../failover-record.js';
import { type BundleKey, type StandbyBundle, standbyBundleShape } from '../bundles.js';
import type { FailoverDeps } from '../deps.js';
import { judge } from './eligibility.js';
import { STANDBY_IMAGES } from './needs.js';
import { QUEUE_PACE } from './pace.js';
import { checkRoute, bundleRoute, type Verdict, type StandbyRequest } from './routes.js';

/** How long a new bundle is kept before a record must name it. */
const UNNAMED_BUNDLE_MS = 120_000;
/** How long announced images are kept without a bundle. They arrive between the check and the bundle. */
const UNNAMED_IMAGES_MS = 3_600_000;
const TIDY_MS = 60_000;
const PIN_PREFIX = 'openebs-standby-';

const pinNameOf = (image: string) => PIN_PREFIX + image.replace('sha256:', '').slice(0, 12);

/** The images that a project may be sending. */
interface Expected {
  readonly tags: readonly string[];
  readonly untilMs: number;
}

/** Serves the hosts of projects. */
export class Standby {
  readonly #deps: FailoverDeps;
  #tidying: WorkQueue | null = null;
  readonly #locks = new KeyedMutex();
  /** Version -> until when its bundle stays, although no record has named it yet. */
  readonly #unnamed = new Map<string, number>();
  readonly #expected = new Map<string, Expected>();

  constructor(deps: FailoverDeps) {
    this.#deps = deps;
  }

  /** Runs until the signal aborts. */
  serve(ctx: Ctx): void {
    const deps = this.#deps;
    this.#tidying = new WorkQueue(ctx, {
      what: 'delete what this host has kept as a standby',
      run: () => this.#locks.run('bundles', ctx.signal, () => this.#tidy(ctx)),
      ...QUEUE_PACE,
    });
    deps.link.serveRequest(ctx, checkRoute, (caller, { input }) => this.#check(caller, input));
    deps.link.serveStream(ctx, bundleRoute, async (caller, { body }) => {
      requireSharedEngine(deps);
      const json = await text(body);
      await this.#locks.run('bundles', caller.signal, () => this.#receive(caller, json));
      return Readable.from([]);
    });
    deps.failovers.onChange(() => {
      this.#tidying?.add('');
    });
    void deps.bundles
      .removeUnfinished()
      .catch(() => undefined)
      .then(() => this.#tidying?.add(''));
  }

  /** Follows Docker's events, because a user can stop the pins and delete their images. */
  onEvent(item: StreamItem): void {
    if (item.kind === 'event' && item.event.type === 'image' && item.event.action === 'delete')
      this.#tidying?.add('');
  }

  async #check(ctx: Ctx, request: StandbyRequest): Promise<Verdict> {
    const name = request.needs.project;
    const verdict = await judge(ctx, this.#deps, request);
    if (verdict.blockers.length > 0) return verdict;
    if (!this.#expected.has(name)) this.#tidying?.add('');
    this.#expected.set(name, {
      tags: request.tags,
      untilMs: performance.now() + UNNAMED_IMAGES_MS,
    });
    const versions: string[] = [];
    for (const key of await this.#deps.bundles.list())
      if (key.name === name && (await this.#deps.bundles.find(key))) versions.push(key.version);
    return { ...verdict, versions };
  }

  async #receive(ctx: Ctx, json: string): Promise<void> {
    // The error of a parser could quote a password.
    const { data } = standbyBundleShape.safeParse(parseJson(json));
    if (!data) throw new AppError('invalid_argument', 'it cannot read that: upgrade its plugin');
    ctx.signal.throwIfAborted();
    this.#unnamed.set(data.version, performance.now() + UNNAMED_BUNDLE_MS);
    await this.#deps.bundles.save(data);
    await this.#pin(ctx, imagesOf(data));
    this.#tidying?.add('');
  }

  async #tidy(ctx: Ctx): Promise<number | null> {
    const deps = this.#deps;
    const { engine, bundles, config } = deps;
    const kept = await bundles.list();
    if (!config.clusterApi && kept.length === 0) return null;
    const received: StandbyBundle[] = [];
    for (const key of kept) {
      if (await this.#isNeeded(ctx, key)) received.push(...(await this.#verify(ctx, key)));
      else await bundles.delete(key);
    }
    const pins = received.flatMap(imagesOf).map(pinNameOf);
    for (const name of await listPins(deps))
      if (name.startsWith(PIN_PREFIX) && !pins.includes(name)) await removePin(ctx, deps, name);
    const present = await engine.tagsOf(ctx, STANDBY_IMAGES);
    const needed = new Set([...received.flatMap(({ tags }) => tags), ...this.#expectedTags()]);
    for (const tag of present.filter((one) => !needed.has(one)))
      await engine.remove(ctx, 'images', tag).catch((reason: unknown) => {
        // A container uses the image, and this is its last tag.
        if (!hasCode(reason, 'conflict')) throw reason;
      });
    return needed.size > 0 ? TIDY_MS : null;
  }

  /**
   * Returns the bundle, unless it is damaged. If something is missing, changes the record, so that the
   * project's host sends it again. The version stays without its image: the user may be able to pull that.
   */
  async #verify(ctx: Ctx, key: BundleKey): Promise<StandbyBundle[]> {
    const { failovers, node, bundles } = this.#deps;
    const received = await bundles.find(key);
    if (received !== null && (await this.#pin(ctx, imagesOf(received)))) return [received];
    const change = received ? { problems: ['its standby has lost an image'] } : { version: null };
    await failovers.change(ctx, key.name, (now) => {
      if (now?.standby !== node || now.version !== key.version || now.takeover) return now;
      return received && now.problems.length > 0 ? now : { ...now, ...change };
    });
    return received ? [received] : [];
  }

  /** Only a running container protects an image from `prune --all`. Returns false if an image is missing. */
  async #pin(ctx: Ctx, images: readonly string[]): Promise<boolean> {
    const { clusterId: cluster, engine, paths } = this.#deps;
    let isComplete = true;
    for (const image of new Set(images)) {
      if ((await engine.inspect(ctx, 'containers', pinNameOf(image)))?.State.Running) continue;
      if ((await engine.inspect(ctx, 'images', image)) === null) isComplete = false;
      else
        await startPin(ctx, { cluster, engine, paths }, pinNameOf(image), { image }).catch((err: unknown) => {
          ctx.log.warn({ image, err }, 'cannot protect an image of a standby from prunes');
        });
    }
    return isComplete;
  }

  #expectedTags(): string[] {
    const { failovers, node } = this.#deps;
    for (const [name, { untilMs }] of this.#expected)
      if (untilMs < performance.now() || (failovers.get(name)?.node ?? node) === node)
        this.#expected.delete(name);
    return [...this.#expected.values()].flatMap(({ tags }) => tags);
  }

  async #isNeeded(ctx: Ctx, { name, version }: BundleKey): Promise<boolean> {
    const { failovers, node } = this.#deps;
    const isNamedBy = (record: FailoverRecord | null) =>
      (record?.version === version && (record.takeover ? record.node : record.standby) === node) ||
      (record?.former?.version === version && record.former.standby === node);
    // The cache may be stale, so a bundle is deleted only after reading shared state.
    const record = isNamedBy(failovers.get(name)) ? failovers.get(name) : await failovers.fetch(ctx, name);
    if (record && !isNamedBy(record) && (this.#unnamed.get(version) ?? 0) > performance.now()) return true;
    this.#unnamed.delete(version);
    return isNamedBy(record);
  }
}

/** Returns the IDs of the images on this host. */
function imagesOf({ definition }: StandbyBundle): string[] {
  return definition.containers.flatMap(imagesUsedBy).map(({ id }) => id);
}
