import { expect, it, onTestFinished, vi } from 'vitest';
import { fallbackOf } from '../../../../src/cli/dashboard/overview.js';
import { keepRecent } from '../../../../src/cli/dashboard/shared-calls.js';
import type { RepositoryView } from '../../../../src/services/backups/repositories/repository-service.js';
import { stub } from '../../../support/stub.js';

const repositories = [
  stub<RepositoryView>({ name: 'cloud', kind: 's3', url: 's3:https://web10/web1' }),
  stub<RepositoryView>({ name: 'minio', kind: 's3', url: 's3:http://WEB1.lan:9000/all' }),
  stub<RepositoryView>({ name: 'box', kind: 'sftp', url: 'sftp:me@10.0.0.1:/srv' }),
  stub<RepositoryView>({ name: 'usb', kind: 'directory', url: '/mnt' }),
];
const saved = { lastBackupAt: '2026-01-01T00:00:00Z', lastBackupIn: 'cloud' };

it.each([
  ['none', {}],
  ['server', saved],
  ['server', { ...saved, backupProblems: [{ kind: 'failed', text: '' }] }],
  ['nearby', { ...saved, lastBackupIn: 'minio' }],
  ['nearby', { ...saved, lastBackupIn: 'box' }],
  ['nearby', { ...saved, lastBackupIn: 'usb', backupRepository: 'cloud' }],
  ['unreliable', { ...saved, lastBackupIn: 'removed' }],
  ['unreliable', { ...saved, backupProblems: [{ kind: 'verification failed', text: '' }] }],
] as const)('the fallback is %s for %j', (fallback, status) => {
  expect(fallbackOf(status, { repositories }, { hostname: 'web1.example.com', address: '10.0.0.1' })).toBe(
    fallback,
  );
});

it('a slow source is asked once at a time, and delays the overview only when its last answer is too old', async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const slow = Promise.withResolvers<string>();
  const read = vi.fn<() => Promise<string>>().mockResolvedValueOnce('ok').mockReturnValue(slow.promise);
  const recent = keepRecent(read, 1000);
  expect(await recent()).toBe('ok');
  vi.advanceTimersByTime(2000);
  expect([await recent(), await recent()]).toEqual(['ok', 'ok']);
  vi.advanceTimersByTime(3000);
  const late = recent();
  slow.resolve('unreachable');
  expect(await late).toBe('unreachable');
  expect(read).toHaveBeenCalledTimes(2);
});
