/** Three hosts with engines in memory. The container `web` runs on `one`, and `two` is its standby. */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { decodeStateBackup, encodeStateBackup } from '../../../../src/cluster/state-backup/format.js';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { AppError } from '../../../../src/errors.js';
import { ReceivedBundles } from '../../../../src/services/failover/bundles.js';
import { FailoverRecords } from '../../../../src/services/failover/records.js';
import { MAX_ATTEMPTS } from '../../../../src/services/failover/takeover/activation.js';
import { BOOT_LIST_FILE, type BootList } from '../../../../src/volumes/waiting/boot-list.js';
import { WaitingContainers } from '../../../../src/volumes/waiting/waiting-containers.js';
import { holdAtBoot } from '../../../../src/volumes/waiting/boot.js';
import type { PathMount } from '../../../../src/volumes/paths/list.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { evictionsOf, rejectIfFailedOver } from '../../../../src/services/failover/takeover/evictions.js';
import { MAX_CONCURRENT_STARTS, Takeovers } from '../../../../src/services/failover/takeover/takeovers.js';
import { saveContainer } from '../../../../src/docker/saved-container.js';
import { type FailoverRecord, failoverRecord } from '../../../../src/services/failover/failover-record.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { openRecordCache } from '../../../../src/cluster/state/record-cache.js';
import type { AttachmentRecord, NodeRecord, VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import type { Config } from '../../../../src/config/config.js';
import { writeTar } from '../../../../src/docker/tar.js';
import { Liveness } from '../../../../src/volumes/records/liveness.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { noPathMounts } from '../../../fakes/path-mounter.js';
import { ctx } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';
import { stub } from '../../../support/stub.js';
import { giveUp } from '../../../../src/services/failover/takeover/old-host.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { withProjects } from '../../../fakes/services/projects/projects.js';
import { furtherTest, sampleOf } from '../../../support/exhaustive.js';
import { MEMORY_DIRECTORY } from '../../../support/memory-directory.js';

const VERSION = '0123456789abcdef';
/** Many polls: time enough for what must not happen. */
const quiet = () => delay(150);

let state: State;
let directory: string;
let one: Host;
let two: Host;
let three: Host;

const put = (key: string, value: string) => state.transact(ctx, { if: [], then: [{ put: key, value }] });
const drop = (key: string) => state.transact(ctx, { if: [], then: [{ delete: key }] });

const configWith = (more: Partial<Config>) =>
  stub<Config>({ clusterApi: true, heartbeatMs: 3_600_000, ofServices: { FAILOVER_PAUSE: 60_000 }, ...more });

function recordsWith(more: Partial<FailoverDeps['records']>): FailoverDeps['records'] {
  const recordOf = ({ diskFailingMs, node }: Host) =>
    stub<NodeRecord>({
      id: node,
      problems: { since: '', volumes: {}, ...(diskFailingMs > 0 && { disk: 'fails' }) },
    });
  return stub<FailoverDeps['records']>({
    nodeName: (id) => id,
    complete: true,
    volumes: () => [],
    nodeRecords: () => [one, two, three].map(recordOf),
    readableVolume: () => null,
    fetch: () => Promise.resolve(null),
    ...more,
  });
}

class Host {
  readonly node: string;
  readonly engine = new MemoryEngine();
  readonly bundles: ReceivedBundles;
  /** For how long its disk has failed. */
  diskFailingMs = 0;
  readonly pace = { pollMs: 4, slotMs: Infinity };
  deps!: FailoverDeps;
  takeovers!: Takeovers;
  #boots = 0;
  #stop = () => Promise.resolve();

  constructor(node: string) {
    this.node = node;
    this.bundles = new ReceivedBundles(join(directory, node));
    this.engine.images.set('image', {});
  }

  readonly view = (path: string) => join(directory, `root-${this.node}`, path);

  get list(): BootList | null {
    const file = this.view(BOOT_LIST_FILE);
    return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as BootList) : null;
  }

  /** True if the plugin would not mount the paths of a project by itself. */
  readonly holdsPaths = (project: string) =>
    this.deps.waiting.holds.isLeftToFailover(stub<PathMount>({ project, volume: 'unknown' }));

  reported(): string[] {
    return this.deps.waiting.problems().map(({ cause, name }) => `${name} waits for ${cause}`);
  }

  /** Lets the plugin hold containers in the engine's files, and returns its planner. */
  async #startPlanner(background: typeof ctx, run: string): Promise<WaitingContainers> {
    const { engine, node, view } = this;
    for (const { id, name, spec } of engine.containers.values()) {
      const folder = view(`${engine.about.dataRoot}/containers/${id}`);
      const flags = { HasBeenStartedBefore: true, HasBeenManuallyStopped: false };
      const State = { StartedAt: '2026-01-01T00:00:00Z' };
      mkdirSync(folder, { recursive: true });
      writeFileSync(
        join(folder, 'config.v2.json'),
        JSON.stringify({ ID: id, Name: `/${name}`, Config: spec, State, ...flags }),
      );
    }
    await holdAtBoot(view, run);
    return new WaitingContainers(
      stub({
        node,
        background,
        engine: asEngine(Object.assign(engine, { answers: () => Promise.resolve(true) })),
        engineRun: () => run,
        paths: stub({ view, cache: '/cache' }),
        pathList: stub({ all: () => [] }),
        records: recordsWith({}),
        duplicate: { host: null },
        isBeingTakenDown: () => false,
        converger: stub({ using: stub({ deadDevices: stub({}) }) }),
        work: stub({ changes: stub({ note: () => undefined }) }),
      }),
    );
  }

  async boot(more: Partial<FailoverDeps> = {}): Promise<void> {
    const { engine, node, bundles } = this;
    const run = String(++this.#boots);
    const prefixes = [failoverKeys.failovers, failoverKeys.failoverPauses, failoverKeys.projectEvictions];
    const cache = await openRecordCache({
      state,
      prefixes,
      file: join(directory, `${node}.json`),
      log: ctx.log,
    });
    const liveness = new Liveness(state);
    const stopping = new AbortController();
    const waiting = await this.#startPlanner({ ...ctx, signal: stopping.signal }, run);
    const timer = setInterval(() => void waiting.check(ctx), this.pace.pollMs);
    this.deps = withProjects<FailoverDeps>({
      isAskedByProtection: () => false,
      notifications: stub({ send: () => Promise.resolve() }),
      cache,
      engine: asEngine(engine),
      liveness,
      node,
      bundles,
      ownState: state,
      pathMounts: noPathMounts(),
      waiting,
      events: new OwnEvents(),
      duplicate: { host: null, isChecked: true },
      failoverAfterMs: 1,
      failovers: new FailoverRecords(state, cache),
      records: recordsWith({}),
      disks: stub({
        failingMs: () => this.diskFailingMs,
        problem: () => (this.diskFailingMs > 0 ? 'the disk fails' : null),
        require: () => Promise.resolve(),
      }),
      isCutOffFromTarget: () => Promise.resolve(false),
      config: configWith({}),
      ...more,
    });
    this.takeovers = new Takeovers({ ...ctx, signal: stopping.signal }, this.deps, this.pace);
    this.#stop = async () => {
      stopping.abort();
      clearInterval(timer);
      liveness.close();
      await cache.close();
    };
  }

  async start(more: Partial<FailoverDeps> = {}): Promise<void> {
    await put(keys.alive(this.node), '{}');
    await this.boot(more);
  }

  async fail(): Promise<void> {
    await this.#stop();
    for (const container of this.engine.containers.values()) container.isRunning = false;
    await drop(keys.alive(this.node));
  }

  runs(name = 'web'): boolean {
    return this.engine.containers.get(name)?.isRunning === true;
  }
}

