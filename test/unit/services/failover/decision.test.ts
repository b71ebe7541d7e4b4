/**
 * The transaction that takes a project. This host is the standby of the container `web`, whose host two is
 * lost.
 */
import { beforeEach, expect, it } from 'vitest';
import { OwnEvents } from '../../../../src/docker/own-events.js';
import { FailoverRecords } from '../../../../src/services/failover/records.js';
import { decide } from '../../../../src/services/failover/takeover/decision.js';
import type { FailoverDeps } from '../../../../src/services/failover/deps.js';
import { type FailoverRecord, failoverRecord } from '../../../../src/services/failover/failover-record.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { BareHost, volumeIs, type Writes } from '../../../fakes/bare-host.js';
import { asEngine, MemoryEngine } from '../../../fakes/memory-engine.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';
import { failoverKeys } from '../../../../src/services/failover/keys.js';

const NAME = 'container.web';
const known: FailoverRecord = {
  schema: 1,
  name: NAME,
  node: 'two',
  standby: 'one',
  version: '0123456789abcdef',
  number: 0,
  running: ['web'],
  problems: [],
  volumes: ['db'],
  nameConflicts: [],
};
const recordIs = (changes: Partial<FailoverRecord>): Writes => ({
  [failoverKeys.failover(NAME)]: failoverRecord.encode({ ...known, ...changes }),
});

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start();
  host.unavailableMs.set('two', 3_600_000).set('lost', 3_600_000);
  await host.write(recordIs({}));
});

/** Returns true if this host has the project afterwards. */
async function takes(diskProblem: string | null = null): Promise<boolean> {
  const { cache, state } = host;
  const engine = new MemoryEngine();
  engine.images.set('image', {});
  await engine.create(ctx, 'containers', 'web', { Image: 'image' });
  const failovers = new FailoverRecords(state, cache);
  const deps = stub<FailoverDeps>({
    cache,
    disks: stub<FailoverDeps['disks']>({ problem: () => diskProblem }),
    engine: asEngine(engine),
    failovers,
    node: 'one',
    records: host.records,
    liveness: stub<FailoverDeps['liveness']>(host.deps.liveness),
    failoverAfterMs: 30_000,
    events: new OwnEvents(),
    bundles: stub<FailoverDeps['bundles']>({ find: () => Promise.resolve(null) }),
  });
  await decide(ctx, deps, known);
  return (await failovers.fetch(ctx, NAME))?.node === 'one';
}

it('takes the project, and tells its old host', async () => {
  expect(await takes()).toBe(true);
  expect(await host.memory.get(ctx, failoverKeys.projectEviction('two', NAME))).not.toBeNull();
});

it.each<[string, Writes]>([
  ['the heartbeat of its host', { [keys.alive('two')]: '{}' }],
  ['a pause of its host', { [failoverKeys.failoverPause('two')]: '{}' }],
  ['a teardown', { [keys.teardown]: '{}' }],
  ['a newer version', recordIs({ version: 'fedcba9876543210' })],
  ['another standby', recordIs({ standby: 'three' })],
  ['another host of the project', recordIs({ node: 'lost' })],
  ['a stop of the project', recordIs({ running: [] })],
])('takes nothing if %s comes first', async (_what, records) => {
  host.race(records);
  expect(await takes()).toBe(false);
});

it('takes nothing while its own disk fails', async () => {
  expect(await takes('the disk fails')).toBe(false);
});

it('takes nothing while its own heartbeat is missing', async () => {
  await host.write(volumeIs({ replicas: readyVolumeWith({ node: 'three' }).replicas }));
  host.unavailableMs.set('one', 1);
  expect(await takes()).toBe(false);
});

it.each<[string, Writes]>([
  ['is stored on an unavailable host', volumeIs({ replicas: readyVolumeWith({ node: 'two' }).replicas })],
  [
    'is held by an operation',
    volumeIs({ reservation: { operation: 'move', kind: 'move', node: 'two', hold: 'exclusive' } }),
  ],
])('takes nothing while a volume %s', async (_what, records) => {
  await host.write(records);
  expect(await takes()).toBe(false);
});
