import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import {
  startMaintenance,
  type Maintenance,
  type MaintenanceParts,
} from '../../../../src/app/background/maintenance.js';
import { parseConfig } from '../../../../src/config/config.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { DiskWatch } from '../../../../src/dataplane/disk-watch.js';
import type { Engine } from '../../../../src/docker/engine.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import type { DuplicateNode } from '../../../../src/app/background/duplicate-node.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import type { RecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { Changes } from '../../../../src/volumes/converge/changes.js';
import type { OrphanedItem } from '../../../../src/volumes/upkeep/orphaned-items.js';
import type { Upkeep } from '../../../../src/volumes/upkeep/upkeep.js';
import { eventually } from '../../../support/eventually.js';
import { EtcdError } from '../../../../src/cluster/state/etcd-error.js';
import { PACE } from '../../../../src/app/background/pace.js';
import { stub } from '../../../support/stub.js';
import { startServices } from '../../../../src/app/services.js';

const OFTEN = { fastMs: 5, slowMs: 20 };

let root: string;
let state: State;
let stopping: AbortController;
let maintenance: Maintenance | null = null;
let calls: string[];
let failing: Map<string, string>;
let orphanedItems: OrphanedItem[];
let looks: number;
let sync: () => void;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'maintenance-'));
  state = createMemoryState();
  stopping = new AbortController();
  [calls, orphanedItems] = [[], []];
  looks = 0;
  failing = new Map();
});

afterEach(async () => {
  stopping.abort();
  await maintenance?.close();
  maintenance = null;
  rmSync(root, { recursive: true });
});

function done(what: string): Promise<void> {
  calls.push(what);
  const reason = failing.get(what);
  return reason === undefined ? Promise.resolve() : Promise.reject(new AppError('unavailable', reason));
}

function start(
  duplicate: DuplicateNode = { host: null, isChecked: true },
  { isAlone = true, disks = new DiskWatch([]) } = {},
): Maintenance {
  const ctx: Ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'test' };
  const refuse = () => Promise.reject(new AppError('unavailable', 'no engine'));
  const { promise: synced, resolve } = Promise.withResolvers<undefined>();
  const cache = {
    synced,
    current: false,
    complete: false,
    get: () => null,
    onChange: () => undefined,
    fileState: { state: 'missing', reason: '' },
    close: () => Promise.resolve(),
  };
  sync = () => {
    cache.current = true;
    resolve(undefined);
  };
  const host = stub<MaintenanceParts['host']>({
    config: parseConfig({}),
    engine: stub<Engine>({
      info: refuse,
      answers: () => Promise.resolve(true),
      ownContainers: () => done('ownContainers').then(() => new Map()),
      removeOrphanedContainers: () => done('leftovers').then(() => []),
      ensureImage: () => done('image'),
      imageState: () => 'ready',
      cephImage: stub<Engine['cephImage']>({ reference: 'ceph' }),
      removeOlderImages: () => done('old images'),
    }),
    image: 'image',
    identity: stub({ node: 'node-a', cluster: 'cluster-a' }),
    shared: {
      state,
      location: { own: true, endpoints: [] },
      ensureAvailable: () => done('etcd'),
      cluster: null,
    },
    paths: createHostPaths(root, '/mnt'),
    repairs: stub({ all: () => [] }),
    roles: stub({
      list: () => Promise.resolve(['openebs-target-new', 'openebs-target-old', 'openebs-target-away']),
      isAsleep: () => Promise.resolve(false),
      noteForgotten: (names) => calls.push(`forgotten ${names.join()}`),
      observe: (_ctx, name) => {
        const image = name.endsWith('new') ? 'image' : 'image:older';
        const status = { role: 'target', state: 'ready' as const, error: '', specHash: 'g', image };
        const answers = !name.endsWith('away');
        return Promise.resolve({
          present: true,
          specHash: 'g',
          settings: new Map(),
          status: answers ? status : null,
        });
      },
    }),
    build: { version: '1.2.3' },
  });
  const parts: MaintenanceParts = {
    host,
    takeOverFromLostHosts: () => Promise.resolve([]),
    clustering: { close: () => Promise.resolve() },
    syslog: { problems: () => ({}), closed: Promise.resolve() },
    probeCluster: () =>
      Promise.resolve({ isStateUsable: true, members: [], hosts: {}, volumes: {}, ceph: {} }),
    seenMounts: {
      isDone: () => looks >= 3,
      run: () => {
        looks += 1;
        return done('look');
      },
    },
    suspensions: stub({ problems: () => ({}) }),
    services: startServices(ctx, stub({}), []),
    pace: { ...PACE, checks: OFTEN, repairs: OFTEN, searches: OFTEN, engineStartMs: 200, mountCheckMs: 5 },
    cluster: stub({
      state,
      linkRecord: null,
      duplicate,
      boot: 'boot1',
      isAlone,
      // The cast: the fake has only the members that maintenance reads, and simpler types for them.
      cache: cache as unknown as RecordCache,
      liveness: stub({ close: () => undefined, onHeartbeat: () => undefined, noteOutage: () => undefined }),
    }),
    volumes: stub({
      deps: stub({
        adoption: stub({ search: () => Promise.resolve() }),
        describer: stub({ check: () => Promise.resolve() }),
      }),
      service: stub({ problems: () => ({}), lostVolumes: () => [] }),
      upkeep: stub<Upkeep>({
        reconcile: () => done('reconcile'),
        follow: () => calls.push('follow'),
        unmountStoppingDevices: () => done('yield'),
        checkBackingFiles: () => Promise.resolve(),
        isServing: () => false,
        maintainKeeper: () => Promise.resolve(),
        changes: new Changes(),
        hasMounts: () => false,
      }),
      autogrow: stub({ check: () => Promise.resolve([]) }),
      spaces: stub({ forRecord: () => ({}) }),
      waiting: stub({
        check: () => Promise.resolve(),
        onEvent: () => undefined,
        problems: () => [],
      }),
      poolService: stub({ maintain: () => Promise.resolve(), unmounted: () => [] }),
      ceph: stub({ maintain: () => Promise.resolve() }),
      cephPools: stub({ replaceAdminKeys: () => Promise.resolve() }),
      findOrphanedItems: () => done('orphanedItems').then(() => orphanedItems),
    }),
    core: stub({
      node: 'node-a',
      state,
      duplicate,
      config: host.config,
      engine: host.engine,
      records: stub({ cephPools: stub({ all: () => [] }) }),
      scheduler: stub({ check: () => Promise.resolve() }),
      disks,
      pathMounts: stub({ problems: () => [] }),
      events: stub({ subscribe: () => undefined }),
      use: stub({
        measure: () => Promise.resolve([]),
        all: () => [],
        pools: () => ({}),
      }),
      trash: stub({ tidy: () => Promise.resolve() }),
      hidden: stub({ find: () => Promise.resolve(), summary: () => null }),
    }),
    plugin: stub({
      hostChecks: stub({ require: () => Promise.resolve() }),
    }),
  };
  maintenance = startMaintenance(ctx, parts);
  return maintenance;
}

