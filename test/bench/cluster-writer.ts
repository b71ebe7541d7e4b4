/**
 * A process on a lab host that writes one numbered record every 10 ms, and prints the outcome of each write.
 * On SIGTERM it starts no more writes, and ends when all have finished.
 *
 * product: writes with the plugin's client, which uses any member, retries, and reads back uncertain writes
 * plain:   the yardstick, one HTTP request per record to etcd's gateway, to each member in turn,
 *          without retries
 *
 * Arguments: product or plain, folder of the compiled sources, folder of the certificates, prefix of the
 * keys, endpoints.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:https';
import { createRequire } from 'node:module';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import type * as Etcd3 from 'etcd3';
import type * as EtcdState from '../../src/cluster/state/etcd/etcd-state.js';
import { say } from '../support/say.js';

/** The outcome of a write. Times are in milliseconds of the machine's monotonic clock. */
export interface WriteOutcome {
  readonly key: string;
  readonly nonce: string;
  readonly began: number;
  readonly ended: number;
  /** Empty if the write was acknowledged. */
  readonly error: string;
  /** How often the write was sent, and how often the client read back whether it had been carried out. */
  readonly sent: number;
  readonly readBack: number;
}

type Write = (key: string, nonce: string) => Promise<void>;

const EVERY_MS = process.env['BENCH'] === 'short' ? 50 : 10;
const [kind, dist = '', certificates = '', prefix = '', ...endpoints] = process.argv.slice(2);
const read = (name: string) => readFileSync(`${certificates}/${name}`);
const tls = { ca: read('ca.crt'), certificate: read('client.crt'), key: read('client.key') };
const currentCount = new AsyncLocalStorage<{ sent: number; readBack: number }>();
const nowMs = () => Number(process.hrtime.bigint()) / 1e6;

/** Counts the requests in the library etcd3, because the client of the plugin does not report them. */
async function throughProduct(): Promise<Write> {
  const { createEtcdState } = (await import(`${dist}/cluster/state/etcd/etcd-state.js`)) as typeof EtcdState;
  const { KVClient } = createRequire(`${dist}/main.js`)('etcd3') as typeof Etcd3;
  // oxlint-disable-next-line typescript/unbound-method -- called below with its own client
  const { txn } = KVClient.prototype;
  KVClient.prototype.txn = function (sent, options) {
    const count = currentCount.getStore();
    if (count) count[sent.compare ? 'sent' : 'readBack'] += 1;
    return txn.call(this, sent, options);
  };
  const ignore = () => undefined;
  // The cast is safe: the client uses only these methods of a log.
  const log = { debug: ignore, info: ignore, warn: ignore, error: ignore } as never;
  const state = createEtcdState({ endpoints, tls: { ...tls, serverName: 'localhost' }, log });
  const ctx = { log, signal: new AbortController().signal, requestId: 'bench' };
  return async (key, nonce) => {
    const done = await state.transact(ctx, {
      if: [{ key, absent: true }],
      then: [{ put: key, value: nonce }],
    });
    if (!done.ok) throw new Error(`another program has written ${key}`);
  };
}

const PLAIN_TIMEOUT_MS = 5000;

function throughGateway(): Write {
  const agent = new Agent({ keepAlive: true, ca: tls.ca, cert: tls.certificate, key: tls.key });
  let round = 0;
  const base64 = (text: string) => Buffer.from(text).toString('base64');
  return (key, nonce) =>
    new Promise((resolve, reject) => {
      const url = `${endpoints[(round += 1) % endpoints.length] ?? ''}/v3/kv/put`;
      const call = request(url, { method: 'POST', agent, timeout: PLAIN_TIMEOUT_MS }, (answer) => {
        answer.resume();
        if (answer.statusCode === 200) answer.on('end', resolve);
        else reject(new Error(`status ${String(answer.statusCode)}`));
      });
      call.on('timeout', () => call.destroy(new Error('no answer')));
      call.on('error', reject);
      call.end(JSON.stringify({ key: base64(key), value: base64(nonce) }));
    });
}

async function writeRecord(write: Write, number: number): Promise<void> {
  const key = `${prefix}${String(number).padStart(6, '0')}`;
  const nonce = randomUUID();
  const count = { sent: 0, readBack: 0 };
  const began = nowMs();
  const error = await currentCount
    .run(count, () => write(key, nonce))
    .then(
      () => '',
      (reason: unknown) => String(reason),
    );
  const outcome: WriteOutcome = { key, nonce, began, ended: nowMs(), error, ...count };
  say(JSON.stringify(outcome));
}

const write = kind === 'product' ? await throughProduct() : throughGateway();
const stopping = new AbortController();
process.on('SIGTERM', () => {
  stopping.abort();
});
const writes: Promise<void>[] = [];
const start = nowMs();
for (let number = 0; !stopping.signal.aborted; number += 1) {
  await sleep(Math.max(0, start + number * EVERY_MS - nowMs()));
  // Timers run before incoming data. On a busy machine, new writes alone would leave no time to read answers.
  await setImmediate();
  writes.push(writeRecord(write, number));
}
await Promise.all(writes);
process.exit(0);
