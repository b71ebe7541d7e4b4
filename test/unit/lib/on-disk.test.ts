import { expect, it, onTestFinished, vi } from 'vitest';
import { onDisk } from '../../../src/lib/on-disk.js';

const never = () => Promise.withResolvers<undefined>();

it('rejects further calls to a disk that does not answer, until it answers again', async () => {
  const blocked = never();
  await expect(onDisk('disk a', () => blocked.promise, 20)).rejects.toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('disk a does not answer') as string,
  });
  let started = 0;
  const count = () => Promise.resolve((started += 1));
  await expect(onDisk('disk a', count, 20)).rejects.toThrow('disk a does not answer');
  expect(started).toBe(0);
  expect(await onDisk('disk b', count, 20)).toBe(1);
  blocked.resolve(undefined);
  await blocked.promise;
  expect(await onDisk('disk a', count, 20)).toBe(2);
});

it('passes on the error of a call', async () => {
  await expect(onDisk('disk c', () => Promise.reject(new Error('no space')))).rejects.toThrow('no space');
});

it('waits for a call as long as it advances', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const [call, rejected] = [never(), vi.fn()];
  let advance: () => void = () => undefined;
  const operation = (given: () => void) => {
    advance = given;
    return call.promise;
  };
  void onDisk('disk d', operation, 1000).catch(rejected);
  for (let step = 0; step < 10; step += 1) {
    advance();
    await vi.advanceTimersByTimeAsync(900);
  }
  expect(rejected).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(2000);
  expect(rejected).toHaveBeenCalledOnce();
  call.resolve(undefined);
});
