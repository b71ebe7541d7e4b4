/**
 * The host `one` with real records and a data plane in memory, on which nothing runs by itself. A test calls
 * one decision, and chooses what other hosts write meanwhile. Its cache has no watch, so it misses what they
 * write until the code asks shared state.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { onTestFinished } from 'vitest';
import { createPools } from '../../src/dataplane/pools/pools.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import { keys } from '../../src/cluster/state/keys.js';
import { openRecordCache, type RecordCache } from '../../src/cluster/state/record-cache.js';
import {
  type AttachmentRecord,
  type DeletionMark,
  records,
  type VolumeRecord,
} from '../../src/cluster/state/records.js';
import type { State } from '../../src/cluster/state/state.js';
import { Converger } from '../../src/volumes/converge/converge.js';
import { VolumeWork } from '../../src/volumes/converge/volume-work.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import { VolumeRecords } from '../../src/volumes/records/volume-records.js';
import { newAttachmentRecord } from '../../src/volumes/records/volume.js';
import type { ConnectedDeps } from '../../src/volumes/connected-deps.js';
import { loadMountCounts } from '../../src/volumes/using/mount-counts.js';
import { stub } from '../support/stub.js';
import { createFakeDataPlane } from './data-plane.js';
import { createMemoryState } from './memory-state.js';
import { asSharedPool } from './pool.js';
import { volumeDeps } from './volume-deps.js';
import { ctx } from './volume-host.js';
import { readyVolumeWith } from './volume.js';
import { MEMORY_DIRECTORY } from '../support/memory-directory.js';

export const ID = 'v111111111';
/** The volume `db` on this host. */
export const DB: VolumeRecord = { ...readyVolumeWith({ node: 'one' }), id: ID };
export const SHARED_POOL = 'ceph';

/** Key -> its new value, or null to delete it. */
export type Writes = Readonly<Record<string, string | null>>;

export const volumeIs = (changes: Partial<VolumeRecord>): Writes => ({
  [keys.volume('db')]: records.volume.encode({ ...DB, ...changes }),
});

/** `db` is removed, and its record is in the trash. */
export function volumeIsInTrash(
  changes: Partial<VolumeRecord> = {},
  more: Partial<DeletionMark> = {},
): Writes {
  const times = { deletedAt: '2026-03-01T00:00:00.000Z', expiresAt: '2999-03-01T00:00:00.000Z' };
  const deletion = { ...times, allocatedBytes: 0, isPurging: false, ...more };
  return {
    [keys.volume('db')]: null,
    [keys.deletedVolume(ID)]: records.volume.encode({ ...DB, status: 'removing', ...changes, deletion }),
  };
}

/** An attachment of `db`, by default with the epoch of `DB`. */
export const attachmentOf = (node: string, epoch = DB.epoch): AttachmentRecord =>
  newAttachmentRecord({ ...DB, epoch: epoch - 1 }, node);

export const attachmentIs = (attachment: AttachmentRecord): Writes => ({
  [keys.attachment(ID)]: records.attachment.encode(attachment),
});

export function nodeExists(id: string): Writes {
  const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
  return { [keys.node(id)]: records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} }) };
}

export class BareHost {
  readonly memory = createMemoryState();
  readonly plane = createFakeDataPlane();
  readonly world = this.plane.world;
  /** Node -> for how long it has had no heartbeat. */
  readonly unavailableMs = new Map<string, number>();
  /** Set `host` to give another host this node's ID. */
  readonly duplicate: { host: string | null } = { host: null };
  /** How this host reaches shared state. */
  readonly state: State = {
    get: (caller, key) => this.memory.get(caller, key),
    range: (caller, prefix) => this.memory.range(caller, prefix),
    lease: (caller, ttlMs) => this.memory.lease(caller, ttlMs),
    close: () => Promise.resolve(),
    watch: (prefix, listener) =>
      this.memory.watch(prefix, (event) => {
        if (this.#isStarting) listener(event);
      }),
    transact: async (caller, transaction) => {
      await this.writeUnseen(...this.#racing.splice(0));
      return this.memory.transact(caller, transaction);
    },
  };
  cache!: RecordCache;
  records!: VolumeRecords;
  deps!: ConnectedDeps;
  #isStarting = true;
  readonly #racing: Writes[] = [];

  /** Starts with the hosts `one`, `two` and `three` and the volume `DB`, until the end of the test. */
  static async start(settings: Partial<VolumeDeps> = {}): Promise<BareHost> {
    const host = new BareHost();
    await host.writeUnseen(volumeIs({}), ...['one', 'two', 'three'].map(nodeExists));
    await host.#open(settings);
    return host;
  }

  /** Writes as another host, and lets this one know. */
  async write(...writes: Writes[]): Promise<void> {
    await this.writeUnseen(...writes);
    for (const key of writes.flatMap((some) => Object.keys(some))) await this.cache.refresh(ctx, key);
  }

  async writeUnseen(...writes: Writes[]): Promise<void> {
    for (const [key, value] of writes.flatMap((some) => Object.entries(some)))
      await this.memory.transact(ctx, {
        if: [],
        then: [value === null ? { delete: key } : { put: key, value }],
      });
  }

  /** Lets another host write just before the next transaction of this one. */
  race(...writes: Writes[]): void {
    this.#racing.push(...writes);
  }

  /** Reads the record of `db` from shared state. */
  async volume(): Promise<VolumeRecord | null> {
    const entry = await this.memory.get(ctx, keys.volume('db'));
    return entry && records.volume.decode(entry.key, entry.value);
  }

  async attachment(): Promise<AttachmentRecord | null> {
    const entry = await this.memory.get(ctx, keys.attachment(ID));
    return entry && records.attachment.decode(entry.key, entry.value);
  }

  async #open(settings: Partial<VolumeDeps>): Promise<void> {
    const { state } = this;
    const directory = mkdtempSync(join(MEMORY_DIRECTORY, 'host-'));
    const file = join(directory, 'records.json');
    this.cache = await openRecordCache({ state, prefixes: [keys.root], file, log: ctx.log });
    onTestFinished(async () => {
      await this.cache.close();
      await this.memory.close();
      rmSync(directory, { recursive: true });
    });
    await this.cache.synced;
    this.#isStarting = false;
    this.records = new VolumeRecords(state, this.cache);
    const deps = volumeDeps(this.plane, {
      node: 'one',
      records: this.records,
      counts: await loadMountCounts(join(directory, 'mounts.json'), 'boot', ctx.log),
      paths: createHostPaths(directory, join(directory, 'mnt')),
      pools: createPools(this.plane.pools, [
        {
          has: (name) => name === SHARED_POOL,
          names: () => Promise.resolve([]),
          of: (name) => asSharedPool(this.plane.pools.of(name)),
        },
      ]),
      duplicate: this.duplicate,
      liveness: stub({
        unavailableMs: (node) => this.unavailableMs.get(node) ?? 0,
        isGoneSince: () => false,
        isLossConfirmed: () => false,
        isStopped: () => false,
      }),
      background: ctx,
      ...settings,
    });
    const converger = new Converger(deps);
    const work = new VolumeWork(deps, converger);
    work.converge = () => Promise.resolve();
    this.deps = stub<ConnectedDeps>({ ...deps, converger, work });
  }
}
