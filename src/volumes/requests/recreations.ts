/**
 * Compose resizes a volume by removing it, and creating it again. The user has only edited `size`, so the
 * driver answers that create with the same volume, from the trash.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { stretched } from '../../lib/overload.js';
import { RecentMap } from '../../lib/recent-map.js';
import { parseSize } from '../../lib/size.js';
import type { ConnectedDeps } from '../connected-deps.js';
import type { NewVolume } from '../placement.js';
import { isRestorable } from '../trash/deleted-volumes.js';
import { TrashService } from '../trash/trash-service.js';

/** The texts of `-o`, or of `driver_opts`. */
type Options = Readonly<Record<string, string>>;

/**
 * Returns the options with which Compose has created a volume; null for any other volume. It must not ask the
 * engine, which has locked the name.
 */
type FindComposeOptions = (name: string) => Promise<Options | null>;

interface Removal {
  readonly id: string;
  readonly options: Options;
  /** By the monotonic clock. */
  readonly atMs: number;
}

/** Compose sends the create as soon as the removal is answered. */
const AT_ONCE_MS = 10_000;
const REMEMBERED_REMOVALS = 100;

export class Recreations {
  readonly #deps: ConnectedDeps;
  readonly #removals = new RecentMap<string, Removal>(REMEMBERED_REMOVALS);
  /** By name: the options that followed the last removal. What the service has stored can lag behind them. */
  readonly #latest = new RecentMap<string, Options>(REMEMBERED_REMOVALS);
  #findComposeOptions: FindComposeOptions = () => Promise.resolve(null);

  constructor(deps: ConnectedDeps) {
    this.#deps = deps;
  }

  /** Only a service knows the volumes of Compose. */
  useComposeOptions(find: FindComposeOptions): void {
    this.#findComposeOptions = find;
  }

  /** Runs the removal of a volume, and remembers it if the volume belongs to Compose. */
  async duringRemoval(ctx: Ctx, name: string, remove: () => Promise<void>): Promise<void> {
    const id = this.#deps.records.readableVolume(name)?.id;
    const options = await this.#findComposeOptions(name).catch((err: unknown) => {
      ctx.log.warn({ volume: name, err }, 'cannot tell whether Compose has created the volume');
      return null;
    });
    await remove();
    if (id !== undefined && options !== null)
      this.#removals.set(name, { id, options: this.#latest.get(name) ?? options, atMs: performance.now() });
    this.#latest.delete(name);
  }

  /** Returns true if the create only asks for a larger size of a removed volume, which is then back. */
  async resize(ctx: Ctx, { name, spec }: NewVolume, options: Options): Promise<boolean> {
    const deps = this.#deps;
    const removal = this.#removals.get(name);
    this.#removals.delete(name);
    if (removal === undefined || performance.now() - removal.atMs > stretched(AT_ONCE_MS)) return false;
    this.#latest.set(name, options);
    const { size: formerSize = '', ...former } = removal.options;
    const { size = '', ...others } = options;
    const bytesOf = (text: string) => parseSize(text) ?? deps.defaults.sizeBytes;
    if (bytesOf(size) <= bytesOf(formerSize) || !isDeepStrictEqual(others, former)) return false;
    const deleted = await deps.records.trash.fetch(ctx, removal.id);
    if (deleted === null || !isRestorable(deps, deleted)) return false;
    await new TrashService(deps).restoreLarger(ctx, deleted, spec.sizeBytes);
    return true;
  }
}
