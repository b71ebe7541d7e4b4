/**
 * A host of the volume service in memory. A test starts and kills processes of the service; files, shared
 * state and the data plane survive. The asynchronous context (AsyncLocalStorage) tells to which process an
 * action belongs. When a process dies, all its actions stop at once and nothing is rolled back or cleaned up,
 * as with SIGKILL.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { mkdirSync, mkdtempSync, readdirSync, statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import type { FileSystems } from '../../src/dataplane/file-systems/file-systems.js';
import type { Pool } from '../../src/dataplane/pools/pool.js';
import type { AccessMode } from '../../src/config/values.js';
import type { Ctx } from '../../src/context.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import type { Targets } from '../../src/dataplane/vsm/targets.js';
import { type FailPoint, failPoint, hookFailPoints } from '../../src/lib/fail-points.js';
import { removeUnfinished } from '../../src/lib/files.js';
import { sleep } from '../../src/lib/sleep.js';
import { AppError } from '../../src/errors.js';
import { createLog } from '../../src/log.js';
import { LocalRequests } from '../../src/operations/local-requests.js';
import type { OperationKind } from '../../src/operations/operation.js';
import { Operations } from '../../src/operations/operations.js';
import { startRunner } from '../../src/operations/runner.js';
import { Suspensions } from '../../src/operations/suspension/suspensions.js';
import type { LinkCalls } from '../../src/cluster/link/link.js';
import { keys } from '../../src/cluster/state/keys.js';
import { records } from '../../src/cluster/state/records.js';
import { createMemoryState } from './memory-state.js';
import {
  type CacheFiles,
  openRecordCache,
  type RecordCache,
  type StoredCache,
} from '../../src/cluster/state/record-cache.js';
import type { State, Watch, WatchEvent } from '../../src/cluster/state/state.js';
import { type ConnectedVolumes, connectVolumes } from '../../src/volumes/build.js';
import { loadMountCounts } from '../../src/volumes/using/mount-counts.js';
import type { VolumeWork } from '../../src/volumes/converge/volume-work.js';
import { PathList, readPathList } from '../../src/volumes/paths/list.js';
import type { PathMounts } from '../../src/volumes/paths/path-mounts.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';
import type { LocalVolumeService } from '../../src/volumes/requests/local-service.js';
import type { SpaceReports } from '../../src/volumes/space/space-reports.js';
import type { TrashService } from '../../src/volumes/trash/trash-service.js';
import type { Trash } from '../../src/volumes/trash/trash.js';
import type { Upkeep } from '../../src/volumes/upkeep/upkeep.js';
import { VolumeRecords } from '../../src/volumes/records/volume-records.js';
import type { WaitingContainers } from '../../src/volumes/waiting/waiting-containers.js';
import { createFakeDataPlane, type FakeDataPlane, type World } from './data-plane.js';
import { MemoryEngine } from './memory-engine.js';
import { createMemoryPins } from './memory-pins.js';
import { engineWith, volumeDeps } from './volume-deps.js';
import { KnownCopiedFiles } from '../../src/docker/copied-files.js';
import type { OwnEvent, OwnEvents } from '../../src/docker/own-events.js';
import { VolumeExtensions } from '../../src/volumes/extensions.js';
import type { ServicePlugin } from '../../src/services/service.js';
import { MEMORY_DIRECTORY } from '../support/memory-directory.js';
import { stub } from '../support/stub.js';

const log = createLog('silent');
/** It keeps no listeners, which would keep each plugin of a worker's earlier tests in memory. */
const neverAborted = Object.assign(new AbortController().signal, { addEventListener: () => undefined });
export const ctx: Ctx = { log, signal: neverAborted, requestId: 'test' };

export interface VolumeProcess {
  readonly service: LocalVolumeService;
  readonly pathMounts: PathMounts;
  readonly trashService: TrashService;
  readonly trash: Trash;
  readonly upkeep: Upkeep;
  readonly spaces: SpaceReports;
  readonly waiting: WaitingContainers;
  readonly work: VolumeWork;
  readonly operations: Operations;
  readonly suspensions: Suspensions;
  /** Runs a call in this process. The promise never settles if the process dies meanwhile. */
  call<T>(operation: () => Promise<T>): Promise<T>;
  die(): void;
  readonly died: Promise<void>;
}

/** What kinds of operations get from their process. */
export interface ProcessParts extends ConnectedVolumes {
  /** Its signal aborts when the process dies, or the host closes. */
  readonly life: Ctx;
  readonly cache: RecordCache;
  readonly operations: Operations;
  readonly suspensions: Suspensions;
}

export type Extensions = Pick<ServicePlugin, 'volumes' | 'cluster'>;

