/**
 * Records in shared state that list something about the projects of one host. Only that host writes its
 * record.
 */
import { isDeepStrictEqual } from 'node:util';
import type { RecordCache } from './record-cache.js';
import type { Codec } from './codec.js';
import type { State } from './state.js';
import { unchanged } from './transaction.js';
import type { Ctx } from '../../context.js';
import { KeyedMutex } from '../../lib/keyed-mutex.js';

interface Named {
  /** Of the project. */
  readonly name: string;
}

interface HostList<Item> {
  schema: number;
  node: string;
  projects: Item[];
}

export interface HostListDeps {
  /** This host. */
  readonly node: string;
  readonly ownState: State;
  readonly cache: RecordCache;
}

export class HostLists<Item extends Named> {
  readonly #deps: HostListDeps;
  readonly #prefix: string;
  readonly #codec: Codec<HostList<Item>>;
  readonly #lock = new KeyedMutex();
  #decoded: { values: readonly string[]; items: readonly (Item & { node: string })[] } = {
    values: [],
    items: [],
  };

  /** @param prefix the ID of a node follows it in each key */
  constructor(deps: HostListDeps, prefix: string, codec: Codec<HostList<Item>>) {
    this.#deps = deps;
    this.#prefix = prefix;
    this.#codec = codec;
  }

  /** Returns the items of all hosts, from memory. */
  known(): readonly (Item & { readonly node: string })[] {
    const entries = this.#deps.cache.list(this.#prefix);
    const values = entries.map(({ value }) => value);
    // Callers ask once for each project, so decoding each time would cost the square of their number.
    if (!isDeepStrictEqual(values, this.#decoded.values)) {
      const lists = this.#codec.decodeAll(entries);
      const items = lists.flatMap(({ node, projects }) => projects.map((item) => ({ ...item, node })));
      this.#decoded = { values, items };
    }
    return this.#decoded.items;
  }

  /**
   * Changes the item of a project of this host, and returns the former one.
   * @param change returns undefined to delete it. It can run several times
   */
  change(
    ctx: Ctx,
    name: string,
    change: (now: Item | undefined) => Item | undefined,
  ): Promise<Item | undefined> {
    const { cache, node, ownState } = this.#deps;
    const key = `${this.#prefix}${node}`;
    return this.#lock.run('', ctx.signal, async () => {
      for (;;) {
        const entry = await ownState.get(ctx, key);
        const all = this.#codec.decodeToReplace(entry)?.projects ?? [];
        const former = all.find((one) => one.name === name);
        const wanted = change(former);
        if (isDeepStrictEqual(asStored(wanted), asStored(former))) return former;
        const projects = [...all.filter((one) => one !== former), ...(wanted ? [wanted] : [])];
        const value = this.#codec.encode({ schema: 1, node, projects });
        const write = projects.length > 0 ? { put: key, value } : { delete: key };
        if (!(await ownState.transact(ctx, { if: [unchanged(key, entry)], then: [write] })).ok) continue;
        // Callers go on with `known`, which the watch updates only a moment later.
        await cache.refresh(ctx, key);
        return former;
      }
    });
  }
}

/** Drops the fields that are undefined. */
function asStored(item: object | undefined): unknown {
  return JSON.parse(JSON.stringify(item ?? null));
}