async function prepare(
  container: string,
  more: Partial<FailoverRecord> = {},
  spec: object = {},
): Promise<void> {
  const name = `container.${container}`;
  await one.engine.create(ctx, 'containers', container, { Image: 'image', ...spec });
  await one.engine.startContainer(ctx, container);
  const containers = [saveContainer((await one.engine.inspect(ctx, 'containers', container))!)];
  const source = { directory: '', files: [], envFiles: [] };
  const deployment = { source, files: [], services: null, volumes: [], images: [] };
  const definition = { project: name, containers, networks: [], volumes: [], deployment };
  await two.bundles.save({ name, version: VERSION, definition, tags: [], files: [] });
  const place = { name, node: 'one', standby: 'two', version: VERSION, number: 0, running: [container] };
  const observed = { node: 'one', containers: containers.map(({ id }) => id) };
  const lists = { observed, problems: [], volumes: ['data'], nameConflicts: [] };
  await put(failoverKeys.failover(name), failoverRecord.encode({ schema: 1, ...place, ...lists, ...more }));
  await eventually(() => {
    expect(one.list?.projects).toContain(name);
  });
}

const record = async () => (await three.deps.failovers.fetch(ctx, 'container.web'))!;

const untilRunsOn = (host: Host) =>
  eventually(async () => {
    const { takeover, node } = await record();
    expect(host.runs()).toBe(true);
    expect(node).toEqual(host.node);
    expect(takeover).toBeUndefined();
  });

