import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { createLog } from '../../src/log.js';
import { createEtcdState, type EtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { startMembers, type TestEtcd } from '../support/etcd.js';
import { waitFor } from '../support/exec.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let etcds: TestEtcd[];
let state: EtcdState;

beforeAll(async () => {
  etcds = await startMembers(3);
  state = createEtcdState({ endpoints: etcds.map(({ endpoint }) => endpoint), log: ctx.log });
}, 60_000);

afterAll(async () => {
  await state.close();
  for (const etcd of etcds) await etcd[Symbol.asyncDispose]();
});

const nowhere = 'http://127.0.0.1:9';

describe('the members of a real etcd', () => {
  it('are listed with their IDs, names and URLs', async () => {
    const { clusterId, members } = await state.members.list(ctx);
    expect(clusterId).toMatch(/^[1-9]\d+$/);
    expect(members.map(({ name }) => name).sort()).toEqual(['m0', 'm1', 'm2']);
    expect(members.flatMap(({ clientUrls }) => clientUrls).sort()).toEqual(
      etcds.map(({ endpoint }) => endpoint).sort(),
    );
    expect(members.every(({ learner }) => !learner)).toBe(true);
  });

  it('report their status and agree on the leader', async () => {
    const { clusterId, members } = await state.members.list(ctx);
    const statuses = await Promise.all(
      members.map(({ clientUrls: [url] }) => state.members.status(ctx, url!)),
    );
    expect(statuses.map(({ id }) => id)).toEqual(members.map(({ id }) => id));
    expect(new Set(statuses.map((status) => status.clusterId))).toEqual(new Set([clusterId]));
    expect(new Set(statuses.map(({ leader }) => leader)).size).toBe(1);
    expect(members.map(({ id }) => id)).toContain(statuses[0]?.leader);
    expect(statuses.every(({ dbBytes, appliedIndex }) => dbBytes > 0 && appliedIndex > 0)).toBe(true);
  });

  it('accept one learner at a time, which can be removed, but not promoted before it has caught up', async () => {
    const added = await waitFor('all members have been connected for 5 s', () =>
      state.members.addLearner(ctx, nowhere).catch(() => false as const),
    );
    expect(added).toMatchObject({ name: '', learner: true, clientUrls: [], peerUrls: [nowhere] });
    expect((await state.members.list(ctx)).members).toHaveLength(4);
    await expect(state.members.addLearner(ctx, nowhere)).rejects.toThrow(/^adding a member: /);
    await expect(state.members.addLearner(ctx, 'http://127.0.0.1:7')).rejects.toThrow(/^adding a member: /);
    expect(await state.members.promote(ctx, added.id)).toBe(false);
    await state.members.remove(ctx, added.id);
    await state.members.remove(ctx, added.id);
    expect((await state.members.list(ctx)).members).toHaveLength(3);
  });

  it('transfer the leadership', async () => {
    const { members } = await state.members.list(ctx);
    const statusOf = (url: string) => state.members.status(ctx, url);
    const { leader } = await statusOf(members[0]!.clientUrls[0]!);
    const from = members.find(({ id }) => id === leader)!;
    const to = members.find(({ id }) => id !== leader)!;
    await state.members.moveLeader(ctx, from.clientUrls[0]!, to.id);
    await waitFor(
      'the other member is the leader',
      async () => (await statusOf(to.clientUrls[0]!)).leader === to.id,
    );
  });

  it('can be compacted and defragmented', async () => {
    expect(await state.members.alarms(ctx)).toEqual([]);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/x', value: 'y' }] });
    await state.members.compact(ctx, etcds[0]!.endpoint);
    await state.members.compact(ctx, etcds[0]!.endpoint);
    for (const { endpoint } of etcds) await state.members.defragment(ctx, endpoint);
    await state.members.disarmNoSpace(ctx);
    expect((await state.get(ctx, '/openebs/x'))?.value).toBe('y');
  });

  // This test may run with etcd 3.4, where a member without a majority still lists the members. With the
  // plugin's own etcd it must not: campaign/cluster/forming.test.ts checks that.
  it('report their status without a majority, and the client uses new endpoints at once', async () => {
    const [first, second, third] = etcds as [TestEtcd, TestEtcd, TestEtcd];
    await second.stop();
    await third.stop();
    await waitFor(
      'the member has no leader',
      async () => (await state.members.status(ctx, first.endpoint)).leader === null,
      { ignoreErrors: true },
    );
    await expect(state.members.status(ctx, second.endpoint)).rejects.toMatchObject({ code: 'unavailable' });
    await second.start();
    state.moveTo([second.endpoint, first.endpoint]);
    await waitFor('two members are a majority again', () =>
      state.members.list(ctx).catch(() => false as const),
    );
    expect((await state.get(ctx, '/openebs/x'))?.value).toBe('y');
    await third.start();
  });
});
