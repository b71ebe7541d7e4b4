/** Several hosts want to restart their members at the same time, with one shared state. */
import { afterEach, describe, expect, it } from 'vitest';
import { createManagerLock } from '../../../../src/cluster/members/manager-lock.js';
import { MemberRestart } from '../../../../src/cluster/members/member-restart.js';
import { createRestartLock } from '../../../../src/cluster/members/restart-lock.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { sleep } from '../../../../src/lib/sleep.js';
import { createLog } from '../../../../src/log.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { State } from '../../../../src/cluster/state/state.js';
import { viewCluster, viewMember } from '../../../fakes/member-view.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import { stub } from '../../../support/stub.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const states: State[] = [];

afterEach(async () => {
  for (const state of states.splice(0)) await state.close();
});

function world(names: readonly string[]) {
  const state = createMemoryState();
  states.push(state);
  const now = {
    leader: names[0]!,
    down: new Set<string>(),
    due: new Set(names),
    mostDown: 0,
    bad: '',
    calls: [] as string[],
  };
  const list = () => ({
    clusterId: '1',
    members: names.map((id) => ({
      id,
      name: id,
      peerUrls: [id],
      clientUrls: [`https://${id}`],
      learner: false,
    })),
  });
  const observe = () =>
    viewCluster(
      names.map((id) => {
        const isDown = now.down.has(id);
        const status = { unreachableMs: isDown ? 5 : 0, lag: isDown ? null : 0 };
        return viewMember(id, { ...status, log: 1, leader: id === now.leader && !isDown });
      }),
    );
  const hostOf = (id: string): MemberRestart =>
    new MemberRestart({
      lock: createRestartLock(id, state),
      members: stub({
        list: () => Promise.resolve(list()),
        moveLeader(_ctx, url, to) {
          now.calls.push(`${new URL(url).hostname} hands over to ${to}`);
          now.leader = to;
          return Promise.resolve();
        },
      }),
      observation: stub({ observe: () => Promise.resolve(observe()) }),
      local: stub({ memberId: id }),
      hostname: () => Promise.resolve(`host-${id}`),
      member: stub({
        get isDue() {
          return now.due.has(id);
        },
        async restart() {
          now.calls.push(`renew ${id}`);
          now.due.delete(id);
          now.down.add(id);
          now.mostDown = Math.max(now.mostDown, now.down.size);
          if (now.leader === id) throw new Error('the leader was restarted');
          await sleep(5);
          if (now.bad === id)
            throw new AppError('unavailable', 'openebs-etcd is not ready: etcd ended: exit 1');
          // The member serves at once, but follows the leader only a moment later.
          void sleep(5).then(() => now.down.delete(id));
        },
      }),
      pollMs: 1,
    });
  const hosts = new Map(names.map((id) => [id, hostOf(id)]));
  const tick = (id: string) => hosts.get(id)!.restartIfDue(ctx, observe());
  const tickAll = () => Promise.all(names.map(tick));
  return { state, now, hosts, tick, tickAll };
}

describe('members that need a restart', () => {
  it('restart one after the other, and never as the leader', async () => {
    const { now, hosts, tickAll } = world(['a', 'b', 'c']);
    for (let round = 0; now.due.size > 0; round += 1) {
      expect(round).toBeLessThan(10);
      await tickAll();
    }
    expect(now.mostDown).toBe(1);
    expect(now.calls.filter((call) => call.startsWith('renew')).sort()).toEqual([
      'renew a',
      'renew b',
      'renew c',
    ]);
    expect([...hosts.values()].map(({ view }) => view)).toEqual([null, null, null]);
  });

  it('restart at once if there is only one', async () => {
    const { now, tick } = world(['a']);
    now.leader = 'nobody';
    expect(await tick('a')).toBe(true);
    expect(now.calls).toEqual(['renew a']);
  });

  it('wait while another member does not answer, and report that', async () => {
    const { now, hosts, tick } = world(['a', 'b', 'c']);
    now.down.add('c');
    expect(await tick('b')).toBe(false);
    expect(hosts.get('b')!.view).toEqual({
      why: 'no answer from host c (all other members must answer first)',
      failed: false,
    });
    now.down.clear();
    expect(await tick('b')).toBe(true);
    expect(now.calls).toEqual(['renew b']);
  });

  it('wait if the restart of another member has failed, and that member reports the reason', async () => {
    const { now, hosts, tick, tickAll } = world(['a', 'b', 'c']);
    now.bad = 'b';
    await tick('b');
    expect(hosts.get('b')!.view).toEqual({
      why: 'the restart failed: openebs-etcd is not ready: etcd ended: exit 1',
      failed: true,
    });
    await tickAll();
    await tickAll();
    expect(now.calls).toEqual(['renew b']);
    expect(hosts.get('c')!.view?.why).toBe('no answer from host b (all other members must answer first)');
    // Somebody has repaired the member.
    now.down.clear();
    await tick('b');
    expect(hosts.get('b')!.view).toBeNull();
  });

  it('wait while the manager changes the members, and the manager waits while one restarts', async () => {
    const { state, now, hosts, tick } = world(['a', 'b', 'c']);
    const manager = createManagerLock('c', state);
    await manager.hold(ctx);
    expect(await manager.begin(ctx, 'adding a member on host d')).toBe(true);
    await tick('b');
    expect(hosts.get('b')!.view?.why).toBe('adding a member on host d');
    await manager.write(ctx, '');
    const lock = createRestartLock('b', state);
    expect(await lock.take(ctx, 'host-b')).toBeNull();
    expect(await manager.begin(ctx, 'adding a member on host d')).toBe(false);
    // The manager still holds its own lock, so it can publish what it waits for.
    expect(await manager.write(ctx, 'waits')).toBe(true);
    await tick('c');
    expect(hosts.get('c')!.view?.why).toBe(
      'host host-b is restarting its etcd member for a new plugin version or certificate authority',
    );
    await lock.release(ctx);
    expect(await manager.begin(ctx, 'adding a member on host d')).toBe(true);
    expect(now.calls).toEqual([]);
  });

  it('do not get the lock if the manager starts a change at the same moment', async () => {
    const { state } = world(['a']);
    const manager = createManagerLock('c', state);
    await manager.hold(ctx);
    const slow: Pick<State, 'get' | 'transact' | 'lease'> = {
      get: (caller, key) => state.get(caller, key),
      transact: (caller, transaction) => state.transact(caller, transaction),
      async lease(caller, ttlMs) {
        await manager.begin(caller, 'adding a member on host d');
        return state.lease(caller, ttlMs);
      },
    };
    const lock = createRestartLock('b', slow);
    expect(await lock.take(ctx, 'host-b')).toBe(
      'another host restarts its etcd member first, or the plugin is changing the etcd members',
    );
    expect(lock.held).toBe(false);
    expect(await state.get(ctx, keys.memberRestart)).toBeNull();
  });
});
