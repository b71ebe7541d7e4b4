/** Locks that are keys with a lease, when the answer to the write is lost. */
import { beforeEach, expect, it } from 'vitest';
import { createManagerLock } from '../../../../../src/cluster/members/manager-lock.js';
import { createRestartLock } from '../../../../../src/cluster/members/restart-lock.js';
import { AppError } from '../../../../../src/errors.js';
import { createLog } from '../../../../../src/log.js';
import { keys } from '../../../../../src/cluster/state/keys.js';
import { createMemoryState } from '../../../../fakes/memory-state.js';
import type { State } from '../../../../../src/cluster/state/state.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let memory: State;
/** The next transaction is carried out, but its answer is lost. */
let losesAnswer: boolean;
let state: State;

beforeEach(() => {
  memory = createMemoryState();
  losesAnswer = true;
  state = {
    ...memory,
    get: (caller, key) => memory.get(caller, key),
    range: (caller, prefix) => memory.range(caller, prefix),
    lease: (caller, ttlMs, id) => memory.lease(caller, ttlMs, id),
    async transact(caller, transaction) {
      const result = await memory.transact(caller, transaction);
      if (!losesAnswer) return result;
      losesAnswer = false;
      throw new AppError('unavailable', 'the answer was lost');
    },
  };
});

it('releases the manager lock if it is unknown whether this host holds it', async () => {
  const lock = createManagerLock('one', state);
  await expect(lock.hold(ctx)).rejects.toThrow('the answer was lost');
  expect(await memory.get(ctx, keys.manager)).toBeNull();
  expect(await createManagerLock('other', memory).hold(ctx)).toBe(true);
  expect(await lock.hold(ctx)).toBe(false);
});

it('releases the restart lock if it is unknown whether this host holds it', async () => {
  const lock = createRestartLock('one', state);
  await expect(lock.take(ctx, 'host-1')).rejects.toThrow('the answer was lost');
  expect(lock.held).toBe(false);
  expect(await createRestartLock('other', memory).take(ctx, 'host-2')).toBeNull();
});
