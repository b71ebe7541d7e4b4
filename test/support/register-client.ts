/**
 * Reads, writes and swaps one register in etcd with the product's client. It prints a line before and after
 * each call, so that the output also shows unfinished calls if the process is killed. Times are microseconds
 * of the kernel's clock, which all hosts share. After SIGTERM it finishes its current calls and exits.
 *
 * Arguments: name, prefix of its keys, folder with the certificates, and the URLs of etcd. The register is
 * `PREFIXregister`. The process has two clients. The second one also stores each of its values below
 * `PREFIXlog/`, in the same transaction.
 */
import { setTimeout as delay } from 'node:timers/promises';
import { AppError, hasCode } from '../../src/errors.js';
import type { Comparison } from '../../src/cluster/state/state.js';
import { createRandom } from './random.js';
import { connectToOwn } from './own-client.js';
import type { CallStart, CallEnd } from './register.js';
import { say } from './say.js';

const [, , name = '', prefix = '', certificates = '', ...endpoints] = process.argv;
const { ctx, state } = connectToOwn(name, certificates, endpoints);
const key = `${prefix}register`;
const PAUSE_MS = 25;

const now = (): number => Number(process.hrtime.bigint() / 1000n);
const tell = (line: CallStart | CallEnd): void => {
  say(JSON.stringify(line));
};

let stopping = false;
process.once('SIGTERM', () => {
  stopping = true;
});

interface Known {
  readonly value: string;
  readonly revision: number;
}

/** After these errors the outcome of a call is unknown. After any other error the call had no effect. */
const unknownOutcome = ['unavailable', 'deadline_exceeded', 'canceled'] as const;

async function run(client: string, hasLog: boolean): Promise<void> {
  const random = createRandom(Buffer.from(client).reduce((sum, byte) => sum * 31 + byte, 7));
  const last: { known: Known | null } = { known: null };

  async function read(number: number): Promise<void> {
    tell({ client, number, kind: 'read', begin: now() });
    const entry = await state.get(ctx, key);
    last.known = entry && { value: entry.value, revision: entry.modRevision };
    tell({ client, number, end: now(), outcome: 'ok', value: entry?.value ?? null });
  }

  async function put(number: number, expected: Known | null): Promise<void> {
    const value = `${client}-${String(number)}`;
    const kind = expected ? 'swap' : 'write';
    // Compares sometimes the revision and sometimes the value: after a lost reply, the client can resend only
    // the first kind.
    const compare: Comparison[] = expected
      ? [number % 2 === 0 ? { key, modRevision: expected.revision } : { key, value: expected.value }]
      : [];
    tell({ client, number, kind, value, expected: expected?.value ?? null, begin: now() });
    const log = hasLog ? [{ put: `${prefix}log/${value}`, value }] : [];
    const result = await state.transact(ctx, { if: compare, then: [{ put: key, value }, ...log] });
    last.known = result.ok ? { value, revision: result.revision } : null;
    tell({ client, number, end: now(), outcome: result.ok ? 'ok' : 'differed' });
  }

  for (let number = 0; !stopping; number += 1) {
    const kind = random.below(5);
    try {
      if (kind === 4) await put(number, null);
      else await (kind < 2 || last.known === null ? read(number) : put(number, last.known));
    } catch (reason) {
      const error = AppError.from(reason);
      const outcome = hasCode(error, ...unknownOutcome) ? 'unknown' : 'failed';
      tell({ client, number, end: now(), outcome, why: `${error.code}: ${error.message}` });
    }
    await delay(PAUSE_MS);
  }
}

// The product's client does not keep the process alive.
const alive = setInterval(() => undefined, 60_000);
await Promise.all([run(`${name}1`, false), run(`${name}2`, true)]);
await state.close();
clearInterval(alive);
