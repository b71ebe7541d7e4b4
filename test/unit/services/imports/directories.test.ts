/** How `JobDirectories` runs its jobs, and reads their ends. The contract suite has what the jobs do. */
import { expect, it } from 'vitest';
import type { Job } from '../../../../src/dataplane/jobs/jobs.js';
import { AppError } from '../../../../src/errors.js';
import {
  type CopyPair,
  type Directories,
  JobDirectories,
} from '../../../../src/services/imports/directories.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const pair: CopyPair = { from: { directory: '/srv/db', identity: '1', volume: undefined }, to: '/mnt/copy' };
const rename = { from: '/srv/db', to: '/srv/old' };
const copy = (directories: Directories, what = pair) => directories.copy(ctx, what, 'times', () => undefined);

function endingWith(code: number, jobs: Job[] = []): Directories {
  const run = (_ctx: unknown, job: Job) => {
    jobs.push(job);
    return Promise.resolve({ code, errors: [] });
  };
  return new JobDirectories(stub({ run }), stub({}), 'op');
}

const calls: Record<
  Exclude<keyof Directories, 'inSeries' | 'create' | 'hidingPlaceOf' | 'hide' | 'rename' | 'syncVolumes'>,
  (directories: Directories) => Promise<unknown>
> = {
  inspect: (one) => one.inspect(ctx, '/srv/db'),
  measure: (one) => one.measure(ctx, '/srv/db'),
  copy,
  compare: (one) => one.compare(ctx, pair, 'times'),
  flush: (one) => one.flush(ctx, '/srv/db'),
  discard: (one) => one.discard(ctx, '/srv/db'),
  setAside: (one) => one.setAside(ctx, rename),
  putBack: (one) => one.putBack(ctx, rename),
};

it.each(Object.entries(calls))('%s fails if its job fails or cannot start', async (_name, call) => {
  await expect(call(endingWith(1))).rejects.toMatchObject({ code: 'conflict' });
  const failure = new AppError('unavailable', 'the engine does not answer');
  await expect(
    call(new JobDirectories(stub({ run: () => Promise.reject(failure) }), stub({}), 'op')),
  ).rejects.toBe(failure);
});

it('lets files vanish during a copy, but not during a comparison', async () => {
  await copy(endingWith(24));
  expect(await calls.compare(endingWith(24))).not.toBeNull();
});

it('copies no directory into itself', async () => {
  await expect(copy(endingWith(0), { ...pair, to: '/srv/db/mnt' })).rejects.toMatchObject({
    code: 'conflict',
  });
  await copy(endingWith(0), { ...pair, to: '/srv/db2' });
});

it('can write only to the copy, and holds the volume that it reads', async () => {
  const jobs: Job[] = [];
  const directories = endingWith(0, jobs);
  await copy(directories, { ...pair, from: { ...pair.from, volume: 'db' } });
  await copy(directories, {
    ...pair,
    from: { directory: 'db', identity: '', volume: 'db', isVolumeItself: true },
  });
  await calls.compare(directories);
  const original = { source: '/srv/db', isReadOnly: true };
  const volume = { source: 'db', isReadOnly: true, isVolume: true };
  const written = { source: '/mnt/copy', isReadOnly: false };
  expect(jobs.map(({ mounts }) => mounts)).toMatchObject([
    [original, written, volume],
    [volume, written],
    [original, { ...written, isReadOnly: true }],
  ]);
  expect(jobs[0]?.mounts?.[0]?.isVolume).toBeUndefined();
  expect(jobs[1]?.command.join(' ')).not.toContain('stat');
});

it.each(['inspect', 'measure', 'flush'] as const)('%s cannot write to the directory', async (name) => {
  const jobs: Job[] = [];
  await expect(calls[name](endingWith(1, jobs))).rejects.toThrow();
  expect(jobs).toMatchObject([{ mounts: [{ isReadOnly: true }] }]);
});

it('gives jobs other names only while they run side by side', async () => {
  const jobs: Job[] = [];
  const directories = endingWith(0, jobs);
  await Promise.all([copy(directories), copy(directories)]);
  await copy(directories);
  expect(jobs.map(({ name }) => name)).toEqual(['import-op', 'import-op-2', 'import-op']);
});
