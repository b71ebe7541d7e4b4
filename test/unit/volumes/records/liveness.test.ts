import { afterEach, expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { WatchListener } from '../../../../src/cluster/state/state.js';
import { isUnavailable, Liveness } from '../../../../src/volumes/records/liveness.js';

let now = 1000;
vi.spyOn(performance, 'now').mockImplementation(() => now);
afterEach(() => {
  now = 1000;
});

function watched() {
  let notify: WatchListener = () => undefined;
  const liveness = new Liveness({
    watch: (_prefix, listener) => {
      notify = listener;
      return { close: () => undefined };
    },
  });
  const entry = (node: string) => ({ key: keys.alive(node), value: '', createRevision: 1, modRevision: 1 });
  return {
    liveness,
    list: (...nodes: string[]) => {
      notify({ type: 'snapshot', snapshot: { entries: nodes.map(entry), revision: 1 } });
    },
    appears: (node: string) => {
      notify({ type: 'changes', revision: 2, changes: [{ type: 'put', entry: entry(node) }] });
    },
    expires: (node: string) => {
      notify({ type: 'changes', revision: 3, changes: [{ type: 'delete', key: keys.alive(node) }] });
    },
  };
}

it('reports no node as unavailable before etcd has answered', () => {
  const { liveness } = watched();
  now += 60_000;
  expect(liveness.unavailableMs('b')).toBeNull();
  expect(isUnavailable(liveness, 'b')).toBe(false);
});

it('measures the time since the heartbeat expired, until a new one arrives', () => {
  const { liveness, list, appears, expires } = watched();
  list('b');
  now += 60_000;
  expect(liveness.unavailableMs('b')).toBe(0);
  expires('b');
  now += 5000;
  expect(liveness.unavailableMs('b')).toBe(5000);
  appears('b');
  expect(liveness.unavailableMs('b')).toBe(0);
});

it('measures the time since the start of the plugin for a node that has sent no heartbeat since then', () => {
  const { liveness, list } = watched();
  list();
  now += 5000;
  expect(liveness.unavailableMs('b')).toBe(5000);
});

it('restarts the measurement after etcd was unavailable, because no node could send a heartbeat', () => {
  const { liveness, list, expires } = watched();
  list('b');
  expires('b');
  now += 60_000;
  list();
  expect(liveness.unavailableMs('b')).toBe(1);
  now += 5000;
  expect(liveness.unavailableMs('b')).toBe(5000);
});

it('knows since which revision a node is unavailable', () => {
  const { liveness, list, appears, expires } = watched();
  expect(liveness.isGoneSince('b', 100)).toBe(false);
  list('b');
  expect(liveness.isGoneSince('b', 100)).toBe(false);
  expires('b');
  expect([3, 4].map((revision) => liveness.isGoneSince('b', revision))).toEqual([false, true]);
  expect([1, 2].map((revision) => liveness.isGoneSince('c', revision))).toEqual([false, true]);
  appears('b');
  expect(liveness.isGoneSince('b', 100)).toBe(false);
});
