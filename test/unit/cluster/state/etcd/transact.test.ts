import type { Etcd3 } from 'etcd3';
import { describe, expect, it } from 'vitest';
import type { Budget } from '../../../../../src/cluster/state/budget.js';
import { EtcdClient, type CallOptions } from '../../../../../src/cluster/state/etcd/client.js';
import { transact } from '../../../../../src/cluster/state/etcd/etcd-state.js';
import { createLog } from '../../../../../src/log.js';

const key = '/openebs/a';
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const claim = { if: [{ key, absent: true as const }], then: [{ put: key, value: 'mine' }] };

const lost = () => Promise.reject(new Error('14 UNAVAILABLE: Connection dropped'));
const answer = (succeeded: boolean, stored?: { value: string; revision: number }) => () =>
  Promise.resolve({
    header: { revision: '9' },
    succeeded,
    responses: [
      {
        response_range: {
          kvs: stored
            ? [
                {
                  key: Buffer.from(key),
                  value: Buffer.from(stored.value),
                  create_revision: String(stored.revision),
                  mod_revision: String(stored.revision),
                },
              ]
            : [],
        },
      },
    ],
  });

/**
 * An etcd client whose answers are given in order: a real network cannot be made to produce these orders of
 * arrival.
 */
class ScriptedClient extends EtcdClient {
  readonly answers: (() => Promise<unknown>)[];

  constructor(answers: (() => Promise<unknown>)[]) {
    super({ endpoints: ['http://scripted:1'] }, 2_000);
    this.answers = answers;
  }

  override attempt<T>(_budget: Budget, call: (etcd: Etcd3, options: CallOptions) => Promise<T>): Promise<T> {
    const next = this.answers.shift();
    if (!next) throw new Error('more calls than the script has');
    // A transaction only uses this part of a client. A fake cannot have the private members of the class.
    return call({ kv: { txn: next } } as unknown as Etcd3, {});
  }
}

describe('a transaction with an unknown outcome', () => {
  it('succeeds if the first attempt arrived just before the retry', async () => {
    const client = new ScriptedClient([
      lost,
      answer(true), // read back: nothing yet
      answer(false), // sent again: too late, because the first copy has arrived
      answer(true, { value: 'mine', revision: 7 }),
    ]);
    expect(await transact(client, ctx, claim)).toEqual({ ok: true, revision: 7 });
    expect(client.answers).toEqual([]);
  });

  it('fails if another write arrived before the retry', async () => {
    const client = new ScriptedClient([
      lost,
      answer(true),
      answer(false),
      answer(true, { value: 'theirs', revision: 7 }),
    ]);
    expect(await transact(client, ctx, claim)).toEqual({ ok: false, reason: 'compare_failed' });
    expect(client.answers).toEqual([]);
  });

  it('does not mistake an equal value of another client for its own', async () => {
    const client = new ScriptedClient([lost, answer(true, { value: 'same', revision: 7 })]);
    const shared = {
      if: [{ key, absent: true as const }],
      then: [{ put: key, value: 'same', common: true as const }],
    };
    expect(await transact(client, ctx, shared)).toEqual({ ok: false, reason: 'compare_failed' });
    expect(client.answers).toEqual([]);
  });

  const full = () =>
    Promise.reject(new Error('8 RESOURCE_EXHAUSTED: etcdserver: mvcc: database space exceeded'));

  it('fails if etcd had no space for the only attempt', async () => {
    const client = new ScriptedClient([full, answer(true)]);
    await expect(transact(client, ctx, claim)).rejects.toMatchObject({ code: 'no_space' });
  });

  it.each([
    ['there is no space', full, [answer(true)]],
    ['its lease is gone', () => Promise.reject(new Error('5 NOT_FOUND: requested lease not found')), []],
  ])(
    'has an unknown result if %s for the retry, because the first attempt could still arrive',
    async (_, fails, more) => {
      const client = new ScriptedClient([lost, answer(true), fails, ...more]);
      const ended = transact(client, ctx, claim);
      await expect(ended).rejects.toMatchObject({ code: 'unavailable' });
      await expect(ended).rejects.toThrow('it is unknown whether etcd has saved this write');
    },
  );

  it('has an unknown result if it cannot be sent twice, whatever the first error was', async () => {
    const leaderless = () => Promise.reject(new Error('14 UNAVAILABLE: etcdserver: no leader'));
    const silent = () => Promise.reject(new Error('4 DEADLINE_EXCEEDED: Deadline exceeded'));
    const client = new ScriptedClient([leaderless, silent, answer(true)]);
    const blind = { if: [], then: claim.then };
    await expect(transact(client, ctx, blind)).rejects.toMatchObject({ code: 'unavailable' });
  });

  it('is not read back if its first answer arrives', async () => {
    const client = new ScriptedClient([answer(false)]);
    expect(await transact(client, ctx, claim)).toEqual({ ok: false, reason: 'compare_failed' });
  });
});
