/** Gives jobs the directories of users. */
import type { Ctx } from '../../context.js';
import type { Job, JobEnd, JobMount, Jobs } from '../jobs/jobs.js';
import type { UserDisk } from './disk.js';

/**
 * Returns jobs that get each path of the host through `withMount`. So they also throw UntrustedLinkError.
 */
export function guardJobs(jobs: Jobs, disk: Pick<UserDisk, 'withMount'>): Jobs {
  const run = (ctx: Ctx, job: Job, opened: readonly JobMount[]): Promise<JobEnd> => {
    const next = job.mounts?.[opened.length];
    if (next === undefined) return jobs.run(ctx, { ...job, mounts: opened });
    return disk.withMount(ctx, next, (mount) => run(ctx, job, [...opened, mount]));
  };
  return { run: (ctx, job) => run(ctx, job, []) };
}
