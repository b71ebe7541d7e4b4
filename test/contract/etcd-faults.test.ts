import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { startEtcd, startMembers } from '../support/etcd.js';
import { eventually } from '../support/eventually.js';
import { ctx, log, untilAnswered } from './bad-wire.js';
import { context, createMirror, freshPrefix, until } from './state-contract.js';

describe('state in a failing etcd', () => {
  it('loses no change of a watch when etcd is killed and restarted', async () => {
    await using etcd = await startEtcd();
    const state = createEtcdState({ endpoints: [etcd.endpoint], log });
    const prefix = freshPrefix();
    const mirror = createMirror();
    state.watch(prefix, mirror.listener);
    const acknowledged: string[] = [];
    for (let index = 0; index < 60; index++) {
      const key = `${prefix}${String(index)}`;
      if (index % 20 === 10) {
        await etcd.stop();
        void etcd.start();
      }
      const result = await state.transact(ctx, {
        if: [{ key, absent: true }],
        then: [{ put: key, value: key }],
      });
      expect(result.ok).toBe(true);
      acknowledged.push(key);
    }
    await until(() => mirror.known.size === 60);
    expect([...mirror.known.keys()].sort()).toEqual(acknowledged.sort());
    expect(mirror.snapshots()).toBeGreaterThan(1);
    for (const [index, event] of mirror.events.entries()) {
      const previous = mirror.revisions[index - 1];
      if (event.type === 'changes') expect(event.revision).toBeGreaterThan(previous!);
    }
    await state.close();
  });

  it('respects time limits while etcd is paused, and works again afterwards', async () => {
    await using etcd = await startEtcd();
    const state = createEtcdState({ endpoints: [etcd.endpoint], log, callTimeoutMs: 1_500 });
    const key = '/openebs/a';
    await state.transact(ctx, { if: [], then: [{ put: key, value: 'x' }] });
    etcd.kill('SIGSTOP');
    await expect(state.get(ctx, key)).rejects.toMatchObject({ code: 'deadline_exceeded' });
    const write = state.transact(ctx, { if: [{ key, absent: true }], then: [{ put: key, value: 'y' }] });
    await expect(write).rejects.toMatchObject({ code: 'deadline_exceeded' });
    await expect(write).rejects.toThrow(/it is unknown whether etcd has saved this write/);
    await expect(state.lease(ctx, 2_000)).rejects.toMatchObject({ code: 'deadline_exceeded' });
    await expect(state.get(context(AbortSignal.timeout(100)), key)).rejects.toMatchObject({
      code: 'deadline_exceeded',
    });
    const controller = new AbortController();
    const canceled = state.get(context(controller.signal), key);
    controller.abort();
    await expect(canceled).rejects.toMatchObject({ code: 'canceled' });
    etcd.kill('SIGCONT');
    expect((await state.get(ctx, key))?.value).toBe('x');
    await state.close();
  });

  it('still reads, deletes and keeps leases when etcd is full, and rejects writes with no_space', async () => {
    await using etcd = await startEtcd({ flags: ['--quota-backend-bytes', '65536'] });
    const state = createEtcdState({ endpoints: [etcd.endpoint], log });
    const lease = await state.lease(ctx, 3_000);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/kept', value: 'kept', lease }] });
    const former = createEtcdState({ endpoints: [etcd.endpoint], log });
    await former.lease(ctx, 10_000, '4711');
    let written = 0;
    const fill = async () => {
      for (; written < 100; written++) {
        const key = `/openebs/fill/${String(written)}`;
        const value = `${String(written)} ${'x'.repeat(20_000)}`;
        const result = await state.transact(ctx, {
          if: [{ key, absent: true }],
          then: [{ put: key, value }],
        });
        expect(result.ok).toBe(true);
      }
    };
    await expect(fill()).rejects.toMatchObject({ code: 'no_space' });
    // etcd contains exactly the acknowledged writes.
    expect((await state.range(ctx, '/openebs/fill/')).entries).toHaveLength(written);
    for (let round = 0; round < 6; round++) {
      const again = state.transact(ctx, { if: [], then: [{ put: '/openebs/more', value: 'x' }] });
      await expect(again).rejects.toMatchObject({ code: 'no_space' });
      expect((await state.get(ctx, '/openebs/kept'))?.value).toBe('kept');
    }
    await expect(state.lease(ctx, 3_000)).rejects.toMatchObject({ code: 'no_space' });
    await expect(state.lease(ctx, 3_000, '4712')).rejects.toMatchObject({ code: 'no_space' });
    await former.close();
    const taken = await state.lease(ctx, 10_000, '4711');
    await delay(3_500);
    expect(lease.lost.aborted).toBe(false);
    await delay(8_000);
    expect(taken.lost.aborted).toBe(false);
    expect(taken.ageMs()).toBeLessThan(8_000);
    expect(await state.transact(ctx, { if: [], then: [{ delete: '/openebs/fill/0' }] })).toMatchObject({
      ok: true,
    });
    await state.close();
  });

  it('uses the members that answer, and reports no_leader without a majority', async () => {
    const members = await startMembers(3);
    const state = createEtcdState({
      endpoints: members.map(({ endpoint }) => endpoint),
      log,
      callTimeoutMs: 4_000,
    });
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/a', value: 'x' }] });
    await members[0]!.stop();
    for (let round = 0; round < 5; round++) expect((await state.get(ctx, '/openebs/a'))?.value).toBe('x');
    await members[1]!.stop();
    const isolated = createEtcdState({ endpoints: [members[2]!.endpoint], log, callTimeoutMs: 4_000 });
    const mirror = createMirror();
    isolated.watch('/openebs/', mirror.listener);
    await untilAnswered(
      async () => (await isolated.get(ctx, '/openebs/a').catch((error: unknown) => error)) instanceof Error,
    );
    await expect(isolated.get(ctx, '/openebs/a')).rejects.toMatchObject({ code: 'no_leader' });
    // During an election, a member sometimes accepts a write whose outcome then stays unknown.
    await eventually(
      () =>
        expect(
          isolated.transact(ctx, { if: [], then: [{ put: '/openebs/a', value: 'y' }] }),
        ).rejects.toMatchObject({ code: 'no_leader' }),
      30_000,
    );
    await members[1]!.start();
    expect((await isolated.get(ctx, '/openebs/a'))?.value).toBe('x');
    await isolated.transact(ctx, { if: [], then: [{ put: '/openebs/b', value: 'new' }] });
    await until(() => mirror.known.has('/openebs/b'));
    await isolated.close();
    await state.close();
    for (const member of members) await member[Symbol.asyncDispose]();
  });
});
