/**
 * Writes to the local state in a directory as fast as possible, until a test kills it. After each
 * acknowledged write it prints `ack KEY NUMBER REVISION`. Arguments: directory, fail-point file.
 */
import { armFailPoints } from '../../src/lib/fail-points.js';
import { createLog } from '../../src/log.js';
import { openLocalState } from '../../src/cluster/state/local/local-state.js';
import { say } from './say.js';

const [, , directory = '', points] = process.argv;
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'writer' };
const state = await openLocalState({ directory, shown: directory });
const from = (await state.range(ctx, '')).revision;
armFailPoints(points);
say('ready');

async function write(key: string): Promise<never> {
  for (let number = from; ; number += 1) {
    const value = `${String(number)}-${'.'.repeat(number % 700)}`;
    const operation = number % 7 === 6 ? { delete: key } : { put: key, value };
    // The second key shows whether a transaction was applied as a whole.
    const pair = { put: `${key}/pair`, value: String(number) };
    const result = await state.transact(ctx, { if: [], then: [operation, pair] });
    if (!result.ok) throw new Error('a write without comparison failed');
    say(`ack ${key} ${String(number)} ${String(result.revision)}`);
  }
}

await Promise.all(Array.from({ length: 6 }, (_, index) => write(`/key${String(index)}`)));
