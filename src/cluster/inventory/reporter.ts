/** Writes this host's record in the inventory (inventory.ts). */
import { isDeepStrictEqual } from 'node:util';
import { type Ctx, withDeadline } from '../../context.js';
import type { StreamItem } from '../../docker/docker-event.js';
import type { EventStream } from '../../docker/event-stream.js';
import type { Engine } from '../../docker/engine.js';
import { AppError } from '../../errors.js';
import { roleInEvent } from '../../docker/container-labels.js';
import { isAnonymousVolume } from '../../lib/anonymous-volumes.js';
import { createBackoff } from '../../lib/retry.js';
import { sleep } from '../../lib/sleep.js';
import type { Log } from '../../log.js';
import { keys } from '../state/keys.js';
import { type InventoryRecord, records } from '../state/records.js';
import { type Entry, putEntries, type State, type Watch } from '../state/state.js';
import { unchanged } from '../state/transaction.js';
import { isNewerThan } from './inventory.js';

type Listed = Pick<InventoryRecord, 'containers' | 'localVolumes'>;

export interface InventoryReporterOptions {
  /** This host. */
  readonly node: string;
  readonly state: State;
  readonly engine: Engine;
  readonly stream: EventStream;
  /** Names another host with the same node ID, if there is one. The record then belongs to that host. */
  readonly duplicate: { readonly host: string | null };
  readonly log: Log;
  /** Changes that follow each other within this time are written together. */
  readonly pauseMs?: number;
}

const PAUSE_MS = 1000;
/**
 * A failure is logged only after this many in a row, because a host is not registered yet at its first start.
 */
const FAILURES = 5;
const REGULAR_MS = 300_000;
const REPORT_MS = 15_000;
/** The process has 8.5 s for its whole shutdown. */
const CLOSE_MS = 4000;
/** An engine that stops may not answer. */
const LAST_LIST_MS = 1500;

/**
 * Keeps this host's record in the inventory: lists the containers at the start, after each Docker event that
 * may change the list, whenever another host asks, and regularly. Writes only what has changed.
 */
export class InventoryReporter {
  readonly #options: InventoryReporterOptions;
  readonly #closing = new AbortController();
  readonly #watch: Watch;
  readonly #subscription: { close(): void };
  readonly #loop: Promise<void>;
  #changed = new AbortController();
  #asked = new AbortController();
  /** Revision of the last request of any host. */
  #request = 0;
  /** Number of reports that have failed since the last success. */
  #failures = 0;
  /** Counts the start, and the events that may have added or removed a container. */
  #changes = 1;
  /** How many of these the record includes. */
  #reportedChanges = 0;

