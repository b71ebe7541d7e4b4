import { afterEach, expect, it, vi } from 'vitest';
import { type StateBackupFile, StateBackups } from '../../../../src/cluster/state-backup/state-backups.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import type * as Sleep from '../../../../src/lib/sleep.js';
import { createLog } from '../../../../src/log.js';
import { stub } from '../../../support/stub.js';

vi.mock('../../../../src/lib/sleep.js', async (original) => ({
  ...(await original<typeof Sleep>()),
  sleep: () => Promise.resolve(),
  sleepToNextTick(ms: number) {
    vi.setSystemTime(Date.now() + ms - (Date.now() % ms));
    return Promise.resolve();
  },
}));

afterEach(() => {
  vi.useRealTimers();
});

it.each([10, 60, 300])(
  'a host makes a state backup every %i s, although each takes time',
  async (seconds) => {
    vi.setSystemTime(0);
    const ended = new AbortController();
    const backups = new StateBackups({
      paths: createHostPaths('/nowhere', '/mnt'),
      read: vi.fn(),
      everyMs: seconds * 1000,
      keep: 3,
    });
    const begunAt: number[] = [];
    const files: StateBackupFile[] = [];
    vi.spyOn(backups, 'list').mockResolvedValue(files);
    vi.spyOn(backups, 'make').mockImplementation(() => {
      if (begunAt.push(Date.now() / 1000) === 3) ended.abort();
      vi.setSystemTime(Date.now() + 100);
      files.push(stub<StateBackupFile>({ createdAt: new Date().toISOString() }));
      return Promise.resolve('');
    });
    await backups.run({ log: createLog('silent'), signal: ended.signal, requestId: 'test' });
    expect(begunAt).toEqual([0, seconds, 2 * seconds]);
  },
);