const untilTakeover = (fields: object) =>
  eventually(async () => {
    expect((await record()).takeover).toMatchObject(fields);
  });

/** Makes each start on a host fail, until the returned spy is restored. */
const failStarts = (host: Host, message: string) =>
  vi.spyOn(host.engine, 'startContainer').mockRejectedValue(new AppError('internal', message));

beforeEach(async () => {
  state = createMemoryState();
  directory = mkdtempSync(join(MEMORY_DIRECTORY, 'takeovers-'));
  [one, two, three] = [new Host('one'), new Host('two'), new Host('three')];
  for (const host of [one, two, three]) await host.start();
});

afterEach(async () => {
  for (const host of [one, two, three]) await host.fail();
  await state.close();
  rmSync(directory, { recursive: true, maxRetries: 3 });
});

describe('the decision', () => {
  it('trap 4: is made once, also by two processes of the standby, and no other host starts anything', async () => {
    await prepare('web');
    const twin = new Host('two');
    await twin.boot({ engine: asEngine(two.engine) });
    await one.fail();
    await untilRunsOn(two);
    await twin.fail();
    expect((await record()).number).toBe(1);
    expect(three.engine.changes).toEqual([]);
  });

  it('trap 5: waits for FAILOVER_AFTER', async () => {
    await two.fail();
    await two.start({ failoverAfterMs: 3_600_000 });
    await prepare('web');
    await one.fail();
    await quiet();
    expect((await record()).node).toBe('one');
  });

  it('is not made on an outdated view of the heartbeats', async () => {
    await two.fail();
    await two.start({ liveness: stub<Liveness>({ unavailableMs: (node) => (node === 'one' ? 1e9 : 0) }) });
    await prepare('web');
    await quiet();
    expect((await record()).node).toBe('one');
  });

  it.each([{ version: null }, { running: [] }])('is not made with %j', async (fields) => {
    await prepare('web', fields);
    await one.fail();
    await quiet();
    expect((await record()).node).toBe('one');
  });

  it('is not made by a standby that has lost the bundle', async () => {
    await prepare('web');
    await two.bundles.delete({ name: 'container.web', version: VERSION });
    await one.fail();
    await quiet();
    expect((await record()).node).toBe('one');
  });

  it('waits for the end of a pause', async () => {
    await prepare('web');
    await one.takeovers.close();
    await one.fail();
    await quiet();
    await one.takeovers.close();
    expect((await record()).node).toBe('one');
    await drop(failoverKeys.failoverPause('one'));
    await untilRunsOn(two);
  });
});

