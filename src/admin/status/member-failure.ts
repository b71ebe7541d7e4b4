/** What `status` and `doctor` say about an etcd member that cannot run. */
import type { ClusterMessage } from '../messages.js';
import type { MemberFailure } from '../../cluster/members/member-failure.js';
import { type Finding, wrong } from './finding.js';

const RESTORE =
  'restore the newest state backup: docker openebs cluster state-backup restore FILE ("docker openebs cluster state-backup ls" lists them)';
const STOPPED = 'attached volumes keep working, but no volume can be created, removed or attached';

/** Reports why the member of this host cannot run. Returns null if it runs, or if there is none. */
export function ownMemberFailure(cluster: ClusterMessage): Finding | null {
  const { etcd, formation } = cluster;
  const failure = formation?.failure ?? null;
  if (failure === null) return null;
  const found = (todo: string, meanwhile: string) => wrong('this host', failure.cause, todo, meanwhile);
  if (etcd.usable) return found(remedyWithMajority(failure, 'this host'), 'the other etcd members continue');
  if (!failure.isDamaged)
    return found(fixHost('this host'), `${STOPPED}. The plugin restarts etcd every few seconds`);
  if (isOnlyVoter(cluster))
    return found(
      RESTORE,
      `${STOPPED}. No other member has the records, so the plugin leaves the data as it is`,
    );
  return found(
    'start the other hosts that run etcd: the plugin then replaces this member. If a majority cannot return, run ' +
      `"docker openebs cluster recover" on a host whose member works. If there is none, ${RESTORE}`,
    `${STOPPED}. The plugin replaces a member only while most members answer`,
  );
}

/** Tells whether this host runs the only voter, according to the last member list that it has seen. */
export function isOnlyVoter({ etcd, formation }: ClusterMessage): boolean {
  const own = formation?.advertise ?? null;
  return (
    own === null || etcd.endpoints.every((url) => url.includes(`//${own}:`) || url.includes(`//[${own}]:`))
  );
}

/**
 * Says what to do about a failed member while etcd still has its majority.
 * @param host `this host`, or `host NAME`
 */
export function remedyWithMajority({ isDamaged }: MemberFailure, host: string): string {
  return isDamaged
    ? 'nothing: the plugin replaces the member, and copies the records from the other members'
    : fixHost(host);
}

function fixHost(host: string): string {
  return `fix this on ${host}: its member then continues automatically. For details: docker logs openebs-etcd`;
}
