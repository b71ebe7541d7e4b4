/** Decides whether a job can run in a shared container. Pure. */
import type { Job, JobMount, SharedContainer } from './jobs.js';

/** Returns the job with the targets of the container, or null if that lacks a mount or a capability. */
export function placeIn({ capabilities = [], mounts = [] }: SharedContainer, job: Job): Job | null {
  if (job.capabilities?.some((one) => !capabilities.includes(one))) return null;
  const targets = new Map<string, string>();
  for (const wanted of job.mounts ?? []) {
    const found = mounts.find((one) => canServe(one, wanted));
    if (found === undefined) return null;
    targets.set(wanted.target, found.target);
  }
  const variables = Object.entries(job.environment ?? {});
  const environment = Object.fromEntries(
    variables.map(([name, value]) => [name, targets.get(value) ?? value]),
  );
  return { ...job, environment, mounts: [] };
}

/** A path proves nothing: its directory may have been renamed or replaced since the container has started. */
function canServe(mount: JobMount, wanted: JobMount): boolean {
  if (mount.isReadOnly && !wanted.isReadOnly) return false;
  if (wanted.followsNoLinks && !mount.followsNoLinks) return false;
  if (wanted.isVolume) return mount.isVolume === true && mount.source === wanted.source;
  const { identity } = wanted;
  return (
    identity !== undefined &&
    mount.identity?.device === identity.device &&
    mount.identity.inode === identity.inode
  );
}
