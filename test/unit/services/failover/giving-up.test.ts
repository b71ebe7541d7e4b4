/** When host one gives up the container `web` and its volume `db` in Ceph. Host two is the standby. */
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { FailoverRecords } from '../../../../src/services/failover/records.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { Handovers, handOverVolumes } from '../../../../src/services/failover/takeover/handover.js';
import { giveUp } from '../../../../src/services/failover/takeover/old-host.js';
import {
  type FailoverRecord,
  failoverRecord,
  type ProjectEviction,
  projectEviction,
} from '../../../../src/services/failover/failover-record.js';
import type { VolumeRecord } from '../../../../src/cluster/state/records.js';
import {
  attachmentIs,
  attachmentOf,
  BareHost,
  DB,
  SHARED_POOL,
  volumeIs,
  type Writes,
} from '../../../fakes/bare-host.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';
import { withProjects } from '../../../fakes/services/projects/projects.js';

const NAME = 'container.web';
const HEARTBEAT_MS = 5000;
const FAILOVER_AFTER_MS = 30_000;
const replicas: VolumeRecord['replicas'] = [
  { ...DB.replicas[0], node: null, controller: 'one', pool: SHARED_POOL },
];
const eviction: ProjectEviction = { schema: 1, name: NAME, to: 'two', volumes: ['db'] };
const evicted: Writes = { [failoverKeys.projectEviction('one', NAME)]: projectEviction.encode(eviction) };
const notEvicted: Writes = { [failoverKeys.projectEviction('one', NAME)]: null };

function projectIs(changes: Partial<FailoverRecord>): Writes {
  const place = { name: NAME, node: 'one', standby: 'two', version: '0123456789abcdef', number: 0 };
  const lists = { running: ['web'], volumes: ['db'], problems: [], nameConflicts: [] };
  return {
    [failoverKeys.failover(NAME)]: failoverRecord.encode({ schema: 1, ...place, ...lists, ...changes }),
  };
}

let host: BareHost;
let engine: MemoryEngine;
let deps: FailoverDeps;

beforeEach(async () => {
  host = await BareHost.start();
  engine = new MemoryEngine();
  const { cache, records, state } = host;
  deps = withProjects<FailoverDeps>({
    isAskedByProtection: () => false,
    node: 'one',
    cache,
    engine: asEngine(engine),
    records,
    ownState: state,
    liveness: stub<FailoverDeps['liveness']>(host.deps.liveness),
    events: new OwnEvents(),
    failovers: new FailoverRecords(state, cache),
    config: stub({ heartbeatMs: HEARTBEAT_MS }),
    failoverAfterMs: FAILOVER_AFTER_MS,
    cephPools: stub({ isCutOff: () => Promise.resolve(true) }),
  });
  await host.write(volumeIs({ replicas }), attachmentIs(attachmentOf('one')), projectIs({}));
});

describe('its containers', () => {
  beforeEach(async () => {
    engine.images.set('image', {});
    await engine.create(ctx, 'containers', 'web', { Image: 'image' });
    await engine.startContainer(ctx, 'web');
    await host.write(evicted, projectIs({ node: 'two', standby: 'three' }));
  });

  it('are removed after a failover', async () => {
    await giveUp(ctx, deps, eviction);
    expect(engine.containers.size).toBe(0);
  });

  it('keep running if the project has returned, and only the cache still has the eviction', async () => {
    await host.writeUnseen(notEvicted, projectIs({}));
    await giveUp(ctx, deps, eviction);
    expect(engine.containers.get('web')?.isRunning).toBe(true);
  });

  it('only stop if this host has just become the standby', async () => {
    await host.writeUnseen(projectIs({ node: 'two', standby: 'one' }));
    await giveUp(ctx, deps, eviction);
    expect(engine.containers.get('web')?.isRunning).toBe(false);
  });
});

describe('its volume', () => {
  const startingOnTwo = (from: string) => projectIs({ node: 'two', takeover: { from, state: 'starting' } });

  beforeEach(() => host.write(evicted, startingOnTwo('one')));

  it('goes to the new host, which must fence this one', async () => {
    await handOverVolumes(ctx, deps, NAME);
    expect(await host.attachment()).toMatchObject({ node: 'two' });
    expect(await host.volume()).toMatchObject({ needsFence: true });
  });

  it.each([
    ['the eviction is gone', notEvicted],
    ['the project has failed over from another host', startingOnTwo('three')],
    ['a third host has it', attachmentIs(attachmentOf('three'))],
  ])('stays where it is if %s', async (_why, records) => {
    await host.writeUnseen(records);
    const before = await host.attachment();
    await handOverVolumes(ctx, deps, NAME);
    expect(await host.attachment()).toEqual(before);
  });
});

describe('a project that is cut off from Ceph', () => {
  const DUE_MS = HEARTBEAT_MS + FAILOVER_AFTER_MS;
  let handovers: Handovers;
  let nowMs: number;

  beforeEach(() => {
    nowMs = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    onTestFinished(() => {
      clock.mockRestore();
    });
    handovers = new Handovers(deps);
  });

  /** Returns the host of the project after a check at that time. */
  async function hostAt(ms: number): Promise<string | undefined> {
    nowMs = ms;
    await handovers.check(ctx);
    return (await deps.failovers.fetch(ctx, NAME))?.node;
  }

  it('moves after a heartbeat and FAILOVER_AFTER, and not before', async () => {
    await hostAt(0);
    expect(await hostAt(DUE_MS - 1)).toBe('one');
    expect(await hostAt(DUE_MS)).toBe('two');
  });

  it('stays after a single check, however long that takes', async () => {
    vi.spyOn(deps.cephPools, 'isCutOff').mockImplementation(() => {
      nowMs += DUE_MS;
      return Promise.resolve(true);
    });
    expect(await hostAt(0)).toBe('one');
  });

  it('waits for the whole time again after its standby was unavailable', async () => {
    await hostAt(0);
    host.unavailableMs.set('two', 1);
    expect(handovers.isNeeded()).toBe(false);
    host.unavailableMs.clear();
    expect(await hostAt(DUE_MS)).toBe('one');
  });

  it.each([
    ['it has another standby by now', projectIs({ standby: 'three' })],
    ['it is starting here', projectIs({ takeover: { from: 'two', state: 'starting' } })],
  ])('stays if %s', async (_why, records) => {
    await hostAt(0);
    await host.writeUnseen(records);
    expect(await hostAt(DUE_MS)).toBe('one');
  });

  it('stays while an operation holds its volume', async () => {
    await hostAt(0);
    const reservation = { operation: 'move', kind: 'move', node: 'one', hold: 'exclusive' } as const;
    await host.write(volumeIs({ replicas, reservation }));
    expect(await hostAt(DUE_MS)).toBe('one');
  });
});
