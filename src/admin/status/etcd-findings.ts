/**
 * Finds problems of the etcd members: which are down, what that means for the cluster, and what the plugin
 * does about it.
 */
import type { FormationMessage, NodeMessage } from '../messages.js';
import type { MemberReport } from '../../cluster/members/formation-view.js';
import { count, few } from '../../lib/text.js';
import { namesOfNodes } from '../host-names.js';
import { span } from '../../lib/duration.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import { adviseOnSilentHost } from '../../volumes/silent-hosts.js';
import { about, type Documents, type Finding, local, note, wrong } from './finding.js';
import { diskProblemOf } from './host-findings.js';
import {
  isOnlyVoter,
  ownMemberFailure,
  RECOVER,
  remedyWithMajority,
  RESTORE_STATE,
} from './member-failure.js';
import { advice, command } from '../../lib/remedy.js';

/** The facts that several findings about the members need. */
interface Analysis {
  readonly formation: FormationMessage;
  readonly documents: Documents;
  readonly voters: readonly MemberReport[];
  /** The members that do not answer, except those that are starting. */
  readonly down: readonly MemberReport[];
  readonly nameOf: (member: MemberReport) => string;
  /** The change that the manager is making; null if there is none. */
  readonly doing: string | null;
  /** True if another host can replace a member. */
  readonly hasSpare: boolean;
}

function analyze(formation: FormationMessage, documents: Documents): Analysis {
  const { nodes } = documents.nodes;
  const { members, doing, manager } = formation;
  const nameOf = namesOfNodes(nodes);
  return {
    formation,
    documents,
    voters: members.filter(({ role }) => role === 'voter'),
    down: members.filter(({ healthy, coming }) => !healthy && coming === null),
    nameOf: ({ node, peerUrl }: MemberReport) =>
      node === null ? `at ${new URL(peerUrl).hostname}` : nameOf(node),
    doing: doing === null || manager === null ? doing : `${doing} (by ${nameOf(manager)})`,
    hasSpare: nodes.some((node) => canRunEtcd(node) && !members.some((member) => member.node === node.id)),
  };
}

/**
 * Reports alarms and the problems of members. On a host that others cannot join yet, one member is normal.
 */
export function* formationFindings(documents: Documents): Generator<Finding> {
  const { formation } = documents.cluster;
  if (formation === undefined) return;
  const how = 'find the reason: docker logs openebs-etcd';
  for (const alarm of formation.alarms)
    yield about(
      { key: alarm },
      alarms.get(alarm) ?? wrong('etcd-alarm', 'etcd', `it reports the alarm ${alarm}`, how),
    );
  const failure = ownMemberFailure(documents.cluster);
  // While etcd works, the other hosts report this failure too.
  if (failure)
    yield about({ key: `host ${namesOfNodes(documents.nodes.nodes)(documents.cluster.node)}` }, failure);
  // Without the only member, everything else fails too.
  if (!failure || !isOnlyVoter(documents.cluster)) yield* local(ownMemberFindings(formation, documents));
  yield* lossFindings(formation, documents);
  if (formation.role === 'alone') return;
  for (const { node, peerUrl } of formation.members)
    if (node === null)
      yield about(
        { key: peerUrl },
        note(
          'etcd-changing',
          'etcd',
          `its member at ${peerUrl} belongs to no host of the cluster: the plugin removes it`,
        ),
      );
  const analysis = analyze(formation, documents);
  yield* memberFindings(analysis);
  yield* voterCount(analysis);
}

/**
 * Reports a lost majority as the reason why etcd is not usable. Returns undefined if the members are not the
 * cause.
 * @param why the error that this host got
 */
export function majorityLost(documents: Documents, why: string): Finding | undefined {
  const { formation } = documents.cluster;
  if (formation === undefined || formation.role === 'alone') return undefined;
  const { voters, nameOf } = analyze(formation, documents);
  const lost = voters.filter(({ healthy }) => !healthy);
  const alive = voters.length - lost.length;
  const meanwhile =
    'attached volumes keep working, but no volume can be created, removed or attached. The plugin does not change the ' +
    'members, because it cannot distinguish a lost host from a disconnected one';
  const todo = advice`etcd continues automatically when most voters answer. Only if these hosts are permanently lost, run "${RECOVER}" on one host that still has the data`;
  if (voters.length === 0) {
    const start =
      'start the hosts that run etcd again (on those that run, "docker openebs status" shows why a member fails), and open TCP ' +
      '23790 to 23792 between all hosts';
    return wrong(
      'etcd-majority-lost',
      'etcd',
      `most of its hosts are down or unreachable: ${why}`,
      advice`${start}: ${todo}`,
      meanwhile,
    );
  }
  // If most voters answer, only this host cannot use etcd.
  if (alive >= majorityOf(voters.length)) return undefined;
  const hosts = few(lost.map(nameOf));
  const what = `the majority is lost: ${String(alive)} of ${count(voters.length, 'voter')} available; down: ${hosts}; error on this host: ${why}`;
  return wrong('etcd-majority-lost', 'etcd', what, advice`start ${hosts} again: ${todo}`, meanwhile);
}

