/**
 * Watches the registry in shared state: all proposals, the markers of shared keys (proposals.ts explains
 * both), and the keys.
 *
 * One watch delivers proposals and markers, and one per prefix delivers the keys, so their revisions may
 * differ. That is safe: a transaction fails if the state on which it is based has changed.
 */
import type { Ctx } from '../../../context.js';
import { unlessAborted } from '../../../lib/sleep.js';
import type { Log } from '../../../log.js';
import { keys } from '../../../cluster/state/keys.js';
import { records } from '../../../cluster/state/records.js';
import {
  changesOf,
  type Entry,
  type State,
  type Transaction,
  type Watch,
} from '../../../cluster/state/state.js';
import { operationKey } from '../../../cluster/state/transaction.js';
import type { StoredProposal, KeyState } from './proposals.js';

/** What the watches have delivered about a key. */
interface Known {
  entry: Entry | null;
  marker: Entry | null;
  /** By their keys in shared state. */
  readonly proposals: Map<string, Entry>;
}

interface Watched {
  /** Null until the first snapshot. */
  revision: number | null;
  readonly watch: Watch;
}

/**
 * The prefix to watch for a key: its first segment, or its first two if the key is below the plugin's own
 * root.
 */
function prefixOf(key: string): string {
  return key.slice(0, key.indexOf('/', key.startsWith(keys.root) ? keys.root.length : 1) + 1);
}

/** Reads the current state of a key, without a watch. */
export async function readKeyState(
  ctx: Ctx,
  state: Pick<State, 'get' | 'range'>,
  key: string,
): Promise<KeyState> {
  const { entries, revision } = await state.range(ctx, keys.proposalsOf(key));
  const [entry, marker] = await Promise.all([state.get(ctx, key), state.get(ctx, keys.sharedKey(key))]);
  return { proposals: parseProposals(entries, ctx.log), entry, marker, revision };
}

/** Decodes the proposals of one key and skips damaged ones. */
function parseProposals(entries: Iterable<Entry>, log: Log): StoredProposal[] {
  const held: StoredProposal[] = [];
  for (const { key: stateKey, value, leaseId, modRevision, createRevision } of entries) {
    // A proposal without a lease would never expire, so it is ignored.
    if (leaseId === undefined) continue;
    try {
      const proposal = records.proposal.decode(stateKey, value);
      held.push({ ...proposal, stateKey, leaseId, modRevision, createRevision });
    } catch (err) {
      log.warn({ err }, 'ignoring a damaged record of a registration in etcd');
    }
  }
  return held;
}

/** This process's copy of the registry. It reports the keys whose state has changed. */
export class RegistryView {
  readonly #state: Pick<State, 'watch'>;
  readonly #log: Log;
  readonly #onChange: (changed: Iterable<string>) => void;
  readonly #registry: Watched;
  /** By prefix. */
  readonly #watched = new Map<string, Watched>();
  readonly #known = new Map<string, Known>();
  /** Keys whose state was requested before it was loaded. */
  readonly #unloaded = new Set<string>();
  #nextEvent = Promise.withResolvers<undefined>();

  /** @param onChange gets the changed keys, and the keys for which `stateOf` returned null */
  constructor(state: Pick<State, 'watch'>, log: Log, onChange: (changed: Iterable<string>) => void) {
    this.#state = state;
    this.#log = log;
    this.#onChange = onChange;
    this.#registry = this.#watch(keys.registry);
  }

  /**
   * Number of keys whose state was requested before it was loaded. All proposals together count as one key.
   */
  get loading(): number {
    return this.#unloaded.size + Number(this.#registry.revision === null);
  }

