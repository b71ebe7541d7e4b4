/** What `status` and `doctor` say about an etcd member that cannot run. */
import type { ClusterMessage } from '../messages.js';
import type { MemberFailure } from '../../cluster/members/member-failure.js';
import { type Finding, wrong } from './finding.js';
import { type Advice, advice, command, commandLineOf } from '../../lib/remedy.js';

export const RECOVER = command`docker openebs cluster recover`;
export const RESTORE_STATE = advice`${command`docker openebs cluster state-backup restore FILE`} ("docker openebs cluster state-backup ls" lists them)`;
const RESTORE = advice`restore the newest state backup: ${RESTORE_STATE}`;
const STOPPED = 'attached volumes keep working, but no volume can be created, removed or attached';

/** Reports why the member of this host cannot run. Returns null if it runs, or if there is none. */
export function ownMemberFailure(cluster: ClusterMessage): Finding | null {
  const { etcd, formation } = cluster;
  const failure = formation?.failure ?? null;
  if (failure === null) return null;
  const down = (todo: string, meanwhile: string) =>
    wrong('etcd-member-down', 'this host', failure.cause, todo, meanwhile);
  const lost = (todo: Advice, meanwhile: string) =>
    wrong('etcd-data-lost', 'this host', failure.cause, todo, meanwhile);
  if (etcd.usable) return down(remedyWithMajority(failure, 'this host'), 'the other etcd members continue');
  if (!failure.isDamaged)
    return down(fixHost('this host'), `${STOPPED}. The plugin restarts etcd every few seconds`);
  if (isOnlyVoter(cluster))
    return lost(
      RESTORE,
      `${STOPPED}. No other member has the records, so the plugin leaves the data as it is`,
    );
  return lost(
    advice`start the other hosts that run etcd: the plugin then replaces this member. If a majority cannot return, run "${commandLineOf(RECOVER)}" on a host whose member works. If there is none, ${RESTORE}`,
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
