import { expect, it } from 'vitest';
import {
  type DuplicateNode,
  findDuplicate,
  rejectWritesOfClone,
} from '../../../../src/app/background/duplicate-node.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records } from '../../../../src/cluster/state/records.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { createLogLines } from '../../../support/log-lines.js';

const ctx = { log: createLogLines().log, signal: AbortSignal.timeout(60_000), requestId: 'test' };
const self = { id: 'n1', hostname: 'host1', addresses: ['10.0.0.1', '10.99.0.1'], boot: 'now' };

it.each([
  [
    'this host, if it has written the heartbeat since its start',
    { boot: 'now', addresses: ['10.0.0.9'] },
    null,
  ],
  ['this host, if it has restarted with its addresses', { boot: 'old', addresses: ['10.99.0.1'] }, null],
  [
    'another host, if only one of its addresses is here',
    { boot: 'old', addresses: ['10.0.0.1', '10.99.0.2'] },
    'host1 (10.99.0.2)',
  ],
])('a heartbeat with this node ID belongs to %s', async (_who, heartbeat, expected) => {
  const state = createMemoryState();
  const versions = { engineVersion: '', pluginVersion: '' };
  const { id, hostname } = self;
  const node = { schema: 1, id, hostname, address: '::1', ...versions, pools: {}, labels: {} } as const;
  const alive = records.alive.encode({ schema: 1, node: 'n1', since: '', ...heartbeat });
  await state.transact(ctx, {
    if: [],
    then: [
      { put: keys.node('n1'), value: records.node.encode(node) },
      { put: keys.alive('n1'), value: alive },
    ],
  });
  const stored = await state.get(ctx, keys.alive('n1'));
  expect(await findDuplicate(ctx, state, stored, self)).toBe(expected);
  const isCurrent = heartbeat.boot === self.boot;
  const renamed = { ...self, hostname: 'host2' };
  expect(await findDuplicate(ctx, state, stored, renamed)).toBe(isCurrent ? null : 'host1');
});

it('a copy that could not reach etcd at its start writes nothing once it can', async () => {
  const state = createMemoryState();
  const alive = records.alive.encode({
    schema: 1,
    node: 'n1',
    since: '',
    boot: 'old',
    addresses: ['10.0.0.7'],
  });
  await state.transact(ctx, { if: [], then: [{ put: keys.alive('n1'), value: alive }] });
  const write = { if: [], then: [{ put: 'key', value: 'changed' }] };
  const duplicate: DuplicateNode = { host: null, isChecked: false };
  await expect(rejectWritesOfClone(state, duplicate, self).transact(ctx, write)).rejects.toThrow(
    'host host1 (10.0.0.7) has the same node ID n1',
  );
  expect(await state.get(ctx, 'key')).toBeNull();
  expect(duplicate).toEqual({ host: 'host1 (10.0.0.7)', isChecked: true });
  const original = { ...self, addresses: ['10.0.0.7'] };
  const checked = rejectWritesOfClone(state, { host: null, isChecked: false }, original);
  expect(await checked.transact(ctx, write)).toMatchObject({ ok: true });
});
