/**
 * A volume with a replica on each of two hosts, as a move leaves it between its steps. The test writes the
 * records itself.
 */
import { beforeEach, expect, it } from 'vitest';
import { rejectIfNodeInUse } from '../../../src/cluster/requests/nodes.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records, type ReplicaRecord, type VolumeRecord } from '../../../src/cluster/state/records.js';
import { newTargetRecord } from '../../../src/volumes/requests/creation.js';
import { findOrphanedItems } from '../../../src/volumes/upkeep/orphaned-items.js';
import { type Node, VolumeCluster } from '../../fakes/volume-cluster.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

let cluster: VolumeCluster;
let volume: VolumeRecord;
let first: ReplicaRecord;
let second: ReplicaRecord;

beforeEach(async () => {
  cluster = await VolumeCluster.start((host) => {
    host.changed = { trashKeepMs: 86_400_000 };
  });
  await cluster.on('one', ({ service }) => service.create(ctx, 'db', {}));
  volume = (await cluster.read())!;
  [first] = volume.replicas;
  second = { ...first, node: 'two' };
  cluster.hosts.two.plane.world.backing.set(volume.id, first.sizeBytes);
});

/**
 * Records the replicas, and the target on the host of the active one. Then each host checks its volumes and
 * its trash.
 */
async function record(...replicas: [ReplicaRecord, ...ReplicaRecord[]]): Promise<void> {
  const target = newTargetRecord(volume, { node: replicas[0].node!, address: '127.0.0.1', port: 51_100 });
  const then = [
    { put: keys.volume('db'), value: records.volume.encode({ ...volume, replicas }) },
    { put: keys.target(volume.id), value: records.target.encode(target) },
  ];
  await cluster.memory.transact(ctx, { if: [], then });
  await checkAll();
}

async function checkAll(): Promise<void> {
  for (const node of ['one', 'two'] as const)
    await cluster.on(node, async ({ deps, trash, upkeep }) => {
      await deps.records.trash.fetch(ctx, volume.id);
      await upkeep.reconcile(ctx);
      await trash.tidy(ctx);
    });
}

function orphanedOn(node: Node) {
  const { deps } = cluster.plugin(node);
  const engine = { ...deps.engine, ownContainers: () => Promise.resolve(new Map()) };
  return findOrphanedItems(ctx, {
    ...deps,
    adoption: { explain: () => null },
    engine,
    roles: stub({ list: () => Promise.resolve([]) }),
  });
}

/** What a host has of the volume. */
function partsOn(node: Node) {
  const { backing, targets } = cluster.hosts[node].plane.world;
  return { data: backing.has(volume.id), target: targets.has(volume.id) };
}

it.each(['creating', 'ready', 'deleting'] as const)(
  'in the state %s, it is neither served, deleted nor reported',
  async (state) => {
    await record(first, { ...second, state });
    expect(partsOn('two')).toEqual({ data: true, target: false });
    expect(cluster.hosts.two.plane.effects).toEqual([]);
    expect(await orphanedOn('two')).toEqual([]);
  },
);

it('makes its host needed, and its pool used as soon as it has data', async () => {
  const known = cluster.plugin('two').deps.records;
  await record(first, { ...second, state: 'creating' });
  expect(known.volumesOn('two')).toEqual(['db']);
  expect(known.isPoolUsed('two', 'default')).toBe(false);
  await expect(rejectIfNodeInUse(ctx, cluster.memory, { node: 'two', isLost: false })).rejects.toThrow(
    'it stores the data of 1 volume(s): db',
  );
  await record(first, second);
  expect(known.isPoolUsed('two', 'default')).toBe(true);
});

it('after the switch, the former host removes its target and keeps the data', async () => {
  await record(first, second);
  expect(partsOn('one')).toEqual({ data: true, target: true });
  await record(second, first);
  expect(partsOn('one')).toEqual({ data: true, target: false });
  expect(partsOn('two')).toEqual({ data: true, target: true });
  expect(await orphanedOn('one')).toEqual([]);
  await record(second);
  expect(partsOn('one').data).toBe(true);
  expect(await orphanedOn('one')).toMatchObject([{ what: `/${volume.id}` }]);
});

it.each([
  { now: false, hint: /^second copy of the deleted volume db/ },
  { now: true, hint: /^data of a volume without a record/ },
])('is reported after the removal of its volume (for good: $now)', async ({ now, hint }) => {
  await record(first, second);
  await cluster.on('one', ({ trashService }) => trashService.remove(ctx, 'db', { now }));
  await checkAll();
  await expect
    .poll(async () => (await orphanedOn('two')).map((item) => item.hint), { timeout: 20_000 })
    .toEqual([expect.stringMatching(hint)]);
});