describe('a host with a project in Ceph', () => {
  const volume = stub<VolumeRecord>({
    id: 'id',
    replicas: [stub<VolumeRecord['replicas'][0]>({ node: null, pool: 'ceph' })],
  });
  const attachment = stub<AttachmentRecord>({ node: 'one' });

  /** Returns the spy on the handover of its volume. */
  async function useCeph(isCutOff: FailoverDeps['cephPools']['isCutOff']) {
    const handOver = vi.fn(() => Promise.resolve(true));
    const records = recordsWith({
      readableVolume: () => volume,
      fetch: () => Promise.resolve(volume),
      attachment: () => attachment,
      handOver,
    });
    await one.fail();
    await one.start({ records, cephPools: stub({ isCutOff }), config: configWith({ heartbeatMs: 1 }) });
    failStarts(two, "error while mounting volume 'data'");
    await prepare('web');
    return handOver;
  }

  it('lets Docker create nothing on the new host until the volume is mounted', async () => {
    const mount = vi.fn<() => Promise<string>>().mockRejectedValue(new AppError('in_use', 'it is in use'));
    const unmount = vi.fn(() => Promise.resolve());
    await two.fail();
    const records = recordsWith({ readableVolume: () => volume });
    await two.start({ records, volumes: stub({ mount, unmount }) });
    await prepare('web', {}, { HostConfig: { Binds: ['data:/data'] } });
    await one.fail();
    await eventually(() => {
      expect(mount.mock.calls.length).toBeGreaterThan(MAX_ATTEMPTS);
    });
    // Docker would attach the volume for the creation, detach it, and attach it again for the start.
    expect(two.engine.containers.has('web')).toBe(false);
    mount.mockResolvedValue('');
    await untilRunsOn(two);
    expect(unmount).toHaveBeenCalledTimes(2);
  });

  it('hands it over with its volumes if only the standby reaches Ceph', async () => {
    const handOver = await useCeph((_, pool, other) => Promise.resolve(pool === 'ceph' && other === 'two'));
    await untilTakeover({ from: 'one' });
    await eventually(() => {
      expect(handOver).toHaveBeenCalledWith(expect.anything(), attachment, 'two');
      expect(one.runs()).toBe(false);
    });
  });

  it('keeps it if Ceph answers in between', async () => {
    let checks = 0;
    await useCeph(() => Promise.resolve(++checks % 2 === 0));
    await eventually(() => {
      expect(checks).toBeGreaterThan(6);
    });
    expect((await record()).node).toBe('one');
  });
});

describe('a host with a project whose volume is on a third host', () => {
  /** Returns the spy on the handover of its volume. */
  async function useTarget(isCutOffFromTarget: FailoverDeps['isCutOffFromTarget']) {
    const replica = stub<VolumeRecord['replicas'][0]>({ node: 'three', pool: 'default' });
    const volume = stub<VolumeRecord>({ id: 'id', name: 'data', replicas: [replica] });
    const handOver = vi.fn(() => Promise.resolve(true));
    const attachment = () => stub<AttachmentRecord>({ node: 'one' });
    const records = recordsWith({ readableVolume: () => volume, attachment, handOver });
    await one.fail();
    await one.start({ records, isCutOffFromTarget, config: configWith({ heartbeatMs: 1 }) });
    failStarts(two, "error while mounting volume 'data'");
    await prepare('web');
    return handOver;
  }

  it('hands it over for good if only the standby reaches the target', async () => {
    const handOver = await useTarget((_, id, other) => Promise.resolve(id === 'id' && other === 'two'));
    await untilTakeover({ from: 'one', isFinal: true });
    await eventually(() => {
      expect(handOver).toHaveBeenCalledWith(expect.anything(), { node: 'one' }, 'two');
    });
  });

  it('keeps it if the target answers in between', async () => {
    let checks = 0;
    await useTarget(() => Promise.resolve(++checks % 2 === 0));
    await eventually(() => {
      expect(checks).toBeGreaterThan(6);
    });
    expect((await record()).node).toBe('one');
  });
});

