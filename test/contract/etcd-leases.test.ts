import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { createFaultyConnection, ctx, log, untilAnswered } from './bad-wire.js';
import { createMirror, freshPrefix, until } from './state-contract.js';

// The concurrent suites only wait for their leases, each in an etcd of its own.
describe.concurrent.each([
  ['the connection is cut', 'cut'],
  ['keepalives arrive but their answers are lost', 'holdReplies'],
] as const)('a lease, when %s,', (_what, fault) => {
  const wire = createFaultyConnection();

  it('is reported as lost before it expires in etcd', async () => {
    const key = `${freshPrefix()}owner`;
    const lease = await wire.state.lease(ctx, 6_000);
    await wire.state.transact(ctx, { if: [], then: [{ put: key, value: 'me', lease }] });
    const order: string[] = [];
    const mirror = createMirror();
    const watch = wire.direct.watch(key, (event) => {
      mirror.listener(event);
      if (event.type === 'changes' && !mirror.known.has(key)) order.push('expired');
    });
    await until(() => mirror.known.has(key));
    lease.lost.addEventListener('abort', () => order.push('lost'));
    await delay(7_000);
    expect(order).toEqual([]);
    wire.proxy[fault]();
    await until(() => order.length === 2);
    expect(order).toEqual(['lost', 'expired']);
    wire.proxy.restore();
    watch.close();
  });
});

describe.concurrent('a lease with an unsteady connection', () => {
  const wire = createFaultyConnection();

  it('survives interruptions that are shorter than its time to live', async () => {
    const key = `${freshPrefix()}owner`;
    const lease = await wire.state.lease(ctx, 3_000);
    await wire.state.transact(ctx, { if: [], then: [{ put: key, value: 'me', lease }] });
    for (let round = 0; round < 5; round++) {
      wire.proxy.cut();
      await delay(500);
      wire.proxy.restore();
      await delay(700);
    }
    expect(lease.lost.aborted).toBe(false);
    expect(await wire.value(key)).toBe('me');
    await lease.revoke(ctx);
  });
});

describe.concurrent('the lease of an earlier process', () => {
  const wire = createFaultyConnection();

  it('can be taken over by its ID after its process has ended, and is reported as lost before it expires', async () => {
    const key = `${freshPrefix()}shared`;
    const id = '4611686018427387905';
    const formerState = createEtcdState({ endpoints: [wire.etcd.endpoint], log });
    const first = await formerState.lease(ctx, 8_000, id);
    await formerState.transact(ctx, { if: [], then: [{ put: key, value: 'ours', lease: first }] });
    await formerState.close();
    await delay(4_000);
    // The lease has 4 s left, and from now on no keepalive is answered.
    const last = await wire.state.lease(ctx, 8_000, id);
    wire.proxy.cut();
    await until(() => last.lost.aborted);
    expect(await wire.value(key)).toBe('ours');
    wire.proxy.restore();
    const again = await wire.direct.lease(ctx, 8_000, id);
    await delay(9_000);
    expect(again.lost.aborted).toBe(false);
    await again.revoke(ctx);
  });
});

describe('a lease in etcd over a failing connection', () => {
  const wire = createFaultyConnection();

  it('is granted only once if the first answer is lost', async () => {
    const count = async () =>
      ((await wire.etcd.admin('lease/leases', {}))['leases'] as unknown[] | undefined)?.length ?? 0;
    // Leases have a separate connection. It must be open before the proxy holds its answers.
    await (await wire.state.lease(ctx, 5_000)).revoke(ctx);
    const before = await count();
    const lease = await wire.loseAnswer(
      () => wire.state.lease(ctx, 5_000),
      () => untilAnswered(async () => (await count()) > before),
    );
    expect(lease.lost.aborted).toBe(false);
    expect(await count()).toBe(before + 1);
    await lease.revoke(ctx);
    expect(await count()).toBe(before);
  });

  it('measures its age from the time when the last answered request was sent, not from the arrival of the answer', async () => {
    const lateMs = 800;
    const answerLate = async () => {
      wire.proxy.holdReplies();
      await wire.proxy.heldReply();
      await delay(lateMs);
      wire.proxy.restore();
    };
    const granting = wire.state.lease(ctx, 12_000);
    await answerLate();
    const lease = await granting;
    expect(lease.ageMs()).toBeGreaterThan(lateMs / 2);
    // The client sends the first keepalive at once. Its answer is late too, and the age then counts from this
    // request.
    await answerLate();
    await until(() => lease.ageMs() < 2 * lateMs - 100);
    expect(lease.ageMs()).toBeGreaterThan(lateMs / 2);
    await lease.revoke(ctx);
  });
});
