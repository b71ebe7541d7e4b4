import { describe, expect, it } from 'vitest';
import { RegistryView } from '../../../../../src/registrator/backends/etcd/view.js';
import { keys } from '../../../../../src/cluster/state/keys.js';
import { records } from '../../../../../src/cluster/state/records.js';
import type {
  Entry,
  State,
  Transaction,
  WatchEvent,
  WatchListener,
} from '../../../../../src/cluster/state/state.js';
import { createLogLines } from '../../../../support/log-lines.js';

const KEY = '/reg/a';
const lease = { id: '7' };
const proposal = (value: string) =>
  records.proposal.encode({
    schema: 1,
    key: KEY,
    owner: 'one',
    value,
    merge: 'min',
    overwrite: false,
    source: 'policy container a',
  });
const put = (value: string): Transaction => ({
  if: [],
  then: [
    { put: keys.proposal(KEY, 'one'), value: proposal(value), lease },
    { put: KEY, value, lease },
  ],
});
const remove: Transaction = { if: [], then: [{ delete: keys.proposal(KEY, 'one') }, { delete: KEY }] };

function setUp() {
  const watches = new Map<string, WatchListener>();
  const state: Pick<State, 'watch'> = {
    watch(prefix, listener) {
      watches.set(prefix, listener);
      return { close: () => watches.delete(prefix) };
    },
  };
  const changed: string[] = [];
  const view = new RegistryView(state, createLogLines().log, (names) => changed.push(...names));
  view.stateOf(KEY);
  const tell = (event: WatchEvent) => {
    for (const [prefix, listener] of watches) {
      if (event.type === 'snapshot') {
        const entries = event.snapshot.entries.filter(({ key }) => key.startsWith(prefix));
        listener({ type: 'snapshot', snapshot: { ...event.snapshot, entries } });
        continue;
      }
      const below = event.changes.filter((change) =>
        (change.type === 'put' ? change.entry.key : change.key).startsWith(prefix),
      );
      if (below.length > 0) listener({ ...event, changes: below });
    }
  };
  const snapshot = (revision: number, entries: Entry[] = []) => {
    tell({ type: 'snapshot', snapshot: { revision, entries } });
  };
  const entriesOf = ({ then }: Transaction, revision: number): Entry[] =>
    then.flatMap((one) =>
      'put' in one
        ? [{ key: one.put, value: one.value, createRevision: revision, modRevision: revision, leaseId: '7' }]
        : [],
    );
  const carriedOut = (transaction: Transaction, revision: number) => {
    const puts = entriesOf(transaction, revision).map((entry) => ({ type: 'put', entry }) as const);
    const gone = transaction.then.flatMap((one) =>
      'delete' in one ? [{ type: 'delete', key: one.delete } as const] : [],
    );
    tell({ type: 'changes', revision, changes: [...puts, ...gone] });
  };
  return { view, watches, changed, snapshot, carriedOut, entriesOf };
}

const valueOf = (view: RegistryView) => view.stateOf(KEY)?.entry?.value;

describe('the known state of the registry', () => {
  it('includes an own write as soon as the watches have delivered it', async () => {
    const { view, snapshot, carriedOut } = setUp();
    snapshot(1);
    let isIncluded = false;
    const included = view.receive(put('x'), 2, AbortSignal.timeout(5_000)).then(() => (isIncluded = true));
    await new Promise((resolve) => setTimeout(resolve, 10));
    expect(isIncluded).toBe(false);
    carriedOut(put('x'), 2);
    await included;
    expect(valueOf(view)).toBe('x');
    expect(view.keysOf('one')).toEqual([KEY]);
    expect(view.keysOf('other')).toEqual([]);
    carriedOut(remove, 3);
    expect(valueOf(view)).toBeUndefined();
    expect(view.keysOf('one')).toEqual([]);
  });

  it('includes a prefix as long as at least one key with that prefix is needed', () => {
    const { view, watches, snapshot, entriesOf } = setUp();
    snapshot(2, entriesOf(put('x'), 2));
    view.watchOnly(['/reg/b']);
    expect(valueOf(view)).toBe('x');
    view.watchOnly(['/other/a']);
    expect([...watches.keys()]).toEqual([keys.registry]);
    expect(view.stateOf(KEY)).toBeNull();
    snapshot(3, entriesOf(put('y'), 3));
    expect(valueOf(view)).toBe('y');
  });

  it('follows a store that went back to an older revision, and reports all keys as changed', () => {
    const { view, changed, snapshot, carriedOut, entriesOf } = setUp();
    snapshot(100);
    carriedOut(put('x'), 101);
    changed.length = 0;
    snapshot(1);
    expect(changed).toContain(KEY);
    expect(valueOf(view)).toBeUndefined();
    expect(view.stateOf(KEY)?.revision).toBe(1);
    expect(view.keysOf('one')).toEqual([]);
    snapshot(3, entriesOf(put('y'), 3));
    expect(valueOf(view)).toBe('y');
  });

  it('follows a store whose revision went back and then forward again between two snapshots', () => {
    const { view, changed, snapshot, carriedOut, entriesOf } = setUp();
    snapshot(1);
    carriedOut(put('x'), 50);
    changed.length = 0;
    snapshot(60, entriesOf(put('y'), 5));
    expect(valueOf(view)).toBe('y');
    expect(changed).toContain(KEY);
    expect(view.keysOf('one')).toEqual([KEY]);
  });
});