const alarms: ReadonlyMap<string, Finding> = new Map([
  [
    'NOSPACE',
    wrong(
      'etcd-alarm',
      'etcd',
      'its storage quota is used up (NOSPACE): it rejects writes, so volumes cannot be created or mounted, and nothing is registered',
      `wait some minutes. If the alarm stays, the plugin's log on one of the hosts shows which data you can delete: ${LOG_COMMAND}`,
      'the plugin frees space in one member after the other, and then clears the alarm; reads still work',
    ),
  ],
  [
    'CORRUPT',
    wrong(
      'etcd-data-lost',
      'etcd',
      'its members have different data (CORRUPT): it rejects writes, so volumes cannot be created or mounted',
      advice`restore a state backup on a host that runs etcd: ${RESTORE_STATE}. To find the faulty member, run "docker logs openebs-etcd" on each host`,
      'the plugin does not change the members',
    ),
  ],
]);

/**
 * Reports the certificate authority if it expires in fewer days than this. Once expired, it cannot be rotated
 * while the cluster runs, because the hosts no longer trust each other.
 */
const AUTHORITY_DAYS = { note: 365, problem: 30 };

function* ownMemberFindings(
  { problem, memberRestart }: FormationMessage,
  { health, cluster: { etcd } }: Documents,
): Generator<Finding> {
  // Several tasks can fail with the same error, which the user needs to read only once.
  if (problem !== null && problem !== etcd.problem && !Object.values(health.problems).includes(problem))
    yield wrong(
      'task-failed',
      'etcd member',
      problem,
      'fix the cause that is named above',
      'the plugin retries automatically',
    );
  if (memberRestart?.failed === true)
    yield wrong(
      'etcd-restart',
      'etcd member',
      memberRestart.why,
      'find the reason: docker logs openebs-etcd. Do not go back to the previous plugin version: its etcd may reject the data',
      'the other hosts do not restart their members until this one works',
    );
  if (memberRestart?.failed === false)
    yield note(
      'etcd-restart',
      'etcd member',
      `needs a restart for a new plugin version or certificate authority, but has to wait: ${memberRestart.why}`,
      'nothing: the plugin checks again every few seconds. If the reason cannot be fixed, run "docker rm -f openebs-etcd": ' +
        'the plugin then recreates the member at once. Until that runs, etcd can lack its majority, and no volume can be created or attached',
    );
}

/** Reports a certificate authority that expires soon, and a member on this host that has lost its data. */
function* lossFindings(
  { authorityDays, role, doing, failure = null }: FormationMessage,
  { cluster: { etcd } }: Documents,
): Generator<Finding> {
  if (authorityDays < AUTHORITY_DAYS.note) {
    const what = `the certificate authority of the cluster expires in ${count(authorityDays, 'day')}: after that, the hosts no longer trust each other`;
    const finding = authorityDays < AUTHORITY_DAYS.problem ? wrong : note;
    const rotate = command`docker openebs cluster ca --rotate`;
    yield finding('ca-expiring', 'certificates', what, advice`rotate it: ${rotate}`);
  }
  if (role === 'lost' && failure === null)
    yield wrong(
      'etcd-data-lost',
      'this host',
      'its etcd member has lost its data',
      etcd.usable
        ? 'nothing: the plugin copies the data from the other members'
        : advice`bring back the disk of /var/lib/openebs, or start the hosts of the other voters. If neither is possible, restore a state backup: ${RESTORE_STATE}`,
      doing ?? 'the plugin does not start the member without its data',
    );
}

function* memberFindings(analysis: Analysis): Generator<Finding> {
  const { formation, documents, down, nameOf } = analysis;
  // The finding about the lost majority already names the members that are down.
  if (!documents.cluster.etcd.usable) return;
  const doing = formation.doing === null ? '' : `; ${formation.doing}`;
  // The member of a removed host, and a failure of this host's member, have findings of their own.
  const isReported = ({ node }: MemberReport) =>
    node === null || (node === documents.cluster.node && ownMemberFailure(documents.cluster) !== null);
  for (const member of down.filter((one) => !isReported(one))) {
    const silent = member.unreachableSeconds === null ? '' : ` for ${span(member.unreachableSeconds)}`;
    const what = `its etcd member (${member.role}) has not answered${silent}`;
    const host = `host ${nameOf(member)}`;
    const { failure } = member;
    const finding = failure
      ? wrong(
          'etcd-member-down',
          host,
          failure.cause,
          remedyWithMajority(failure, host),
          impactOf(analysis, member),
        )
      : wrong('etcd-member-down', host, what, remedyFor(analysis, member), impactOf(analysis, member));
    if (member.role === 'learner' && doing !== '') yield note('etcd-member-down', host, what + doing);
    else if (mayBeRestarting(documents, member))
      yield note('etcd-member-down', host, `${what}: it is probably restarting`);
    else yield about({ causedBy: [nameOf(member)] }, finding);
  }
  for (const member of formation.members)
    if (member.coming === 'not started')
      yield note(
        'etcd-changing',
        `host ${nameOf(member)}`,
        `its etcd member (${member.role}) has not started yet${doing}`,
      );
}

