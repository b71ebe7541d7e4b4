import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { KeyedMutex } from '../../../src/lib/keyed-mutex.js';

const never = new AbortController().signal;

/** An operation that runs until it is released, and reports when it has begun. */
function held() {
  const begun = Promise.withResolvers<undefined>();
  const release = Promise.withResolvers<undefined>();
  const operation = async () => {
    begun.resolve(undefined);
    await release.promise;
  };
  return { operation, begun: begun.promise, release: release.resolve as () => void };
}

const ticks = async (count = 5) => {
  for (let tick = 0; tick < count; tick++) await new Promise((resolve) => setImmediate(resolve));
};

describe('a keyed mutex', () => {
  it('runs operations of one key one after the other, in order of arrival', async () => {
    const mutex = new KeyedMutex();
    const seen: string[] = [];
    const operation = (name: string) => async () => {
      seen.push(`${name} begins`);
      await ticks(2);
      seen.push(`${name} ends`);
    };
    await Promise.all(['a', 'b', 'c'].map((name) => mutex.run('db', never, operation(name))));
    expect(seen).toEqual(['a begins', 'a ends', 'b begins', 'b ends', 'c begins', 'c ends']);
  });

  it('runs operations of different keys concurrently', async () => {
    const mutex = new KeyedMutex();
    const one = held();
    const other = held();
    const both = [mutex.run('one', never, one.operation), mutex.run('other', never, other.operation)];
    await Promise.all([one.begun, other.begun]);
    one.release();
    other.release();
    await Promise.all(both);
  });

  it('returns results and errors, and continues after an error', async () => {
    const mutex = new KeyedMutex();
    const failing = mutex.run('db', never, () => Promise.reject(new Error('no')));
    const after = mutex.run('db', never, () => Promise.resolve(7));
    await expect(failing).rejects.toThrow('no');
    await expect(after).resolves.toBe(7);
  });

  it('rejects a canceled call at once, and never runs its operation', async () => {
    const mutex = new KeyedMutex();
    const first = held();
    const holding = mutex.run('db', never, first.operation);
    const caller = new AbortController();
    let ran = false;
    const waiting = mutex.run('db', caller.signal, () => Promise.resolve((ran = true)));
    caller.abort(new Error('gone'));
    await expect(waiting).rejects.toThrow('gone');
    first.release();
    await holding;
    expect(ran).toBe(false);
  });

  it('does not run an operation that is already aborted, even if the key is free', async () => {
    let ran = false;
    const run = new KeyedMutex().run('db', AbortSignal.abort(new Error('gone')), () =>
      Promise.resolve((ran = true)),
    );
    await expect(run).rejects.toThrow('gone');
    expect(ran).toBe(false);
  });

  it('keeps the key locked for the running operation when a waiting call is canceled and a new one arrives', async () => {
    const mutex = new KeyedMutex();
    const first = held();
    const holding = mutex.run('db', never, first.operation);
    await first.begun;
    const caller = new AbortController();
    const waiting = mutex.run('db', caller.signal, () => Promise.resolve());
    caller.abort(new Error('gone'));
    await expect(waiting).rejects.toThrow('gone');
    await ticks();

    let overlapped = false;
    const third = mutex.run('db', never, () => Promise.resolve((overlapped = true)));
    await ticks();
    expect(overlapped).toBe(false);
    first.release();
    await holding;
    await third;
    expect(overlapped).toBe(true);
  });

  it('never runs two operations of one key at once, even if waiting calls are canceled', async () => {
    const step = fc.record({ timeout: fc.option(fc.nat(12)), work: fc.nat(6), pause: fc.nat(4) });
    await fc.assert(
      fc.asyncProperty(fc.array(step, { maxLength: 20 }), async (steps) => {
        const mutex = new KeyedMutex();
        let running = 0;
        let most = 0;
        const calls: Promise<void>[] = [];
        for (const { timeout, work, pause } of steps) {
          const giveUp = new AbortController();
          if (timeout !== null) {
            void ticks(timeout).then(() => {
              giveUp.abort(new Error('gone'));
            });
          }
          calls.push(
            mutex
              .run('db', giveUp.signal, async () => {
                most = Math.max(most, ++running);
                await ticks(work);
                running--;
              })
              .catch(() => undefined),
          );
          await ticks(pause);
        }
        await Promise.all(calls);
        expect(most).toBeLessThanOrEqual(1);
      }),
      { numRuns: 60 },
    );
  });
});
