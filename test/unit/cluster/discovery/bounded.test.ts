import { describe, expect, it } from 'vitest';
import { createBoundedDiscovery } from '../../../../src/cluster/discovery/discovery.js';
import type { Address } from '../../../../src/cluster/link/link.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const search = (find: (ctx: Ctx) => Promise<readonly Address[]>) =>
  createBoundedDiscovery({ name: 'x', remedy: 'check it', find }, 30);

describe('a bounded search', () => {
  it('times out even if the search ignores its signal', async () => {
    await expect(search(() => new Promise(() => undefined)).find(ctx)).rejects.toMatchObject({
      code: 'unavailable',
      message: 'discovery x: no answer within 0.03 s: check it',
    });
  });

  it('reports the timeout, whatever error the search throws', async () => {
    const late = search(async ({ signal }) => {
      await new Promise((resolve) => {
        signal.addEventListener('abort', resolve);
      });
      throw new TypeError('aborted somewhere');
    });
    await expect(late.find(ctx)).rejects.toMatchObject({
      message: expect.stringContaining('no answer within') as string,
    });
  });

  it('translates all errors to AppErrors with the name of the discovery', async () => {
    const failing = [
      search(() => Promise.reject(new TypeError('boom'))),
      search(() => {
        throw new TypeError('boom');
      }),
    ];
    for (const one of failing)
      await expect(one.find(ctx)).rejects.toMatchObject({
        code: 'unavailable',
        message: 'discovery x: boom',
      });
    const wrong = search(() => Promise.reject(new AppError('invalid_argument', 'never')));
    await expect(wrong.find(ctx)).rejects.toMatchObject({
      code: 'invalid_argument',
      message: 'discovery x: never',
    });
  });

  it('removes duplicates and keeps the order', async () => {
    const [a, b] = [
      { host: 'a', port: 1 },
      { host: 'a', port: 2 },
    ];
    expect(await search(() => Promise.resolve([b, a, b])).find(ctx)).toEqual([b, a]);
  });
});
