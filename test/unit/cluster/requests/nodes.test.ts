import { afterEach, beforeEach, expect, it } from 'vitest';
import { createNodeRequests, rejectIfNodeInUse } from '../../../../src/cluster/requests/nodes.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { readNames } from '../../../../src/cluster/state/node-names.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { records, type ReplicaRecord, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { readyVolumeWith } from '../../../fakes/volume.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const id = 'v111111111';
let state: State;

beforeEach(async () => {
  state = createMemoryState();
  await put(keys.peer('old'), '{}');
});

afterEach(() => state.close());

async function put(key: string, value: string): Promise<void> {
  await state.transact(ctx, { if: [], then: [{ put: key, value }] });
}

async function createVolume(storedOn: string, status: VolumeRecord['status'] = 'ready'): Promise<void> {
  const volume = records.volume.encode({ ...readyVolumeWith({ node: storedOn }), id, status });
  const target = records.target.encode({
    schema: 1,
    volume: 'db',
    volumeId: id,
    node: storedOn,
    iqn: 'iqn.x',
    address: '10.0.0.1',
    port: 1,
  });
  await put(keys.volume('db'), volume);
  await put(keys.target(id), target);
}

const operations = { endAllOf: () => Promise.resolve() };
const remove = (force = false) =>
  createNodeRequests(ctx, { extensions: [], node: 'a', state, operations }).removeNode('old', { force });
const isKnown = async () => (await state.get(ctx, keys.peer('old'))) !== null;

it('a lost host that stores the data of a volume can be removed only with force', async () => {
  await createVolume('old');
  await expect(remove()).rejects.toThrow(
    /^host old is still needed: it stores the data of 1 volume\(s\): db\. The host is unavailable.* bring it back/,
  );
  expect(await isKnown()).toBe(true);
  await remove(true);
  expect(await isKnown()).toBe(false);
});

type Stored = readonly [node: string, state: ReplicaRecord['state']];

it.each<[Stored, Stored, RegExp]>([
  [['a', 'ready'], ['old', 'creating'], /^removed$/],
  [['a', 'ready'], ['old', 'deleting'], /^removed$/],
  [['a', 'cutover'], ['old', 'deleting'], /it stores the data of 1 volume/],
  [['old', 'ready'], ['a', 'creating'], /it stores the data of 1 volume/],
  [['old', 'cutover'], ['a', 'deleting'], /needed: it has not accepted 1 .*: db. .* take them back$/],
])(
  'the removal of a lost host tells what a volume with the replicas %j and %j loses',
  async (active, other, outcome) => {
    const volume = readyVolumeWith({});
    const replicaOf = ([node, stage]: Stored) => ({ ...volume.replicas[0], node, state: stage });
    await put(
      keys.volume('db'),
      records.volume.encode({ ...volume, replicas: [replicaOf(active), replicaOf(other)] }),
    );
    expect(await remove().then(() => 'removed', String)).toMatch(outcome);
  },
);

it('a host is needed for its replica, even if it serves no target', async () => {
  await createVolume('old');
  await state.transact(ctx, { if: [], then: [{ delete: keys.target(id) }] });
  await expect(remove()).rejects.toThrow('it stores the data of 1 volume(s): db');
});

it('a host is needed for a volume whose record is damaged, if it has its target', async () => {
  await createVolume('old');
  await put(keys.volume('db'), '{}');
  await expect(remove()).rejects.toThrow('it stores the data of 1 volume(s): db');
});

it('a refusal names the host, and the name of a removed host stays only if it stores volumes', async () => {
  const facts = { address: '', engineVersion: '', pluginVersion: '', pools: {}, labels: {} };
  const register = () =>
    put(keys.node('old'), records.node.encode({ schema: 1, id: 'old', hostname: 'h2', ...facts }));
  await register();
  await remove();
  expect((await readNames(ctx, state))('old')).toBe('old');
  await register();
  await createVolume('old');
  await expect(remove()).rejects.toThrow(/^host h2 is still needed/);
  await remove(true);
  expect((await readNames(ctx, state))('old')).toBe('h2');
});

it('the removal of a host deletes the events of this host, and no other events', async () => {
  for (let event = 0; event < 200; event += 1) await put(`${keys.eventsOf('old')}${String(event)}`, '{}');
  await put(`${keys.eventsOf('a')}1`, '{}');
  await remove();
  expect((await state.range(ctx, keys.eventsOf('old'))).entries).toEqual([]);
  expect((await state.range(ctx, keys.eventsOf('a'))).entries).toHaveLength(1);
});

it('a lost host can be removed while its only volume is being removed', async () => {
  await createVolume('old', 'removing');
  await remove();
  expect(await isKnown()).toBe(false);
});

it('a lost host can be removed even if it still has a volume of another host attached', async () => {
  await createVolume('a');
  const attachment = records.attachment.encode({
    schema: 1,
    volume: 'db',
    volumeId: id,
    node: 'old',
    epoch: 1,
    attachedAt: '',
    initiatorIqn: 'iqn.x',
    chapUser: 'user',
    chapSecret: 'secret',
  });
  await put(keys.attachment(id), attachment);
  await expect(rejectIfNodeInUse(ctx, state, { node: 'old', isLost: false })).rejects.toThrow(
    'host old is still needed: its containers use 1 volume(s): db. Stop these containers',
  );
  await remove();
  expect(await isKnown()).toBe(false);
});
