import { expect, it } from 'vitest';
import { AppError } from '../../../../../src/errors.js';
import { createLog } from '../../../../../src/log.js';
import { sharedLeaseOf } from '../../../../../src/registrator/backends/etcd/proposals.js';
import { EtcdBackend } from '../../../../../src/registrator/backends/etcd/etcd-backend.js';
import { keys } from '../../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../../fakes/memory-state.js';
import { records } from '../../../../../src/cluster/state/records.js';
import { createLogLines } from '../../../../support/log-lines.js';
import { AccessDeniedError } from '../../../../../src/cluster/state/state.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };

it('removes a shared key without owners as soon as all wanted keys are known', async () => {
  const state = createMemoryState();
  const key = '/reg/a';
  // The lease stays valid, as if another key under the same shared lease were in use.
  const lease = await state.lease(ctx, 5_000, sharedLeaseOf(key));
  const marker = records.sharedKey.encode({ schema: 1, key });
  const then = [
    { put: key, value: 'v', lease },
    { put: keys.sharedKey(key), value: marker, lease },
  ];
  await state.transact(ctx, { if: [], then });
  const backend = new EtcdBackend({ state, owner: 'one', log });
  backend.want('/reg/other', { value: 'v', merge: 'min', overwrite: false, source: 'test' });
  await backend.settled();
  expect(await state.get(ctx, key)).not.toBeNull();
  backend.complete();
  await backend.settled();
  expect(await state.get(ctx, key)).toBeNull();
  expect(await state.get(ctx, keys.sharedKey(key))).toBeNull();
  await backend.close('hand-over');
});

it('removes a key that is unwanted, even if its source is unknown at that moment', async () => {
  const state = createMemoryState();
  const proposal = { value: 'v', merge: 'min', overwrite: false, source: 'test' } as const;
  const before = new EtcdBackend({ state, owner: 'one', log });
  before.want('/reg/before', proposal);
  before.complete();
  await before.settled();
  await before.close('hand-over');

  const backend = new EtcdBackend({ state, owner: 'one', log });
  backend.want('/reg/goes', proposal);
  backend.complete(() => true);
  await backend.settled();
  backend.want('/reg/goes', null);
  await backend.settled();
  expect(await state.get(ctx, '/reg/goes')).toBeNull();
  expect(await state.get(ctx, '/reg/before')).not.toBeNull();
  // The backend forgets the request to remove a key once the key is removed.
  backend.complete(() => true);
  await backend.settled();
  expect(backend.stats().wanted).toBe(0);
  await backend.close('hand-over');
});

it.each([
  ['too long', 'also too long', 'short', 'too long'],
  ['short', 'too long', 'short', 'too long'],
])('logs each time that etcd starts to reject a key: %s, %s, %s, %s', async (...values) => {
  const state = createMemoryState();
  const transact = state.transact.bind(state);
  state.transact = (caller, transaction) => {
    if (!JSON.stringify(transaction.then).includes('too long')) return transact(caller, transaction);
    return Promise.reject(new AppError('invalid_argument', 'the value is too long'));
  };
  const logged = createLogLines();
  const backend = new EtcdBackend({ state, owner: 'one', log: logged.log });
  for (const value of values) {
    backend.want('/reg/a', { value, merge: 'min', overwrite: false, source: 'test' });
    await backend.settled();
  }
  const rejected = logged.lines.filter(({ msg }) => msg.startsWith('key not registered'));
  expect(rejected).toHaveLength(2);
  await backend.close('hand-over');
});

it('registers the other keys if the user of etcd may not write one of them', async () => {
  const state = createMemoryState();
  const transact = state.transact.bind(state);
  state.transact = (caller, transaction) => {
    if (!JSON.stringify(transaction.then).includes('forbidden')) return transact(caller, transaction);
    return Promise.reject(new AccessDeniedError('no access'));
  };
  const backend = new EtcdBackend({ state, owner: 'one', log });
  for (const key of ['/forbidden/a', '/reg/a'])
    backend.want(key, { value: 'v', merge: 'min', overwrite: false, source: 'test' });
  await backend.settled();
  expect(await state.get(ctx, '/reg/a')).toMatchObject({ value: 'v' });
  expect(backend.problems()).toEqual([{ source: 'test', problem: 'etcd rejects /forbidden/a: no access' }]);
  await backend.close('hand-over');
});
