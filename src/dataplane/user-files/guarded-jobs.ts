/** Gives jobs the directories of users. */
import type { Ctx } from '../../context.js';
import type { JobMount, Jobs, SharingJobs } from '../jobs/jobs.js';
import type { UserDisk } from './disk.js';

type MountingDisk = Pick<UserDisk, 'withMount'>;

/**
 * Returns jobs that get each path of the host through `withMount`. So they also throw UntrustedLinkError.
 */
export function guardJobs(jobs: Jobs, disk: MountingDisk): Jobs {
  return {
    run: (ctx, job) => withMounts(ctx, disk, job.mounts ?? [], (mounts) => jobs.run(ctx, { ...job, mounts })),
  };
}

/** The same, also for a shared container and for each job in it. */
export function guardSharingJobs(jobs: SharingJobs, disk: MountingDisk): SharingJobs {
  return {
    ...guardJobs(jobs, disk),
    share: (ctx, container, work) =>
      withMounts(ctx, disk, container.mounts ?? [], (mounts) =>
        jobs.share(ctx, { ...container, mounts }, (shared) => work(guardJobs(shared, disk))),
      ),
  };
}

function withMounts<Result>(
  ctx: Ctx,
  disk: MountingDisk,
  mounts: readonly JobMount[],
  use: (opened: readonly JobMount[]) => Promise<Result>,
): Promise<Result> {
  const [first, ...others] = mounts;
  if (first === undefined) return use([]);
  return disk.withMount(ctx, first, (mount) =>
    withMounts(ctx, disk, others, (opened) => use([mount, ...opened])),
  );
}