  constructor(options: InventoryReporterOptions) {
    this.#options = options;
    this.#subscription = options.stream.subscribe((item) => {
      if (mayChangeList(item)) this.#changes += 1;
      if (mayChangeList(item) || isStartOrEnd(item)) this.#changed.abort();
    });
    this.#watch = options.state.watch(keys.inventoryRequest, (event) => {
      this.#request = putEntries(event).at(-1)?.modRevision ?? 0;
      this.#asked.abort();
    });
    this.#loop = this.#run();
  }

  /**
   * Marks the list as final: until the plugin runs again, Docker creates no container with one of its
   * volumes. So other hosts can rely on the list while this host is switched off. If it restarts without a
   * connection to etcd, they cannot notice that. Never throws.
   */
  async close(): Promise<void> {
    this.#closing.abort();
    this.#subscription.close();
    this.#watch.close();
    await this.#loop;
    const ctx: Ctx = {
      log: this.#options.log,
      signal: AbortSignal.timeout(CLOSE_MS),
      requestId: 'inventory',
    };
    await this.#report(ctx, true).catch((err: unknown) => {
      ctx.log.warn({ err }, 'cannot tell the other hosts which containers this host has');
    });
  }

  async #run(): Promise<void> {
    const { log, pauseMs = PAUSE_MS } = this.#options;
    const backoff = createBackoff({ minMs: 200, maxMs: 5000 });
    const { signal } = this.#closing;
    while (!signal.aborted) {
      const isDone = await this.#tryReport({ log, signal, requestId: 'inventory' });
      if (isDone) backoff.reset();
      await sleep(
        isDone ? REGULAR_MS : backoff.nextMs(),
        isDone ? AbortSignal.any([signal, this.#changed.signal, this.#asked.signal]) : signal,
      );
      if (isDone) await sleep(pauseMs, AbortSignal.any([signal, this.#asked.signal]));
    }
  }

  async #tryReport(ctx: Ctx): Promise<boolean> {
    // Replaced before the containers are listed: a later event or request causes another report.
    [this.#changed, this.#asked] = [new AbortController(), new AbortController()];
    const changes = this.#changes;
    try {
      await this.#report(withDeadline(ctx, REPORT_MS), false);
      this.#reportedChanges = changes;
      if (this.#failures >= FAILURES) ctx.log.info('reporting the containers of this host works again');
      this.#failures = 0;
      return true;
    } catch (err) {
      this.#failures += 1;
      if (this.#failures === FAILURES && !this.#closing.signal.aborted)
        ctx.log.warn(
          { err },
          'cannot report the containers of this host, so other hosts cannot remove volumes; retrying',
        );
      return false;
    }
  }

  async #report(ctx: Ctx, isFinal: boolean): Promise<void> {
    const { duplicate, node, state } = this.#options;
    if (duplicate.host !== null)
      throw new AppError('conflict', `host ${duplicate.host} has the same node ID ${node} as this host`);
    const key = keys.inventory(node);
    const request = this.#request;
    // The revision must be older than the list of containers.
    const { entries, revision } = await state.range(ctx, key);
    const entry = entries.find((found) => found.key === key) ?? null;
    const known = records.inventory.decodeToReplace(entry);
    const listed = await this.#list(ctx, isFinal ? known : null);
    const now: InventoryRecord = { schema: 1, listedAt: revision, ...listed, isFinal };
    if (entry && known && isSame(known, now) && isNewerThan(entry, known, request)) return;
    await this.#write(ctx, entry, isFinal ? { ...now, stoppedAt: new Date().toISOString() } : now);
  }

  async #write(ctx: Ctx, before: Entry | null, now: InventoryRecord): Promise<void> {
    const { node, state } = this.#options;
    const key = keys.inventory(node);
    const member = await state.get(ctx, keys.node(node));
    if (member === null) throw new AppError('unavailable', 'this host is not registered in the cluster yet');
    const { ok } = await state.transact(ctx, {
      // A host that leaves the cluster, or is removed from it, must not leave a record.
      if: [unchanged(key, before), { key: keys.node(node), createRevision: member.createRevision }],
      then: [{ put: key, value: records.inventory.encode(now) }],
    });
    if (!ok) throw new AppError('conflict', 'another process has changed the records of this host');
  }

  /**
   * @param last the previous record. Its list is used if the engine has stopped before the plugin, as in a
   * shutdown
   */
  async #list(ctx: Ctx, last: InventoryRecord | null): Promise<Listed> {
    const { engine } = this.#options;
    const limited = last ? withDeadline(ctx, LAST_LIST_MS) : ctx;
    try {
      const [containers, volumes] = await Promise.all([
        engine.userContainers(limited),
        engine.localVolumes(limited),
      ]);
      return {
        containers: containers.toSorted((one, other) => (one.id < other.id ? -1 : 1)),
        localVolumes: [...volumes]
          .filter(([name]) => !isAnonymousVolume(name))
          .map(([name, { project }]) => ({ name, ...(project !== undefined && { project }) }))
          .toSorted((one, other) => (one.name < other.name ? -1 : 1)),
      };
    } catch (reason) {
      // A shutdown ends all containers. That does not make the list incomplete.
      const isOutdated = this.#changes > this.#reportedChanges;
      if (last === null || isOutdated) throw reason;
      return { containers: last.containers, localVolumes: last.localVolumes };
    }
  }
}

function isSame(one: InventoryRecord, other: InventoryRecord): boolean {
  const contentOf = ({ containers, isFinal, localVolumes }: InventoryRecord) => ({
    containers,
    isFinal,
    localVolumes,
  });
  return isDeepStrictEqual(contentOf(one), contentOf(other));
}

/**
 * True if the list must be read again. A volume removal requests a new list anyway, but placement does not,
 * and an unavailable host cannot be asked.
 */
function mayChangeList(item: StreamItem): boolean {
  if (item.kind === 'dropout') return item.dropout.reason !== 'renewed';
  const { type, action, attributes } = item.event;
  if (roleInEvent(attributes) !== '') return false;
  return ['container', 'volume'].includes(type) && ['create', 'destroy', 'rename'].includes(action);
}

function isStartOrEnd(item: StreamItem): boolean {
  if (item.kind === 'dropout') return false;
  const { type, action, attributes } = item.event;
  return type === 'container' && ['start', 'die'].includes(action) && roleInEvent(attributes) === '';
}
