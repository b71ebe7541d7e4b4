/** An etcd behind a proxy that can hold or lose data. All tests of a file or suite share it. */
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll } from 'vitest';
import { createLog } from '../../src/log.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import type { State } from '../../src/cluster/state/state.js';
import { startEtcd, type TestEtcd } from '../support/etcd.js';
import { createTcpProxy, type TcpProxy } from '../support/tcp-proxy.js';
import { context } from './state-contract.js';

export const log = createLog('silent');
export const ctx = context();

export interface FaultyConnection {
  readonly etcd: TestEtcd;
  readonly proxy: TcpProxy;
  /** Connected through the proxy. */
  readonly state: State;
  readonly direct: State;
  /**
   * Makes a call whose answer from etcd is lost. `meanwhile` runs between the answer of etcd and the end of
   * the connection.
   */
  loseAnswer<T>(call: () => Promise<T>, meanwhile?: () => Promise<unknown>): Promise<T>;
  /** The value in etcd, read without the proxy. */
  value(key: string): Promise<string | undefined>;
}

export function createFaultyConnection(): FaultyConnection {
  let etcd: TestEtcd;
  let proxy: TcpProxy;
  let state: State;
  let direct: State;
  beforeAll(async () => {
    etcd = await startEtcd();
    proxy = await createTcpProxy(etcd.port);
    state = createEtcdState({ endpoints: [`http://127.0.0.1:${String(proxy.port)}`], log });
    direct = createEtcdState({ endpoints: [etcd.endpoint], log });
  }, 60_000);
  afterAll(async () => {
    await state.close();
    await direct.close();
    await proxy[Symbol.asyncDispose]();
    await etcd[Symbol.asyncDispose]();
  });
  return {
    get etcd() {
      return etcd;
    },
    get proxy() {
      return proxy;
    },
    get state() {
      return state;
    },
    get direct() {
      return direct;
    },
    async loseAnswer(call, meanwhile) {
      await state.get(ctx, '/openebs/connect-first');
      proxy.holdReplies();
      const held = proxy.heldReply();
      const pending = call();
      pending.catch(() => undefined);
      await held;
      await meanwhile?.();
      proxy.dropReplies();
      return pending;
    },
    value: async (key) => (await direct.get(ctx, key))?.value,
  };
}

/** Like `until`, for an asynchronous condition. */
export async function untilAnswered(holds: () => Promise<boolean>): Promise<void> {
  while (!(await holds())) await delay(10);
}
