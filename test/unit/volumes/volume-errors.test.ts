import { describe, expect, it } from 'vitest';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import { renameProblem } from '../../../src/app/startup/node-identity.js';
import { mountFailure } from '../../../src/volumes/volume-errors.js';

const caller = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const attempt = { name: 'db', timeoutMs: 25_000, problem: null };

it.each([
  [
    new AppError('deadline_exceeded', 'its target is not up'),
    null,
    /db could not be mounted within 25 s: its target/,
  ],
  [
    new DOMException('The operation was aborted due to timeout', 'TimeoutError'),
    null,
    /db could not be mounted within 25 s: this host did not finish in time/,
  ],
  [
    new DOMException('The operation was aborted due to timeout', 'TimeoutError'),
    'no port',
    /db .* within 25 s: no port$/,
  ],
])('a timeout names the volume, the time and the reason', (reason, problem, text) => {
  const failure = mountFailure(reason, caller, { ...attempt, problem });
  expect(failure.code).toBe('deadline_exceeded');
  expect(failure.message).toMatch(text);
});

it('any other failure keeps its code and message', () => {
  const failure = mountFailure(new AppError('conflict', 'the port is taken'), caller, attempt);
  expect(failure.code).toBe('conflict');
  expect(failure.message).toBe('the port is taken');
});

function check(names: readonly string[], complete = true, dataPlane = false) {
  const records = { complete, volumesOn: (node: string) => (node === 'old' ? [...names] : []) };
  return renameProblem(records, {
    former: 'old',
    node: 'new',
    hasDataPlane: () => Promise.resolve(dataPlane),
  });
}

describe('a changed NODE_ID', () => {
  it('is accepted if no record uses the former ID', async () => {
    expect(await check([])).toBeNull();
    expect(await check([], true, true)).toBeNull();
  });

  it('is rejected with both IDs, the volumes and the commands to set it back', async () => {
    const text = (await check(['a', 'b', 'c', 'd', 'e', 'f', 'g']))?.message;
    expect(text).toContain('NODE_ID is "new"');
    expect(text).toContain('volumes (a, b, c, d, e and 2 more) use its former ID "old"');
    expect(text).toContain('docker plugin set openebs NODE_ID=old');
  });

  it('is rejected while the records are incomplete if this host has data or containers of a volume', async () => {
    expect((await check([], false, true))?.message).toContain('volumes use its former ID "old"');
    expect(await check([], false, false)).toBeNull();
  });
});