const until = (what: string) =>
  eventually(() => {
    expect(calls).toContain(what);
  });

it('keeps testing the disks of a host in a cluster, and reports one that fails', async () => {
  let failure: Error | null = Object.assign(new Error('failed'), { code: 'EROFS' });
  const write = () => (failure ? Promise.reject(failure) : Promise.resolve());
  const running = start(undefined, { isAlone: false, disks: new DiskWatch([{ name: '/state', write }]) });
  await expect.poll(() => running.health().problems['disk']).toBe('the disk of /state has become read-only');
  failure = null;
  await expect.poll(() => running.health().problems['disk']).toBeUndefined();
});

it('removes old images, and reports containers that still use one', async () => {
  const running = start();
  await until('old images');
  await eventually(() => {
    expect(running.health()).toMatchObject({
      image: { current: 'image', older: [{ container: 'openebs-target-old', image: 'image:older' }] },
    });
  });
});

it('repairs volumes, unmounts stopping devices, and writes the record of the cluster', async () => {
  const running = start();
  for (const what of ['image', 'etcd', 'follow', 'reconcile', 'leftovers', 'yield']) await until(what);
  await eventually(async () => {
    expect(
      await state.get({ log: createLog('silent'), signal: stopping.signal, requestId: 'x' }, keys.cluster),
    ).not.toBeNull();
  });
  expect(running.health()).toMatchObject({
    node: 'node-a',
    healthy: true,
    problems: {},
    cache: { state: 'missing' },
  });
});

it('does not repair volumes until the engine has had time to mount them', async () => {
  start();
  await until('yield');
  expect(calls.slice(0, calls.indexOf('yield'))).not.toContain('reconcile');
  await until('reconcile');
  expect(calls.indexOf('follow')).toBeLessThan(calls.indexOf('reconcile'));
});

it('repairs volumes although the image is unavailable, and reports the problem', async () => {
  failing.set('image', 'no space for the image');
  const running = start();
  await until('reconcile');
  expect(calls).not.toContain('etcd');
  expect(running.health()).toMatchObject({ healthy: false, problems: { image: 'no space for the image' } });
});

it('reports another host with the same node ID', () => {
  expect(start({ host: 'copy', isChecked: true }).health()).toMatchObject({
    healthy: false,
    problems: { clone: expect.stringContaining('host copy has the same node ID node-a') as string },
  });
});

it('reports a failed task with its reason until it succeeds', async () => {
  const running = start();
  await until('reconcile');
  failing.set('etcd', 'etcd has lost its data');
  await eventually(() => {
    expect(running.health()).toMatchObject({ healthy: false, problems: { etcd: 'etcd has lost its data' } });
  });
  failing.clear();
  await eventually(() => {
    expect(running.health()).toMatchObject({ healthy: true, problems: {} });
  });
});

it('names a task that has failed in a call to etcd until it succeeds', async () => {
  const cause = new EtcdError('unavailable', 'etcd at x cannot be reached');
  const range = vi.spyOn(state, 'range').mockRejectedValue(new Error('reading was too slow', { cause }));
  failing.set('reconcile', 'the disk is gone');
  const running = start();
  await eventually(() => {
    expect(running.health()).toMatchObject({
      problems: { cluster: 'reading was too slow', volumes: 'the disk is gone' },
      blockedByEtcd: ['cluster'],
    });
  });
  range.mockRestore();
  await eventually(() => {
    expect(running.health().blockedByEtcd).toEqual([]);
  });
});

it('reports data without a volume record only after the cache is synchronized', async () => {
  const running = start();
  orphanedItems = [{ what: '/var/lib/openebs/pools/default/vlost00000', hint: 'look' }];
  await until('reconcile');
  calls = [];
  await until('reconcile');
  expect(running.health()).toMatchObject({ orphanedItems: [] });
  sync();
  await eventually(() => {
    expect(running.health()).toMatchObject({ orphanedItems });
  });
});

it('repeats the check of whether the engine sees the mounts until the result is known, and reports a failure', async () => {
  failing.set('look', 'mounts are not seen');
  const running = start();
  await eventually(() => {
    expect(looks).toBe(3);
  });
  expect(running.health()).toMatchObject({ healthy: false, problems: { mounts: 'mounts are not seen' } });
  await new Promise((resolve) => setTimeout(resolve, 30));
  expect(looks).toBe(3);
});