export interface VolumeHost {
  readonly plane: FakeDataPlane;
  readonly directory: string;
  /** What the file of the cache of records would have. */
  savedCache: StoredCache | null;
  /** What the runner has reported for the journal. */
  readonly ownEvents: OwnEvent[];
  /** The containers that use a volume, as the engine reports them. */
  users: (volume: string) => string[];
  /** Called at each fail point that a live process reaches. The process dies there if it returns true. */
  atPoint: ((point: FailPoint) => boolean) | null;
  /** Called at each fail point at which the process does not die. The process waits for the result. */
  duringPoint?: (point: FailPoint) => Promise<void> | undefined;
  /** Has the containers that operations suspend. */
  engine: MemoryEngine;
  /** How the runner reaches the containers of other hosts. `kinds` can set it. */
  link?: LinkCalls;
  /**
   * True: shared state is unavailable. Watches of a process that starts meanwhile get nothing until this is
   * false.
   */
  stateAway: boolean;
  /** The shared state, for reads and writes of other hosts. */
  readonly memory: State;
  /** Awaited before each call to the data plane and to shared state. */
  pause: (() => Promise<void>) | null;
  /** What the next process gets instead of the defaults, for example settings. */
  changed?: Partial<VolumeDeps>;
  /** What the services of the next process add to volumes and to the cluster. */
  extensions?: readonly Extensions[];
  /** The kinds of operations that the next process can run. Without any, it has no runner. */
  kinds?: (deps: VolumeDeps, parts: ProcessParts) => readonly OperationKind[];
  start(): Promise<VolumeProcess>;
  storedKeys(): Promise<string[]>;
  /**
   * Deletes all records, as another host does when it removes the volumes. `evicted`: the other host first
   * took over the current attachments. `evicted before`: it took over earlier attachments of this host.
   * Resolves when the processes on this host have received the changes.
   */
  removeRecords(how?: 'removed' | 'evicted' | 'evicted before'): Promise<void>;
  /** Lists the files in the host's directories, without the mount counts. */
  leftFiles(): string[];
  close(): Promise<void>;
}

interface Life {
  dead: boolean;
  end: () => void;
  /** Resolves if the process has died while it wrote a file. Its cache would wait for that write for ever. */
  readonly stuckInWrite: PromiseWithResolvers<undefined>;
}

type Hook = (point: FailPoint) => Promise<void> | undefined;
/** One hook for each host. Only the hook of the host on which the process runs answers. */
const hooks = new Set<Hook>();

const never = (): Promise<never> => new Promise<never>(() => undefined);

/**
 * Removes direct devices that are not mounted. The kernel removes them when the process that created them
 * ends.
 */
function removeUnusedDevices({ devices, mounts, heldDevices }: World): void {
  const mounted = new Set([...mounts.values(), ...heldDevices]);
  for (const [id, { kind, device }] of devices)
    if (kind === 'direct' && !mounted.has(device)) devices.delete(id);
}

/** What a host shares with the other hosts of its cluster. */
export interface SharedCluster {
  readonly node: string;
  readonly memory: State;
  /** How long another host has been without a heartbeat, as this host sees it. */
  readonly unavailableMs: (node: string) => number;
}

/** Methods that return their result directly and change no data. Even a dead process may call them. */
const synchronous: { readonly [Name in keyof (Targets & State & Pool & MemoryEngine & FileSystems)]?: true } =
  {
    rejectUnsupported: true,
    matches: true,
    canRecreate: true,
    isReleased: true,
    volumesOf: true,
    workingDeviceAt: true,
    watch: true,
    close: true,
  };