  /**
   * The last known state of a key. Starts to watch the key if needed. Null until loaded: then `onChange` gets
   * the key.
   */
  stateOf(key: string): KeyState | null {
    const { revision } = this.#registry;
    if (this.#watch(prefixOf(key)).revision === null || revision === null) {
      this.#unloaded.add(key);
      return null;
    }
    const { entry = null, marker = null, proposals } = this.#known.get(key) ?? {};
    return { proposals: parseProposals(proposals?.values() ?? [], this.#log), entry, marker, revision };
  }

  /**
   * True if this owner has a proposal for the key, or if the key is shared but has no proposals left and so
   * has to be removed.
   */
  concerns(key: string, owner: string): boolean {
    const { marker, proposals } = this.#known.get(key) ?? {};
    return proposals?.has(keys.proposal(key, owner)) === true || (!!marker && proposals?.size === 0);
  }

  keysOf(owner: string): string[] {
    return [...this.#known.keys()].filter((key) => this.concerns(key, owner));
  }

  /** Waits until the watches have delivered this transaction, so that `stateOf` returns its result. */
  async receive({ then }: Transaction, revision: number, signal: AbortSignal): Promise<void> {
    const prefixes = new Set(then.map((operation) => prefixOf(operationKey(operation))));
    const isBehind = () => [...prefixes].some((prefix) => (this.#watch(prefix).revision ?? 0) < revision);
    while (isBehind()) await unlessAborted(this.#nextEvent.promise, signal);
  }

  /** Stops the watches that none of these keys needs. `stateOf` starts them again. */
  watchOnly(wanted: Iterable<string>): void {
    const prefixes = new Set<string>([keys.registry]);
    for (const key of wanted) prefixes.add(prefixOf(key));
    for (const [prefix, { watch }] of this.#watched) {
      if (prefixes.has(prefix)) continue;
      watch.close();
      this.#watched.delete(prefix);
      this.#forget(prefix);
    }
  }

  close(): void {
    for (const { watch } of this.#watched.values()) watch.close();
  }

  #watch(prefix: string): Watched {
    const existing = this.#watched.get(prefix);
    if (existing) return existing;
    const watch = this.#state.watch(prefix, (event) => {
      const changed = new Set(this.#unloaded);
      this.#unloaded.clear();
      if (event.type === 'snapshot') for (const key of this.#forget(prefix)) changed.add(key);
      for (const { name, entry } of changesOf(event)) changed.add(this.#applyEntry(name, entry));
      watched.revision = event.type === 'snapshot' ? event.snapshot.revision : event.revision;
      this.#nextEvent.resolve(undefined);
      this.#nextEvent = Promise.withResolvers();
      this.#onChange(changed);
    });
    const watched: Watched = { revision: null, watch };
    this.#watched.set(prefix, watched);
    return watched;
  }

  /** Stores an entry from a watch, and returns the key to which it belongs. */
  #applyEntry(name: string, entry: Entry | null): string {
    const key = keyOfEntry(name);
    const known = this.#known.get(key) ?? { entry: null, marker: null, proposals: new Map<string, Entry>() };
    if (name === key) known.entry = entry;
    else if (name.startsWith(keys.sharedKeys)) known.marker = entry;
    else if (entry) known.proposals.set(name, entry);
    else known.proposals.delete(name);
    if (known.entry ?? known.marker ?? known.proposals.size > 0) this.#known.set(key, known);
    else this.#known.delete(key);
    return key;
  }

  /** Forgets the entries below a watched prefix, and returns the keys to which they belong. */
  #forget(prefix: string): string[] {
    const names = [...this.#known].flatMap(([key, { marker, proposals }]) =>
      prefix === keys.registry ? [...proposals.keys(), ...(marker ? [marker.key] : [])] : [key],
    );
    return names.filter((name) => name.startsWith(prefix)).map((name) => this.#applyEntry(name, null));
  }
}

/** The key to which a proposal or a marker belongs. Any other entry is a key itself. */
function keyOfEntry(name: string): string {
  const prefix = [keys.proposals, keys.sharedKeys].find((start) => name.startsWith(start));
  if (prefix === undefined) return name;
  const [encoded = ''] = name.slice(prefix.length).split('/');
  try {
    return decodeURIComponent(encoded);
  } catch {
    // Another program has written this entry.
    return name;
  }
}
