import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { createFaultyConnection, ctx, log, untilAnswered } from './bad-wire.js';
import { context, createMirror, freshPrefix, until } from './state-contract.js';
import { EtcdError, findEtcdError } from '../../src/cluster/state/etcd-error.js';

const wire = createFaultyConnection();

describe('keys that are read at once', () => {
  const read = (key: string, caller = ctx) =>
    wire.direct.readAll!(caller, [{ key }, { key: 'common' }]).then(([found]) => found?.entries[0]?.value);

  it('get their own values, also if they need several requests', async () => {
    const prefix = freshPrefix();
    const keys = Array.from({ length: 300 }, (_, index) => prefix + String(index));
    const written = keys.filter((_, index) => index % 3 === 0);
    await wire.direct.transact(ctx, { if: [], then: written.map((key) => ({ put: key, value: key })) });
    const values = await Promise.all([...keys, ...keys].map((key) => read(key)));
    expect(values).toEqual([...keys, ...keys].map((key) => (written.includes(key) ? key : undefined)));
  });

  it('do not fail with a caller that gives up', async () => {
    const key = `${freshPrefix()}a`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'kept' }] });
    const leaving = new AbortController();
    const [first, second] = [read(key, { ...ctx, signal: leaving.signal }), read(key)];
    leaving.abort();
    await expect(first).rejects.toMatchObject({ code: 'canceled' });
    expect(await second).toBe('kept');
  });
});