/** An upgrade, or a new certificate authority, restarts a member within this time. */
const MEMBER_RESTART_SECONDS = 30;

function mayBeRestarting({ nodes }: Documents, { failure, node, unreachableSeconds }: MemberReport): boolean {
  const isHostUp = nodes.nodes.some((one) => one.id === node && one.state === 'alive' && !one.isStopped);
  return isHostUp && !failure && (unreachableSeconds ?? Infinity) < MEMBER_RESTART_SECONDS;
}

function remedyFor({ documents, hasSpare, nameOf }: Analysis, member: MemberReport): string {
  if (diskProblemOf(documents, member.node) !== undefined)
    return 'repair the disk of that host: its member then continues automatically';
  const isAlive = documents.nodes.nodes.some(({ id, state }) => id === member.node && state === 'alive');
  const restart = isAlive
    ? 'the host still has a heartbeat: check there that the container openebs-etcd runs (docker logs openebs-etcd), and that ' +
      'TCP 23790 and 23791 are open ("docker openebs doctor" on another host)'
    : 'start the host again: its member then continues automatically';
  if (hasSpare)
    return `${restart}. If the host is permanently lost, do nothing: a spare host replaces its member`;
  const remedy = `${restart}. Or let another host join to replace it`;
  // The finding about the host has the command as its remedy.
  return isAlive
    ? remedy
    : `${remedy}. ${adviseOnSilentHost(nameOf(member), member.unreachableSeconds).todo}`;
}

function impactOf({ formation, voters, down, doing, hasSpare }: Analysis, { failure }: MemberReport): string {
  const alive = voters.length - down.filter(({ role }) => role === 'voter').length;
  const tolerated = alive - majorityOf(voters.length);
  const next =
    tolerated > 0 ? `tolerates the failure of ${String(tolerated)} more` : 'stops if one more fails';
  const replacement = hasSpare
    ? 'a spare host replaces this member when it has been down for MEMBER_GRACE (a setting, default 5 min)'
    : 'there is no spare host to replace this member';
  const unmanaged = formation.manager === null ? '; no host can add or replace etcd members now' : '';
  const rest = `${String(alive)} of ${count(voters.length, 'voter')}`;
  const plan = doing ?? (failure?.isDamaged === true ? 'the same host gets a new member' : replacement);
  return `etcd continues with ${rest} and ${next}; ${plan}${unmanaged}`;
}

function majorityOf(voters: number): number {
  return Math.floor(voters / 2) + 1;
}

function canRunEtcd({ state, drained }: NodeMessage): boolean {
  return state === 'alive' && !drained;
}

/**
 * Returns how many hosts will run etcd: the largest odd number that `wanted` and the available hosts allow,
 * but at least one.
 */
export function votersFor(wanted: number, nodes: readonly NodeMessage[]): number {
  const most = Math.min(wanted, nodes.filter(canRunEtcd).length);
  return Math.max(1, most % 2 === 0 ? most - 1 : most);
}

/** Reports too few or too many voters, unless a voter is down: that has a finding of its own. */
function* voterCount({ formation, voters, down, doing, documents }: Analysis): Generator<Finding> {
  const have = voters.length;
  const isExplained = have === 0 || down.some(({ role }) => role === 'voter');
  if (isExplained || have === formation.voters) return;
  const numbers = `it has ${count(have, 'voter')}, ${String(formation.voters)} requested`;
  const tolerated = have - majorityOf(have);
  const only = have === 1 ? documents.nodes.nodes.find(({ id }) => id === voters[0]?.node) : undefined;
  const weakest = only ? `host ${namesOfNodes(documents.nodes.nodes)(only.id)}` : 'one';
  const risk =
    tolerated === 0
      ? `it stops if ${weakest} fails`
      : `it tolerates the failure of ${count(tolerated, 'voter')}`;
  const invite = 'let more hosts join: "docker openebs cluster token create" prints the command';
  const isTooMany = have > formation.voters;
  if (doing !== null) yield note('etcd-voters', 'etcd', `${numbers}; in progress: ${doing}`);
  else if (have < votersFor(formation.voters, documents.nodes.nodes))
    yield note('etcd-voters', 'etcd', `${numbers}; another host gets a member soon`);
  // An even number is a risk: 4 voters tolerate only one failure, like 3, but have one more voter that can
  // fail.
  else if (have % 2 === 0)
    yield wrong(
      'etcd-voters',
      'etcd',
      `${numbers}; ${risk}`,
      isTooMany ? 'nothing: the plugin removes one voter' : invite,
    );
  else yield note('etcd-voters', 'etcd', `${numbers}; ${risk}`, isTooMany ? '' : invite);
}
