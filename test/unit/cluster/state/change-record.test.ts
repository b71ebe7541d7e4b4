import { expect, it } from 'vitest';
import { z } from 'zod';
import { changeRecord } from '../../../../src/cluster/state/change-record.js';
import { codec } from '../../../../src/cluster/state/codec.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { ctx } from '../../../fakes/volume-host.js';

it('loses no change of two at once, writes no equal record, and deletes', async () => {
  const state = createMemoryState();
  const place = { state, key: '/counter', codec: codec('counter', { count: z.int() }) };
  const add = () => changeRecord(ctx, place, (now) => ({ schema: 1, count: (now?.count ?? 0) + 1 }));
  expect((await Promise.all([add(), add()])).map(({ count }) => count)).toEqual([1, 2]);
  const entry = await state.get(ctx, place.key);
  await changeRecord(ctx, place, (now) => now && { ...now });
  expect(await state.get(ctx, place.key)).toEqual(entry);
  await changeRecord(ctx, place, () => null);
  expect(await state.get(ctx, place.key)).toBeNull();
});
