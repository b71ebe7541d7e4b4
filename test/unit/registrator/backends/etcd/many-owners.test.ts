/** A key with more owners than etcd accepts comparisons in one transaction. */
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { createLog } from '../../../../../src/log.js';
import type { CloseMode, RegistryBackend } from '../../../../../src/registrator/backends/backend.js';
import {
  type Candidate,
  decisive,
  mergedValue,
  type MergeRule,
} from '../../../../../src/registrator/backends/common.js';
import { EtcdBackend } from '../../../../../src/registrator/backends/etcd/etcd-backend.js';
import { createMemoryState } from '../../../../fakes/memory-state.js';
import { sampleOf } from '../../../../support/exhaustive.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const OWNERS = 130;
const key = '/reg/all';

const proposals = fc.array(
  fc.record({
    merge: fc.constantFrom<MergeRule>('min', 'first', 'union'),
    value: fc.constantFrom('a', 'b', 'c', '["a","d"]'),
    createRevision: fc.integer({ min: 1, max: 4 }),
    stays: fc.boolean(),
  }),
  { minLength: 1, maxLength: 9 },
);

it.each([['mixed'], ['min'], ['first'], ['union']] as const)(
  'the value of a key stays the same as long as the proposals that decide it exist (rules: %s)',
  (rule) => {
    fc.assert(
      fc.property(proposals, (drawn) => {
        const all = drawn.map((one, index): Candidate & { stays: boolean } => ({
          ...one,
          ...(rule === 'mixed' ? {} : { merge: rule }),
          owner: String(index),
        }));
        const needed = new Set(decisive(all));
        const left = all.filter((one) => one.stays || needed.has(one));
        expect(mergedValue(left)).toBe(mergedValue(all));
      }),
    );
  },
);

it.each(sampleOf(['min', 'first', 'union'] as const))(
  `a key with ${String(OWNERS)} owners changes with the value of each owner, and is removed with the last owner: %s`,
  async (merge) => {
    const state = createMemoryState();
    const proposal = (value: string) => ({ value, merge, overwrite: false, source: 'test' });
    let failures = 0;
    const open = (index: number) =>
      new EtcdBackend({
        state,
        owner: `host-${String(index)}`,
        log: ctx.log,
        retryMinMs: 1,
        leaseMs: 600_000,
      });
    const wanting = async (index: number, wanted: string) => {
      const backend = open(index);
      backend.want(key, proposal(wanted));
      backend.complete();
      await backend.settled();
      return backend;
    };
    const end = async (backend: RegistryBackend, how: CloseMode) => {
      failures += backend.stats().failures;
      await backend.close(how);
    };
    // One backend at a time, and each leaves its proposal. 130 backends at once would all react to each
    // write.
    for (let index = 0; index < OWNERS; index += 1) await end(await wanting(index, 'm'), 'hand-over');
    const value = async () => (await state.get(ctx, key))?.value ?? null;
    const [first, last] = [await wanting(0, 'b'), await wanting(OWNERS - 1, 'b')];
    expect(await value()).toBe({ min: 'b', first: 'b', union: '["b","m"]' }[merge]);
    for (const backend of [first, last]) await end(backend, 'withdraw');
    expect(await value()).toBe({ min: 'm', first: 'm', union: '["m"]' }[merge]);
    for (let index = 1; index < OWNERS - 1; index += 1) await end(await wanting(index, 'm'), 'withdraw');
    expect(await value()).toBeNull();
    expect(failures).toBe(0);
  },
  60_000,
);