describe('a host whose disk fails', () => {
  /** The hosts of this file wait for an hour. */
  const LONG_ENOUGH_MS = 3_600_001;
  const never = () => new Promise<never>(() => undefined);

  /** Gives the project a volume that this host stores, or Ceph. Returns the spy on its handover. */
  async function useVolume(storingNode: string | null) {
    const replica = stub<VolumeRecord['replicas'][0]>({ node: storingNode, pool: 'pool' });
    const volume = stub<VolumeRecord>({ id: 'id', replicas: [replica] });
    let attachment = stub<AttachmentRecord>({ node: 'one' });
    const handOver = vi.fn<FailoverDeps['records']['handOver']>((_ctx, _from, node) => {
      attachment = { ...attachment, node };
      return Promise.resolve(true);
    });
    const records = recordsWith({ readableVolume: () => volume, attachment: () => attachment, handOver });
    await one.fail();
    await one.start({ records, cephPools: stub({ isCutOff: never }) });
    await prepare('web');
    return handOver;
  }

  it.each([null, 'three'])(
    'hands over its project, and a volume stored on %s, without its engine',
    async (node) => {
      const handOver = await useVolume(node);
      const starts = failStarts(two, "error while mounting volume 'data'");
      for (const method of ['inspect', 'stopContainer'] as const)
        vi.spyOn(one.engine, method).mockImplementation(never);
      one.diskFailingMs = LONG_ENOUGH_MS;
      await eventually(() => {
        expect(handOver).toHaveBeenCalledWith(expect.anything(), { node: 'one' }, 'two');
      });
      starts.mockRestore();
      await untilRunsOn(two);
      expect(handOver).toHaveBeenCalledOnce();
    },
  );

  it('never gives away a volume that it stores itself', async () => {
    const handOver = await useVolume('one');
    failStarts(two, "error while mounting volume 'data'");
    one.diskFailingMs = LONG_ENOUGH_MS;
    await untilTakeover({ from: 'one' });
    await quiet();
    expect(handOver).not.toHaveBeenCalled();
  });

  it.each<[string, () => unknown]>([
    ['FAILOVER_AFTER has not passed', () => (one.diskFailingMs = LONG_ENOUGH_MS - 1)],
    ['the disk of the standby fails too', () => (two.diskFailingMs = 1)],
    [
      'a last test finds that it works again',
      () =>
        vi
          .spyOn(one.deps.disks, 'require')
          .mockImplementation(() => Promise.resolve(void (one.diskFailingMs = 0))),
    ],
  ])('keeps its project if %s', async (_, change) => {
    await prepare('web');
    one.diskFailingMs = LONG_ENOUGH_MS;
    change();
    await quiet();
    expect((await record()).node).toBe('one');
    expect(one.runs()).toBe(true);
  });

  furtherTest(
    'keeps its project until the standby is back, and does not take it again when the disk works',
    async () => {
      await prepare('web');
      await two.fail();
      await quiet();
      one.diskFailingMs = LONG_ENOUGH_MS;
      await quiet();
      expect((await record()).node).toBe('one');
      await two.start();
      await untilRunsOn(two);
      one.diskFailingMs = 0;
      await quiet();
      expect((await record()).number).toBe(1);
      expect(one.runs()).toBe(false);
    },
  );

  furtherTest(
    'takes back a project that the standby cannot start, but only when the disk works again',
    async () => {
      await prepare('web');
      failStarts(two, 'port is already allocated');
      one.diskFailingMs = LONG_ENOUGH_MS;
      await untilTakeover({ state: 'failed' });
      await quiet();
      expect((await record()).node).toBe('two');
      one.diskFailingMs = 0;
      await untilRunsOn(one);
    },
  );

  it('gives a project back that it was starting', async () => {
    await prepare('web');
    const starts = vi.spyOn(two.engine, 'startContainer').mockImplementation(never);
    await one.fail();
    await eventually(() => {
      expect(starts).toHaveBeenCalled();
    });
    await one.start();
    two.diskFailingMs = LONG_ENOUGH_MS;
    await untilRunsOn(one);
  });

  furtherTest(
    'gives it back to a host that keeps its containers, although it is just giving them up',
    async () => {
      await prepare('web');
      const starts = vi.spyOn(two.engine, 'startContainer').mockImplementation(never);
      await one.fail();
      await eventually(() => {
        expect(starts).toHaveBeenCalled();
      });
      // Without this setting, the host does nothing by itself that could take the mocked call.
      await one.start({ config: configWith({ clusterApi: false }) });
      await quiet();
      const [eviction] = evictionsOf(one.deps);
      vi.spyOn(one.deps.failovers, 'fetch').mockImplementationOnce(async () => {
        two.diskFailingMs = LONG_ENOUGH_MS;
        await untilTakeover({ from: 'two' });
        return record();
      });
      await giveUp(ctx, one.deps, eviction!);
      expect([...one.engine.containers.keys()]).toEqual(['web']);
    },
  );

  it('takes no project', async () => {
    await prepare('web');
    two.diskFailingMs = 1;
    await one.fail();
    await quiet();
    expect((await record()).node).toBe('one');
  });

  it('does not pause the failover when it shuts down', async () => {
    await prepare('web');
    await two.fail();
    await one.fail();
    one.diskFailingMs = 1;
    await one.takeovers.close();
    expect(await state.get(ctx, failoverKeys.failoverPause('one'))).toBeNull();
  });
});

