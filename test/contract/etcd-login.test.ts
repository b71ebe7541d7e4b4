import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { startEtcd, type TestEtcd } from '../support/etcd.js';
import { ctx, log } from './bad-wire.js';
import { createMirror, until } from './state-contract.js';
import { AccessDeniedError } from '../../src/cluster/state/state.js';

const base64 = (text: string) => Buffer.from(text).toString('base64');

describe('a login to etcd', () => {
  let etcd: TestEtcd;
  beforeAll(async () => {
    etcd = await startEtcd({ flags: ['--auth-token', 'simple'] });
    await etcd.admin('auth/user/add', { name: 'root', password: 'rootpw' });
    await etcd.admin('auth/user/grant', { user: 'root', role: 'root' }).catch(async () => {
      await etcd.admin('auth/role/add', { name: 'root' });
      await etcd.admin('auth/user/grant', { user: 'root', role: 'root' });
    });
    await etcd.admin('auth/user/add', { name: 'volumes', password: 'right' });
    await etcd.admin('auth/role/add', { name: 'volumes' });
    await etcd.admin('auth/role/grant', {
      name: 'volumes',
      perm: { permType: 'READWRITE', key: base64('/openebs/'), range_end: base64('/openebs0') },
    });
    await etcd.admin('auth/user/grant', { user: 'volumes', role: 'volumes' });
    await etcd.admin('auth/enable', {});
  }, 60_000);
  afterAll(() => etcd[Symbol.asyncDispose]());

  const login = (username: string, password: string) =>
    createEtcdState({ endpoints: [etcd.endpoint], log, auth: { username, password } });

  it('allows reads, writes, watches and leases', async () => {
    const state = login('volumes', 'right');
    const mirror = createMirror();
    state.watch('/openebs/auth/', mirror.listener);
    const lease = await state.lease(ctx, 6_000);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/auth/a', value: 'x', lease }] });
    await until(() => mirror.known.size === 1);
    await delay(7_000);
    expect(lease.lost.aborted).toBe(false);
    await state.close();
  });

  it('fails at once with the reason: wrong password, no login, or forbidden key', async () => {
    const wrong = login('volumes', 'wrong');
    await expect(wrong.get(ctx, '/openebs/a')).rejects.toThrow(/refuses the password of user volumes/);
    await wrong.close();
    const missing = createEtcdState({ endpoints: [etcd.endpoint], log });
    await expect(missing.get(ctx, '/openebs/a')).rejects.toThrow(/requires a login/);
    await missing.close();
    const outside = login('volumes', 'right');
    await expect(outside.get(ctx, '/elsewhere')).rejects.toThrow(/denies user volumes access/);
    const write = outside.transact(ctx, { if: [], then: [{ put: '/elsewhere', value: 'v' }] });
    await expect(write).rejects.toBeInstanceOf(AccessDeniedError);
    await outside.close();
  });

  it('is repeated after a restart in which etcd has lost its tokens', async () => {
    const state = login('volumes', 'right');
    const mirror = createMirror();
    state.watch('/openebs/token/', mirror.listener);
    const lease = await state.lease(ctx, 10_000);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/token/a', value: 'x', lease }] });
    for (let round = 0; round < 3; round++) {
      await etcd.stop();
      await etcd.start();
      const key = `/openebs/token/${String(round)}`;
      const results = await Promise.all([
        state.get(ctx, '/openebs/token/a'),
        state.transact(ctx, { if: [{ key, absent: true }], then: [{ put: key, value: 'y' }] }),
      ]);
      expect(results).toMatchObject([{ value: 'x' }, { ok: true }]);
      await until(() => mirror.known.has(key));
    }
    await delay(4_000);
    expect(lease.lost.aborted).toBe(false);
    await state.close();
  });

  it('fails if etcd does not use authentication', async () => {
    await using open = await startEtcd();
    const state = createEtcdState({
      endpoints: [open.endpoint],
      log,
      auth: { username: 'volumes', password: 'right' },
    });
    await expect(state.get(ctx, '/openebs/a')).rejects.toThrow(/does not use authentication/);
    await state.close();
  });
});
