import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { newOperationRecord } from '../../../src/cluster/state/operation-record.js';
import { type OperationRecord, records } from '../../../src/cluster/state/records.js';
import type { State } from '../../../src/cluster/state/state.js';
import { ResultExpiry } from '../../../src/operations/results.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { ctx } from '../../fakes/volume-host.js';
import { stub } from '../../support/stub.js';

let state: State;
let expiry: ResultExpiry;

beforeEach(() => {
  state = createMemoryState();
  expiry = new ResultExpiry(state);
});

afterEach(async () => {
  vi.restoreAllMocks();
  await state.close();
});

async function add(id: string, fields: Partial<OperationRecord> = {}): Promise<void> {
  const begun = newOperationRecord({ kind: 'test', subject: 'db', volumes: [], node: 'one', parameters: {} });
  const record: OperationRecord = { ...begun, id, state: 'succeeded', ...fields };
  const put = record.state === 'running' ? keys.operation(id) : keys.operationResult(id);
  await state.transact(ctx, { if: [], then: [{ put, value: records.operation.encode(record) }] });
}

/** Returns the IDs of the results that are left. */
async function sweepAt(hours: number): Promise<string[]> {
  vi.spyOn(performance, 'now').mockReturnValue(hours * 3_600_000);
  await expiry.sweep(ctx);
  const { entries } = await state.range(ctx, keys.operationResults);
  return entries.map(({ key }) => key.slice(keys.operationResults.length));
}

it('keeps a result for a day, whatever the clock of its host has said', async () => {
  await add('ahead', { endedAt: '2999-01-01T00:00:00Z' });
  await sweepAt(0);
  await add('behind', { endedAt: '1970-01-01T00:00:00Z' });
  expect(await sweepAt(23)).toEqual(['ahead', 'behind']);
  expect(await sweepAt(24)).toEqual(['behind']);
  expect(await sweepAt(47)).toEqual([]);
});

it('keeps a child as long as its parent', async () => {
  await add('parent', { state: 'running' });
  await add('child', { parent: { id: 'parent', child: 'db' } });
  await sweepAt(0);
  expect(await sweepAt(100)).toEqual(['child']);
  await state.transact(ctx, { if: [], then: [{ delete: keys.operation('parent') }] });
  await add('parent');
  expect(await sweepAt(101)).toEqual(['child', 'parent']);
  await sweepAt(125);
  expect(await sweepAt(126)).toEqual([]);
});

it('keeps at most 1000, the newest', async () => {
  for (let number = 1000; number < 2200; number++) await add(String(number));
  const left = await sweepAt(0);
  expect({ count: left.length, oldest: left[0] }).toEqual({ count: 1000, oldest: '1200' });
});

it('reads the results once in ten minutes, however many operations end', async () => {
  const range = vi.fn(state.range.bind(state));
  expiry = new ResultExpiry(stub({ range, transact: state.transact.bind(state) }));
  for (const minutes of [0, 1, 9, 11]) await sweepAt(minutes / 60);
  expect(range).toHaveBeenCalledTimes(2);
});
