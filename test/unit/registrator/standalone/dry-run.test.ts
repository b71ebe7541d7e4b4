import { expect, it } from 'vitest';
import { createLog } from '../../../../src/log.js';
import { EtcdBackend } from '../../../../src/registrator/backends/etcd/etcd-backend.js';
import { differencesOf, recordingState } from '../../../../src/registrator/standalone/dry-run.js';
import { createMemoryState } from '../../../fakes/memory-state.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
const proposal = (value: string, source: string) =>
  ({ value, merge: 'min', overwrite: false, source }) as const;

it('a dry run lists the keys that would be added, changed or removed, and no others', async () => {
  const state = createMemoryState();
  const earlier = new EtcdBackend({ state, owner: 'one', log });
  earlier.want('/reg/gone', proposal('a', 'good container a'));
  earlier.want('/reg/unknown', proposal('b', 'bad container a'));
  earlier.want('/reg/changed', proposal('c', 'good container a'));
  earlier.want('/reg/same', proposal('d', 'good container a'));
  earlier.complete();
  await earlier.settled();
  await earlier.close('hand-over');
  await state.transact(ctx, { if: [], then: [{ put: '/reg/foreign', value: 'theirs' }] });

  const before = (await state.range(ctx, '/')).revision;
  const changes = new Map<string, string | null>();
  const backend = new EtcdBackend({ state: recordingState(state, changes), owner: 'one', log });
  backend.want('/reg/changed', proposal('e', 'good container a'));
  backend.want('/reg/same', proposal('d', 'good container a'));
  backend.want('/reg/new', proposal('f', 'good container b'));
  backend.want('/reg/foreign', proposal('g', 'good container b'));
  backend.complete((source) => source.startsWith('bad '));
  await backend.settled();
  const read = async (key: string) => (await state.get(ctx, key))?.value ?? null;
  expect(await differencesOf(changes, backend.stats().foreign, read)).toEqual([
    { key: '/reg/changed', now: 'c', then: 'e', isForeign: false },
    { key: '/reg/foreign', now: 'theirs', then: 'theirs', isForeign: true },
    { key: '/reg/gone', now: 'a', then: null, isForeign: false },
    { key: '/reg/new', now: null, then: 'f', isForeign: false },
  ]);
  expect((await state.range(ctx, '/')).revision).toBe(before);
  await backend.close('hand-over');
  await state.close();
});
