/**
 * Sends the keys that are read in one turn of the event loop in one request. A project with 40 volumes reads
 * as many keys at once, and a request costs this process far more than a key.
 *
 * Each read stays linearizable, because it joins only a request that has not been sent. Each also keeps its
 * own time limit and retries (client.ts).
 */
import { setImmediate as yieldToEventLoop } from 'node:timers/promises';
import type { Etcd3, ITxnResponse } from 'etcd3';
import { AppError } from '../../../errors.js';
import type { StateSnapshot } from '../state.js';
import { maxOperations } from '../transaction.js';
import type { CallOptions } from './client.js';
import { toEntry } from './codec.js';

interface Request {
  readonly etcd: Etcd3;
  readonly keys: string[];
  readonly answer: Promise<ITxnResponse>;
}

export class JointReads {
  #next: Request | null = null;

  /** Returns a snapshot for each key, all of one revision. */
  async read(etcd: Etcd3, options: CallOptions, keys: readonly string[]): Promise<StateSnapshot[]> {
    const next = this.#next;
    const fits = next?.etcd === etcd && next.keys.length + keys.length <= maxOperations;
    const request = fits ? next : this.#open(etcd, options);
    for (const key of keys) if (!request.keys.includes(key)) request.keys.push(key);

    const { header, responses } = await request.answer;
    const revision = Number(header.revision);
    return keys.map((key) => {
      const response = responses[request.keys.indexOf(key)];
      // No entries would mean that the key does not exist.
      if (response === undefined)
        throw new AppError('unavailable', `the answer of etcd lacks the key ${key}`);
      return { entries: response.response_range.kvs.map(toEntry), revision };
    });
  }

  #open(etcd: Etcd3, options: CallOptions): Request {
    const keys: string[] = [];
    const answer = yieldToEventLoop().then(() => {
      if (this.#next?.keys === keys) this.#next = null;
      const success = keys.map((key) => ({ request_range: { key: Buffer.from(key) } }));
      return etcd.kv.txn({ success }, options);
    });
    this.#next = { etcd, keys, answer };
    return this.#next;
  }
}
