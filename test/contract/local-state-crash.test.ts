/**
 * Kills a process that stores its state in a local file. Acknowledged writes must survive, and no write may
 * survive only in part.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { FailPoint } from '../../src/lib/fail-points.js';
import { createLog } from '../../src/log.js';
import { openLocalState } from '../../src/cluster/state/local/local-state.js';
import { eventually } from '../support/eventually.js';
import { createRandom } from '../support/random.js';
import { isExhaustive } from '../support/exhaustive.js';

const KILLS = Number(process.env['STATE_KILLS'] ?? '2');
const SEED = Number(process.env['STATE_SEED'] ?? String(Date.now() % 1_000_000));
const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let home: string;
let directory: string;
let order: string;

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'openebs-crash-'));
  directory = join(home, 'state');
  order = join(home, 'order');
  mkdirSync(directory);
});

afterEach(() => {
  rmSync(home, { recursive: true });
});

interface Acknowledged {
  readonly number: number;
  readonly revision: number;
}

/**
 * Runs a writer until it is killed. Returns the last acknowledged write of each key, and the total number of
 * acknowledged writes.
 */
async function runUntilKilled(
  kill: (ready: Promise<unknown>, end: () => void, written: () => number) => Promise<void>,
) {
  const args = ['--import', 'tsx', 'test/support/state-writer.ts', directory, order];
  const writer = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  const ready = Promise.withResolvers<undefined>();
  writer.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
    ready.resolve(undefined);
  });
  const ended = once(writer, 'close');
  void ended.then(() => {
    ready.reject(new Error('the writer ended before it was ready'));
  });
  const written = () => output.match(/^ack /gm)?.length ?? 0;
  await kill(ready.promise, () => writer.kill('SIGKILL'), written);
  await ended;
  expect(writer.signalCode).toBe('SIGKILL');
  const last = new Map<string, Acknowledged>();
  const acks = [...output.matchAll(/^ack (\S+) (\d+) (\d+)$/gm)];
  for (const [, key = '', number, revision] of acks) {
    last.set(key, { number: Number(number), revision: Number(revision) });
  }
  return { last, count: acks.length };
}

/**
 * Each key must have its last acknowledged write, or the write that was in progress when the process died.
 */
async function expectNothingLost(last: ReadonlyMap<string, Acknowledged>): Promise<void> {
  const state = await openLocalState({ directory, shown: directory });
  const { entries, revision } = await state.range(ctx, '');
  await state.close();
  const found = new Map(entries.map((entry) => [entry.key, entry]));
  for (const [key, acknowledged] of last) {
    const pair = found.get(`${key}/pair`);
    const number = Number(pair?.value);
    expect([acknowledged.number, acknowledged.number + 1], key).toContain(number);
    const value = number % 7 === 6 ? undefined : `${String(number)}-${'.'.repeat(number % 700)}`;
    expect(found.get(key)?.value, key).toBe(value);
    if (number === acknowledged.number) expect(pair?.modRevision).toBe(acknowledged.revision);
    expect(revision).toBeGreaterThanOrEqual(acknowledged.revision);
  }
  // The next process has taken over what the killed one left in SQLite's log.
  expect(readdirSync(directory)).toEqual(['state']);
}

describe('state in a local file', () => {
  it(
    'keeps acknowledged writes when its process is killed at random times',
    async () => {
      console.log(`STATE_SEED=${String(SEED)} STATE_KILLS=${String(KILLS)}`);
      const random = createRandom(SEED);
      let total = 0;
      for (let round = 0; round < KILLS; round += 1) {
        const { last, count } = await runUntilKilled(async (ready, end, written) => {
          await ready;
          await delay(random.below(400));
          await eventually(() => {
            expect(written()).toBeGreaterThan(10);
          });
          end();
        });
        await expectNothingLost(last);
        total += count;
      }
      console.log(`${String(total)} acknowledged writes, 0 lost`);
      expect(total).toBeGreaterThan(KILLS * 10);
    },
    60_000 + KILLS * 5000,
  );

  const points: readonly (readonly [FailPoint, number])[] = (
    ['before state write', 'before state flush', 'after state flush'] as const
  ).flatMap((point) => (isExhaustive ? [1, 2, 9] : [2]).map((hit) => [point, hit] as const));

  it.each(points)(
    'keeps acknowledged writes when its process dies at the fail point "%s" (occurrence %i)',
    async (point, hit) => {
      for (const round of [1, 2]) {
        writeFileSync(order, JSON.stringify({ action: 'kill', point, hit }));
        // The fail point kills the writer.
        const { last } = await runUntilKilled(() => Promise.resolve());
        await expectNothingLost(last);
        expect(readdirSync(home), String(round)).toContain('order.fired');
        rmSync(join(home, 'order.fired'));
      }
    },
  );
});