describe('the new host', () => {
  it('trap 7: gives up after limited tries, says why, and ends the failover when a user starts the container', async () => {
    await prepare('web');
    const starts = failStarts(two, 'port is already allocated');
    await one.fail();
    await untilTakeover({ state: 'failed', problem: expect.stringContaining('already allocated') as string });
    await quiet();
    expect(starts).toHaveBeenCalledTimes(MAX_ATTEMPTS);
    starts.mockRestore();
    await two.engine.startContainer(ctx, 'web');
    await untilRunsOn(two);
  });

  furtherTest('keeps what a user changes in a file between two tries', async () => {
    const fileWith = (content: string) => writeTar([{ name: '.env', content }]);
    let present: Buffer | null = null;
    const userDisk = stub<FailoverDeps['userDisk']>({
      kindOf: () => Promise.resolve(present ? 'file' : 'missing'),
      pack: () => Promise.resolve(present),
      unpack: (_ctx, _path, archive) => Promise.resolve(void (present = archive)),
    });
    await two.fail();
    await two.start({ userDisk });
    await prepare('web');
    const bundle = await two.bundles.get({ name: 'container.web', version: VERSION });
    await two.bundles.save({
      ...bundle,
      files: [{ path: '/srv/.env', base64: fileWith('wrong').toString('base64') }],
    });
    const starts = failStarts(two, 'wrong configuration');
    await one.fail();
    await untilTakeover({ state: 'failed' });
    const repaired = fileWith('right');
    present = repaired;
    starts.mockRestore();
    await two.fail();
    await two.start({ userDisk });
    await untilRunsOn(two);
    expect(present.equals(repaired)).toBe(true);
  });

  it('waits for a volume without a limit', async () => {
    await prepare('web');
    const starts = failStarts(two, "error while mounting volume 'data'");
    await one.fail();
    await eventually(() => {
      expect(starts.mock.calls.length).toBeGreaterThan(MAX_ATTEMPTS);
    });
    starts.mockRestore();
    await untilRunsOn(two);
  });

  it.each([
    ['trap 13: starts only a few projects at the same time', Infinity, MAX_CONCURRENT_STARTS],
    ['lets the next project pass a start that only waits', 1, 6],
  ])('%s', async (_, slotMs, count) => {
    two.pace.slotMs = slotMs;
    for (const name of ['a', 'b', 'c', 'd', 'e', 'web']) await prepare(name);
    const gate = Promise.withResolvers<undefined>();
    const starts = vi.spyOn(two.engine, 'startContainer').mockReturnValue(gate.promise);
    await one.fail();
    await eventually(() => {
      expect(starts).toHaveBeenCalledTimes(count);
    });
    await quiet();
    expect(starts).toHaveBeenCalledTimes(count);
    gate.resolve(undefined);
  });
});

