/** Parsers in a real worker process. Each start of one costs time, so the tests share them. */
import { existsSync } from 'node:fs';
import { expect, it } from 'vitest';
import { IsolatedModule } from '../../src/lib/isolated-module.js';
import { ctx } from '../fakes/volume-host.js';
import type * as greedy from '../support/greedy-functions.js';

const MODULE = new URL('../support/greedy-functions', import.meta.url);
const OVER_LIMIT = { code: 'invalid_argument' };

it('stops an endless call, serves the next caller, and does not run the same call again', async () => {
  const module = new IsolatedModule<typeof greedy>(MODULE, { cpuMs: 200 });
  const first = await module.call(ctx, 'processId', ['first']);
  const meter = { usedMs: 0 };
  const endless = expect(module.call(ctx, 'spin', [], meter)).rejects.toMatchObject(OVER_LIMIT);
  const second = await module.call(ctx, 'processId', ['second']);
  await endless;
  expect(second).not.toBe(first);
  await expect(module.call(ctx, 'spin', [], meter)).rejects.toMatchObject(OVER_LIMIT);
  expect(meter.usedMs).toBe(400);
  expect(await module.call(ctx, 'processId', ['third'])).toBe(second);
  expect(await module.call(ctx, 'processId', ['first'])).toBe(first);
});

it('limits results, depth and memory, and passes on no message of a library', async () => {
  const module = new IsolatedModule<typeof greedy>(MODULE, { resultBytes: 1024, cpuMs: 60_000 });
  expect(await module.call(ctx, 'repeat', [1000])).toHaveLength(1000);
  await expect(module.call(ctx, 'repeat', [1025])).rejects.toMatchObject(OVER_LIMIT);
  await expect(module.call(ctx, 'recurse', [])).rejects.toMatchObject(OVER_LIMIT);
  await expect(module.call(ctx, 'quoteSecret', [])).rejects.toMatchObject({ message: 'it is invalid' });
  await expect(module.call(ctx, 'fillMemory', [])).rejects.toThrow('256 MiB');
});

it('does not blame the file for a process that has ended, and keeps no idle process', async () => {
  const module = new IsolatedModule<typeof greedy>(MODULE, { idleMs: 0 });
  await expect(module.call(ctx, 'exit', [])).rejects.toMatchObject({ code: 'unavailable' });
  const pid = await module.call(ctx, 'processId', ['']);
  await expect.poll(() => existsSync(`/proc/${String(pid)}`)).toBe(false);
});