describe('state in etcd over a failing connection', () => {
  it('detects a completed write whose answer was lost', async () => {
    const key = `${freshPrefix()}a`;
    const result = await wire.loseAnswer(
      () => wire.state.transact(ctx, { if: [{ key, absent: true }], then: [{ put: key, value: 'mine' }] }),
      () => untilAnswered(async () => (await wire.value(key)) === 'mine'),
    );
    expect(result).toEqual({ ok: true, revision: (await wire.direct.get(ctx, key))?.modRevision });
    expect((await wire.direct.get(ctx, key))?.modRevision).toBe(
      (await wire.direct.get(ctx, key))?.createRevision,
    );
  });

  it('detects a completed write that another client has overwritten', async () => {
    const key = `${freshPrefix()}a`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'old' }] });
    const before = await wire.direct.get(ctx, key);
    let mine: number | undefined;
    const result = await wire.loseAnswer(
      () =>
        wire.state.transact(ctx, {
          if: [{ key, modRevision: before!.modRevision }],
          then: [{ put: key, value: 'mine' }],
        }),
      async () => {
        await untilAnswered(async () => (await wire.value(key)) === 'mine');
        mine = (await wire.direct.get(ctx, key))?.modRevision;
        await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'theirs' }] });
        await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'theirs again' }] });
      },
    );
    expect(result).toEqual({ ok: true, revision: mine });
    expect(await wire.value(key)).toBe('theirs again');
  });

  /** Writes a key, loses the answer, and lets another client overwrite the value `times` times. */
  const loseAndOverwrite = async (times: number, meanwhile?: (key: string) => Promise<unknown>) => {
    const key = `${freshPrefix()}a`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'old' }] });
    const before = await wire.direct.get(ctx, key);
    let mine: number | undefined;
    const result = wire.loseAnswer(
      () =>
        wire.state.transact(ctx, {
          if: [{ key, modRevision: before!.modRevision }],
          then: [{ put: key, value: 'mine' }],
        }),
      async () => {
        await untilAnswered(async () => (await wire.value(key)) === 'mine');
        mine = (await wire.direct.get(ctx, key))?.modRevision;
        for (let time = 0; time < times; time++)
          await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: `theirs ${String(time)}` }] });
        await meanwhile?.(key);
      },
    );
    return { result: await result.catch((error: unknown) => error), mine };
  };

  it('detects a completed write that was overwritten many times', async () => {
    const { result, mine } = await loseAndOverwrite(40);
    expect(result).toEqual({ ok: true, revision: mine });
  });

  it('reports an unknown outcome if the revision of the write is compacted', async () => {
    const { result } = await loseAndOverwrite(2, async (key) => {
      const revision = (await wire.direct.get(ctx, key))!.modRevision;
      await wire.etcd.admin('kv/compaction', { revision: String(revision), physical: true });
    });
    expect(result).toMatchObject({
      code: 'unavailable',
      message: expect.stringContaining('it is unknown') as string,
    });
  });

  it('detects a failed comparison whose answer was lost', async () => {
    const key = `${freshPrefix()}a`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'theirs' }] });
    const result = await wire.loseAnswer(() =>
      wire.state.transact(ctx, { if: [{ key, absent: true }], then: [{ put: key, value: 'mine' }] }),
    );
    expect(result).toEqual({ ok: false, reason: 'compare_failed' });
    expect(await wire.value(key)).toBe('theirs');
  });

  it('detects a completed delete whose answer was lost', async () => {
    const key = `${freshPrefix()}a`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: 'x' }] });
    const before = await wire.direct.get(ctx, key);
    const result = await wire.loseAnswer(
      () =>
        wire.state.transact(ctx, {
          if: [{ key, modRevision: before!.modRevision }],
          then: [{ delete: key }],
        }),
      () => untilAnswered(async () => (await wire.value(key)) === undefined),
    );
    expect(result.ok).toBe(true);
  });

  it('repeats a write that never arrived, and writes it once', async () => {
    const key = `${freshPrefix()}a`;
    await wire.state.get(ctx, key);
    wire.proxy.holdRequests();
    const pending = wire.state.transact(ctx, {
      if: [{ key, absent: true }],
      then: [{ put: key, value: 'mine' }],
    });
    await delay(100);
    wire.proxy.dropReplies();
    wire.proxy.restore();
    expect((await pending).ok).toBe(true);
    const entry = await wire.direct.get(ctx, key);
    expect(entry?.value).toBe('mine');
    expect(entry?.modRevision).toBe(entry?.createRevision);
  });

  it('does not repeat a write that could take effect twice', async () => {
    const key = `${freshPrefix()}a`;
    await wire.state.get(ctx, key);
    wire.proxy.holdRequests();
    const pending = wire.state.transact(ctx, { if: [], then: [{ put: key, value: 'mine' }] });
    pending.catch(() => undefined);
    await delay(100);
    wire.proxy.dropReplies();
    wire.proxy.restore();
    await expect(pending).rejects.toMatchObject({ code: 'unavailable' });
    expect(await wire.value(key)).toBeUndefined();
  });

  it('loses no increment of a counter while the connection breaks again and again', async () => {
    const key = `${freshPrefix()}count`;
    await wire.direct.transact(ctx, { if: [], then: [{ put: key, value: '0 start' }] });
    const faults = { on: true };
    const breaking = (async () => {
      for (let breaks = 1; faults.on; breaks += 1) {
        // Sometimes the connection works longer, because 37 ms may be too short to connect on a busy machine.
        await delay(breaks % 20 === 0 ? 500 : 37);
        wire.proxy.dropReplies();
        await delay(11);
        wire.proxy.holdReplies();
        await delay(9);
        wire.proxy.dropReplies();
      }
    })();
    let acknowledged = 0;
    try {
      for (let index = 0; acknowledged < 40; index++) {
        const entry = await wire.state.get(ctx, key);
        const [count] = entry!.value.split(' ');
        const result = await wire.state.transact(ctx, {
          if: [{ key, modRevision: entry!.modRevision }],
          then: [{ put: key, value: `${String(Number(count) + 1)} nonce ${String(index)}` }],
        });
        if (result.ok) acknowledged++;
      }
    } finally {
      faults.on = false;
      await breaking;
      wire.proxy.restore();
    }
    expect((await wire.value(key))?.split(' ')[0]).toBe('40');
  });

  it('works again at once when the connection is restored', async () => {
    const key = `${freshPrefix()}a`;
    wire.proxy.cut();
    const failures = await Promise.allSettled(
      Array.from({ length: 10 }, () => wire.state.get(context(AbortSignal.timeout(300)), key)),
    );
    expect(failures.map(({ status }) => status)).toEqual(Array.from({ length: 10 }, () => 'rejected'));
    const write = wire.state.transact(ctx, {
      if: [{ key, absent: true }],
      then: [{ put: key, value: 'mine' }],
    });
    await delay(500);
    wire.proxy.restore();
    expect(await write).toMatchObject({ ok: true });
    expect((await wire.state.get(ctx, key))?.value).toBe('mine');
  });

  it('names the endpoints and the cause if no etcd answers', async () => {
    const nobody = createEtcdState({ endpoints: ['http://127.0.0.1:1'], log, callTimeoutMs: 1_000 });
    const error = nobody.get(ctx, '/openebs/x');
    await expect(error).rejects.toMatchObject({ code: 'unavailable' });
    await expect(error).rejects.toThrow(/etcd at http:\/\/127\.0\.0\.1:1 cannot be reached .*ECONNREFUSED/);
    const write = nobody.transact(ctx, { if: [], then: [{ put: '/openebs/x', value: 'x' }] });
    await expect(write).rejects.toMatchObject({ code: 'unavailable' });
    for (const call of [error, write]) expect(await call.catch(findEtcdError)).toBeInstanceOf(EtcdError);
    await nobody.close();
  });

  it('reports invalid settings at the first call', async () => {
    const broken = createEtcdState({
      endpoints: ['https://127.0.0.1:1'],
      tls: { ca: Buffer.from('not a certificate'), certificate: Buffer.from('x'), key: Buffer.from('x') },
      log,
    });
    await expect(broken.get(ctx, '/openebs/x')).rejects.toMatchObject({ code: 'invalid_argument' });
    await broken.close();
    const mixed = createEtcdState({ endpoints: ['https://a:1', 'http://b:1'], log });
    await expect(mixed.get(ctx, '/openebs/x')).rejects.toMatchObject({ code: 'invalid_argument' });
    await mixed.close();
  });

  it('updates a watch after an interruption, even if the missed revisions are compacted', async () => {
    const prefix = freshPrefix();
    const mirror = createMirror();
    await wire.direct.transact(ctx, { if: [], then: [{ put: `${prefix}gone`, value: 'x' }] });
    const watch = wire.state.watch(prefix, mirror.listener);
    await until(() => mirror.known.has(`${prefix}gone`));
    wire.proxy.cut();
    await wire.direct.transact(ctx, { if: [], then: [{ delete: `${prefix}gone` }] });
    const last = await wire.direct.transact(ctx, { if: [], then: [{ put: `${prefix}new`, value: 'y' }] });
    await wire.etcd.admin('kv/compaction', { revision: String(last.ok && last.revision), physical: true });
    wire.proxy.restore();
    await until(() => mirror.known.has(`${prefix}new`));
    expect(mirror.known).toEqual(new Map([[`${prefix}new`, 'y']]));
    expect(mirror.snapshots()).toBeGreaterThan(1);
    await wire.direct.transact(ctx, { if: [], then: [{ put: `${prefix}more`, value: 'z' }] });
    await until(() => mirror.known.has(`${prefix}more`));
    watch.close();
  });
});

describe('state in etcd over a working connection', () => {
  // Not the proxy of the tests above: after a cut, gRPC can open connections that nothing uses
  // (docs/decisions/shared-state.md).
  const uncut = createFaultyConnection();

  it('uses one connection for all reads, and one for all watches', async () => {
    const prefix = freshPrefix();
    const mirrors = Array.from({ length: 20 }, createMirror);
    const watches = mirrors.map((mirror, index) =>
      uncut.state.watch(`${prefix}${String(index)}/`, mirror.listener),
    );
    await until(() => mirrors.every((mirror) => mirror.snapshots() === 1));
    await uncut.direct.transact(ctx, {
      if: [],
      then: mirrors.map((_, index) => ({ put: `${prefix}${String(index)}/a`, value: 'x' })),
    });
    await until(() => mirrors.every((mirror) => mirror.known.size === 1));
    expect(uncut.proxy.connections).toBe(2);
    for (const watch of watches) watch.close();
  });
});
