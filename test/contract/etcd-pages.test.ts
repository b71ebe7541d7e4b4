import { afterEach, expect, it } from 'vitest';
import { createLog } from '../../src/log.js';
import { createEtcdState, type EtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { startMembers, type TestEtcd } from '../support/etcd.js';
import { context } from './state-contract.js';

const ctx = context();
let members: TestEtcd[] = [];
let state: EtcdState | undefined;

afterEach(async () => {
  await state?.close();
  await Promise.all(members.map((member) => member.stop()));
});

it('state in etcd lists many entries in pages from one revision, and omits an excluded prefix', async () => {
  members = await startMembers(1);
  const etcd = (state = createEtcdState({
    endpoints: members.map(({ endpoint }) => endpoint),
    log: createLog('silent'),
  }));
  const put = (keys: readonly string[], value: string) =>
    etcd.transact(ctx, { if: [], then: keys.map((key) => ({ put: key, value })) });
  const names = ['/p/a/', '/p/events/', '/p/z/', '/q/'];
  for (let first = 0; first < 1200; first += 100)
    for (const name of names)
      await put(
        Array.from({ length: 100 }, (_, index) => name + String(first + index)),
        'before',
      );
  const before = await etcd.range(ctx, '/p/');
  const reading = etcd.rangeInPages(ctx, '/p/', '/p/events/');
  // Changes a key of the last page while the first ones are read.
  await put(['/p/z/999'], 'after');
  const { entries, revision } = await reading;
  expect(revision).toBeGreaterThanOrEqual(before.revision);
  const expected = before.entries.filter(({ key }) => !key.startsWith('/p/events/'));
  expect(entries.map(({ key }) => key)).toEqual(expected.map(({ key }) => key));
  const changed = entries.find(({ key }) => key === '/p/z/999');
  expect(changed?.value).toBe(revision === before.revision ? 'before' : 'after');
});