export function createVolumeHost(accessMode: AccessMode = 'iscsi', cluster?: SharedCluster): VolumeHost {
  const directory = mkdtempSync(join(MEMORY_DIRECTORY, 'host-'));
  mkdirSync(join(directory, 'cache'));
  const memory = cluster?.memory ?? createMemoryState();
  const plane = createFakeDataPlane();
  const lives = new AsyncLocalStorage<Life>();
  const closing: (() => Promise<void>)[] = [];
  const host: VolumeHost = {
    plane,
    directory,
    savedCache: null,
    ownEvents: [],
    users: () => [],
    atPoint: null,
    engine: new MemoryEngine(),
    pause: null,
    stateAway: false,
    memory,
    start,
    storedKeys: async () => (await memory.range(ctx, keys.root)).entries.map((entry) => entry.key),
    async removeRecords(how = 'removed') {
      const { entries } = await memory.range(ctx, keys.root);
      const gone = entries.map(({ key }) => ({ delete: key }));
      const taken = entries.filter(({ key }) => key.startsWith(keys.attachments) && how !== 'removed');
      const evictions = taken.map(({ key, value }) => {
        const { node, volume, volumeId, epoch } = records.attachment.decode(key, value);
        const lost = how === 'evicted' ? epoch : epoch - 1;
        const eviction = { schema: 1 as const, volume, volumeId, epoch: lost };
        return { put: keys.eviction(node, volumeId), value: records.eviction.encode(eviction) };
      });
      await memory.transact(ctx, { if: [], then: [...gone, ...evictions] });
      await sleep(20);
    },
    leftFiles: () =>
      readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter(
        (name) => !/(mounts|devices)\.json$/.test(name) && statSync(join(directory, name)).isFile(),
      ),
    async close() {
      hooks.delete(atFailPoint);
      if (hooks.size === 0) hookFailPoints(null);
      await Promise.all(closing.map((close) => close()));
      if (!cluster) await memory.close();
      // Unlike a real process, one that has died here still finishes the write that it has begun.
      await rm(directory, { recursive: true, maxRetries: 5 });
    },
  };

  /** Each write of a record saves the cache. With a real file, that takes half of a test's time. */
  const cacheFiles: CacheFiles = {
    load: () =>
      Promise.resolve({ stored: host.savedCache, state: host.savedCache ? 'ok' : 'missing', reason: '' }),
    async save(_file, stored) {
      await setImmediate();
      await failPoint('before file rename');
      host.savedCache = stored;
      await failPoint('after file rename');
    },
  };

  /** Never resolves if the calling process is dead, so that a dead process has no effects. */
  async function waitIfDead(): Promise<void> {
    if (lives.getStore()?.dead === true) return never();
    await host.pause?.();
    if (lives.getStore()?.dead === true) return never();
  }

  function atFailPoint(point: FailPoint): Promise<void> | undefined {
    const life = lives.getStore();
    if (!life) return undefined;
    if (!life.dead && host.atPoint?.(point) !== true) return host.duringPoint?.(point);
    if (point.endsWith(' file rename')) life.stuckInWrite.resolve(undefined);
    life.dead = true;
    life.end();
    return never();
  }
  hooks.add(atFailPoint);
  hookFailPoints((point) => Array.from(hooks, (hook) => hook(point)).find((answer) => answer !== undefined));

  /** Wraps an adapter so that calls of a dead process have no effect and get no answer. */
  function guarded<T extends object>(adapter: T): T {
    return new Proxy(adapter, {
      get(target, property, receiver): unknown {
        const member: unknown = Reflect.get(target, property, receiver);
        if (typeof member !== 'function' || Object.hasOwn(synchronous, property)) return member;
        return async (...args: unknown[]): Promise<unknown> => {
          await waitIfDead();
          const answer: unknown = await (member as (...args: unknown[]) => unknown).apply(target, args);
          return lives.getStore()?.dead === true ? never() : answer;
        };
      },
    });
  }

  function watchWhenAvailable(prefix: string, listener: (event: WatchEvent) => void): Watch {
    let watch: Watch | null = null;
    const timer = setInterval(() => {
      if (host.stateAway) return;
      clearInterval(timer);
      watch = memory.watch(prefix, listener);
    }, 1);
    if (!host.stateAway) {
      clearInterval(timer);
      watch = memory.watch(prefix, listener);
    }
    return {
      close() {
        clearInterval(timer);
        watch?.close();
      },
    };
  }

  /** Only what concerns paths comes from the containers of `host.engine`. */
  function engineOfVolumes(pathList: PathList): VolumeDeps['engine'] {
    const engine = () => guarded(host.engine);
    return stub<VolumeDeps['engine']>({
      ...engineWith(() => []),
      volumeUsers: (caller, volume, which) =>
        pathList.of(volume)
          ? engine().volumeUsers(caller, volume, which)
          : Promise.resolve(host.users(volume)),
      info: () => engine().info(),
      list: (caller, collection, filters) => engine().list(caller, collection, filters),
      inspect: (caller, collection, key) => engine().inspect(caller, collection, key),
      userContainers: (caller) => engine().userContainers(caller),
      runningUsers: (caller, volumes) => engine().runningUsers(caller, volumes),
      stoppedContainers: (caller) =>
        pathList.all().length > 0 ? engine().stoppedContainers(caller) : Promise.resolve([]),
      followersOf: (caller, containers) => engine().followersOf(caller, containers),
      restartContainer: (caller, id) => engine().restartContainer(caller, id),
      startContainer: (caller, id) =>
        pathList.all().length > 0 ? engine().startContainer(caller, id) : Promise.resolve(),
    });
  }

  async function start(): Promise<VolumeProcess> {
    const { promise: died, resolve: end } = Promise.withResolvers<undefined>();
    const life: Life = {
      dead: false,
      stuckInWrite: Promise.withResolvers(),
      end: () => {
        end(undefined);
      },
    };
    return lives.run(life, async () => {
      removeUnusedDevices(plane.world);
      // app.ts does this at each start.
      for (const name of ['cache', 'run']) await removeUnfinished(join(directory, name));
      const guardedMemory = guarded(memory);
      const unlessAway = <T>(call: () => Promise<T>): Promise<T> =>
        host.stateAway ? Promise.reject(new AppError('unavailable', 'etcd is unavailable')) : call();
      const state: State = {
        get: (caller, key) => unlessAway(() => guardedMemory.get(caller, key)),
        range: (caller, prefix) => unlessAway(() => guardedMemory.range(caller, prefix)),
        transact: (caller, transaction) => unlessAway(() => guardedMemory.transact(caller, transaction)),
        lease: (caller, ttlMs) => guardedMemory.lease(caller, ttlMs),
        watch(prefix, listener) {
          // The change can come from a process of another host. The listener must run in the context of this
          // process.
          const asThisProcess = AsyncLocalStorage.snapshot();
          return watchWhenAvailable(prefix, (event) => {
            if (!life.dead) asThisProcess(listener, event);
          });
        },
        close: () => Promise.resolve(),
      };
      const cache = await openRecordCache({
        state,
        prefixes: [
          ...[keys.volumes, keys.targets, keys.attachments, keys.trash, keys.earlyDeletions, keys.cephPools],
          ...(cluster ? [keys.nodes, keys.formerNodes, keys.allNodeSettings] : []),
          ...(host.extensions ?? []).flatMap((one) => Object.keys(one.cluster?.cachedRecords ?? {})),
        ],
        file: join(directory, 'cache/records.json'),
        files: cacheFiles,
        log,
      });
      closing.push(() => Promise.race([cache.close(), life.stuckInWrite.promise]));
      if (!host.stateAway) await cache.synced;
      const volumeRecords = new VolumeRecords(state, cache);
      const adapters = {
        pools: { names: () => plane.pools.names(), of: (name: string) => guarded(plane.pools.of(name)) },
        fileGuard: guarded(plane.fileGuard),
        targets: guarded(plane.targets),
        access: guarded(plane.access),
        fileSystems: guarded(plane.fileSystems),
        grower: guarded(plane.grower),
        freezer: guarded(plane.freezer),
        pathMounter: guarded(plane.pathMounter),
      };
      const pathFile = join(directory, 'path-mounts.json');
      const pathList = new PathList(pathFile, await readPathList(pathFile));
      host.engine.pathMounts = pathList;
      const deps = volumeDeps(adapters, {
        node: cluster?.node ?? 'node-a',
        records: volumeRecords,
        counts: await loadMountCounts(join(directory, 'run/mounts.json'), 'boot', log),
        paths: createHostPaths(directory, join(directory, 'mnt')),
        accessMode,
        pathList,
        engine: engineOfVolumes(pathList),
        liveness: stub({
          unavailableMs: cluster?.unavailableMs ?? (() => 0),
          isGoneSince: () => false,
          isLossConfirmed: () => false,
          isStopped: () => false,
        }),
        extensions: new VolumeExtensions((host.extensions ?? []).flatMap((one) => one.volumes ?? [])),
        background: ctx,
        ...host.changed,
      });
      const connected = connectVolumes(deps);
      const localRequests = new LocalRequests(deps.paths.view(deps.paths.operations));
      const operations = new Operations({ node: deps.node, state, records: volumeRecords, localRequests });
      const stopping = new AbortController();
      closing.push(() => {
        stopping.abort();
        return Promise.resolve();
      });
      const alive = new AbortController();
      void died.then(() => {
        alive.abort();
      });
      const events = stub<OwnEvents>({ note: (event) => void host.ownEvents.push(event) });
      const untilEnd = { ...ctx, signal: AbortSignal.any([stopping.signal, alive.signal]) };
      const suspensions = new Suspensions(untilEnd, {
        engine: guarded(host.engine),
        records: volumeRecords,
        operations,
        events,
        paths: deps.paths,
        pathMounts: connected.pathMounts,
        pins: guarded(createMemoryPins(host.engine)),
        copiedFiles: new KnownCopiedFiles(),
        checkMs: 10,
      });
      if (host.kinds) {
        const kinds = host.kinds(deps, { ...connected, cache, life: untilEnd, operations, suspensions });
        const converge = (caller: Ctx, name: string) => connected.work.lockAndConverge(caller, name);
        const runner = {
          node: deps.node,
          state,
          records: volumeRecords,
          operations,
          localRequests,
          events,
          converge,
          suspensions,
          link: host.link ?? deps.link,
          longestPauseMs: 100,
        };
        startRunner({ ...ctx, signal: stopping.signal }, { ...runner, kinds });
      }
      return {
        ...connected,
        cache,
        operations,
        suspensions,
        trash: deps.trash,
        call: (operation) => lives.run(life, operation),
        die() {
          life.dead = true;
          life.end();
        },
        died,
      };
    });
  }

  return host;
}