describe('the old host', () => {
  it('starts its containers after a boot only when it has a heartbeat, and ends its pause', async () => {
    await prepare('web');
    await two.fail();
    await one.fail();
    await one.takeovers.close();
    await one.boot();
    await eventually(() => {
      expect(one.reported()).toEqual([
        expect.stringMatching(/^web waits for .* has taken over container web.*no heartbeat/),
      ]);
    });
    expect(one.runs()).toBe(false);
    expect(one.takeovers.isSettled('container.web')).toBe(false);
    expect(['container.web', 'other'].map(one.holdsPaths)).toEqual([true, false]);
    await put(keys.alive('one'), '{}');
    await untilRunsOn(one);
    await eventually(async () => {
      expect(await state.get(ctx, failoverKeys.failoverPause('one'))).toBeNull();
    });
  });

  it('removes its containers without a start, even if the project has ended meanwhile', async () => {
    await prepare('web');
    await one.fail();
    await untilRunsOn(two);
    await drop(failoverKeys.failover('container.web'));
    one.engine.changes.length = 0;
    await one.start();
    await eventually(() => {
      expect(one.engine.changes).toEqual(['remove web']);
      expect(one.list).toBeNull();
    });
    expect((await state.range(ctx, failoverKeys.projectEvictions)).entries).toEqual([]);
  });

  it.each(sampleOf(['port is already allocated', "error while mounting volume 'data'"]))(
    'takes the project back once if the new host says: %s',
    async (message) => {
      for (const host of [one, two]) {
        await host.fail();
        await host.start({ config: configWith({ heartbeatMs: 1 }) });
      }
      await prepare('web');
      failStarts(two, message);
      await one.fail();
      await untilTakeover({ mayReturn: true });
      const starts = failStarts(one, "error while mounting volume 'data'");
      await one.start({ config: configWith({ heartbeatMs: 1 }) });
      await untilTakeover({ from: 'two', mayReturn: false });
      await quiet();
      starts.mockRestore();
      await untilRunsOn(one);
      expect((await record()).number).toBe(2);
    },
  );

  it('tries again after a boot until the volumes are available, also without a restart policy', async () => {
    await prepare('web');
    await two.fail();
    await one.fail();
    const starts = failStarts(one, "error while mounting volume 'data'");
    await one.start();
    await eventually(() => {
      expect(one.reported()).toEqual([expect.stringContaining('error while mounting')]);
    });
    starts.mockRestore();
    const later = performance.now() + 5000;
    const clock = vi.spyOn(performance, 'now').mockReturnValue(later);
    await untilRunsOn(one).finally(() => {
      clock.mockRestore();
    });
  });

  it('starts nothing if it is restored from an image after it has cleaned up', async () => {
    await prepare('web', {}, { HostConfig: { RestartPolicy: { Name: 'always' } } });
    await one.fail();
    await untilRunsOn(two);
    await drop(failoverKeys.projectEviction('one', 'container.web'));
    await one.start();
    await eventually(() => {
      expect(one.takeovers.isSettled('container.web')).toBe(true);
    });
    expect(one.runs()).toBe(false);
  });

  furtherTest(
    'starts a held container that only inherits the label of a project that it has lost',
    async () => {
      await prepare('web', {}, { HostConfig: { RestartPolicy: { Name: 'always' } } });
      const Labels = { 'com.docker.compose.project': 'container.web' };
      await one.engine.create(ctx, 'containers', 'other', {
        Image: 'image',
        Labels,
        HostConfig: { RestartPolicy: { Name: 'always' } },
      });
      await one.fail();
      await untilRunsOn(two);
      one.engine.changes.length = 0;
      await one.start();
      await eventually(() => {
        expect([one.runs('other'), one.deps.waiting.holds.projects.size]).toEqual([true, 0]);
      });
      expect(one.engine.changes).not.toContain('start web');
    },
  );

  it('starts nothing until it knows that it is no clone of a running host', async () => {
    await prepare('web');
    await two.fail();
    await one.fail();
    const duplicate = { host: null, isChecked: false };
    await one.start({ duplicate });
    await quiet();
    expect(one.runs()).toBe(false);
    duplicate.isChecked = true;
    await untilRunsOn(one);
  });

  it.each([
    { Labels: {}, left: 1 },
    { Labels: { 'openebs.failover': 'true' }, left: 0 },
  ])('removes a newer container of that name only with the label: %j', async ({ Labels, left }) => {
    await prepare('web');
    await one.fail();
    await untilRunsOn(two);
    await drop(failoverKeys.failover('container.web'));
    await one.engine.remove(ctx, 'containers', 'web');
    await one.engine.create(ctx, 'containers', 'web', { Image: 'image', Labels });
    await one.start();
    await eventually(async () => {
      expect((await state.range(ctx, failoverKeys.projectEvictions)).entries).toEqual([]);
    });
    expect(one.engine.containers.size).toBe(left);
  });

  it('keeps a project that has returned to it if an older state backup is restored', async () => {
    await put(keys.cluster, JSON.stringify({ schema: 1, id: 'id', createdAt: new Date().toISOString() }));
    await prepare('web');
    await one.fail();
    await untilRunsOn(two);
    const backup = await encodeStateBackup(await state.range(ctx, keys.root), new Date());
    await two.fail();
    await one.start();
    await untilRunsOn(one);
    for (const [key, value] of (await decodeStateBackup('backup', backup)).entries) await put(key, value);
    await quiet();
    expect(one.runs()).toBe(true);
  });

  it('obeys no record if it does not share its engine', async () => {
    await one.fail();
    await one.start({ config: configWith({ clusterApi: false }) });
    await one.engine.create(ctx, 'containers', 'vault', { Image: 'image' });
    const eviction = { schema: 1, name: 'container.vault', to: 'two', volumes: [] };
    await put(failoverKeys.projectEviction('one', eviction.name), JSON.stringify(eviction));
    await quiet();
    expect(one.engine.containers.size).toBe(1);
    expect(one.list).toBeNull();
  });

  furtherTest('takes over again if the new host is lost before it has a standby', async () => {
    await prepare('web');
    await one.fail();
    await untilRunsOn(two);
    await two.fail();
    await one.start();
    await untilRunsOn(one);
    expect((await record()).number).toBe(2);
  });

  it('keeps its containers while the new host has not started them, and takes over if that one is lost', async () => {
    await prepare('web');
    failStarts(two, "error while mounting volume 'data'");
    await one.fail();
    await untilTakeover({ from: 'one' });
    await one.start();
    await quiet();
    expect(() => {
      rejectIfFailedOver(one.deps, 'data');
    }).toThrow('has failed over to host two');
    expect(one.engine.containers.get('web')?.isRunning).toBe(false);
    await two.fail();
    await untilRunsOn(one);
    await two.start();
    await one.deps.failovers.change(ctx, 'container.web', (now) => now && { ...now, standby: 'three' });
    await eventually(() => {
      expect(two.engine.containers.size).toBe(0);
    });
  });
});
