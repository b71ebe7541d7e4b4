import { expect, it } from 'vitest';
import { withFullDiskHint } from '../../../../src/cluster/own-cluster.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { AppError, type ErrorCode } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';
import { createMemoryState } from '../../../fakes/memory-state.js';
import type { State } from '../../../../src/cluster/state/state.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const MIB = 2 ** 20;

function failing(code: ErrorCode): State {
  const fail = () => Promise.reject(new AppError(code, 'etcd at X cannot be reached'));
  return { ...createMemoryState(), get: fail, range: fail, transact: fail, lease: fail };
}

/** The error of each operation. */
async function errorsOf(code: ErrorCode, freeBytes: () => Promise<number>): Promise<string[]> {
  const state = withFullDiskHint(failing(code), createHostPaths('/host', '/mnt'), freeBytes);
  const calls = [
    state.get(ctx, 'k'),
    state.range(ctx, 'k'),
    state.transact(ctx, { if: [], then: [] }),
    state.lease(ctx, 5000),
  ];
  return Promise.all(
    calls.map((call) =>
      call.then(
        () => 'no failure',
        (reason: unknown) => AppError.from(reason).code + ': ' + AppError.from(reason).message,
      ),
    ),
  );
}

it('if etcd does not answer and the disk is full, the error names the full disk as the cause and keeps its code', async () => {
  for (const code of ['unavailable', 'deadline_exceeded'] as const) {
    const errors = await errorsOf(code, () => Promise.resolve(63 * MIB));
    const text = `${code}: etcd at X cannot be reached (the disk of this host is full: free some space at `;
    for (const error of errors)
      expect(error).toContain(`${text}/var/lib/openebs/etcd, where less than 64 MiB are left)`);
  }
});

it('errors do not mention the disk if it has space, if it cannot be checked, or if they have another cause', async () => {
  const bare = (code: ErrorCode) => Array.from({ length: 4 }, () => `${code}: etcd at X cannot be reached`);
  expect(await errorsOf('unavailable', () => Promise.resolve(64 * MIB))).toEqual(bare('unavailable'));
  expect(await errorsOf('unavailable', () => Promise.reject(new Error('gone')))).toEqual(bare('unavailable'));
  expect(await errorsOf('conflict', () => Promise.resolve(0))).toEqual(bare('conflict'));
});
