/** What `status` shows about etcd: one line while it is healthy, and its members while it is not. */
import type { ClusterMessage, EtcdMessage, FormationMessage, HealthMessage } from '../../admin/messages.js';
import type { MemberReport } from '../../cluster/members/formation-view.js';
import type { NameOf } from '../../lib/host-names.js';
import { count, facts, size, span, table } from '../output/table.js';
import type { Documents } from '../../admin/status/finding.js';

/** Describes the state of etcd in one line. */
export function etcdLine(cluster: ClusterMessage): string {
  const { etcd, formation } = cluster;
  if (etcd.none === true) {
    const alone = 'none: this host has no cluster and keeps its records in a file';
    return etcd.usable ? alone : `${alone}; NOT USABLE`;
  }
  if (!etcd.usable) return `NOT USABLE: ${endpointsOf(etcd)}`;
  if (formation === undefined) return `answers at ${endpointsOf(etcd)}`;
  if (formation.alarms.length > 0) return `ALARM: ${formation.alarms.join(', ')}`;
  if (formation.role === 'alone') return 'healthy, runs on this host';
  if (hasUnsettledMembers(cluster)) return `answers; voters: ${votersLine(formation)}`;
  return `healthy, runs on ${count(formation.members.length, 'host')}`;
}

/** True if etcd runs on several hosts or may do so, and has a problem or changes its members. */
export function hasUnsettledMembers({ etcd, formation }: ClusterMessage): boolean {
  if (formation === undefined || formation.role === 'alone') return false;
  const { members, doing } = formation;
  return !etcd.usable || doing !== null || members.length === 0 || members.some(({ healthy }) => !healthy);
}

/** Formats the cluster's ID, this host's part in etcd, and all members. */
export function etcdDetails({ cluster, health }: Documents, nameOf: NameOf): string {
  const { id, createdAt, etcd, formation } = cluster;
  const isReachable = etcd.usable && etcd.none !== true;
  const rows = facts([
    ['cluster', id === null ? 'not known yet' : `${id}, since ${createdAt ?? ''}`],
    ['etcd at', isReachable ? `${endpointsOf(etcd)}; answers in ${String(etcd.answerMs ?? 0)} ms` : ''],
    ...formationRows(formation, nameOf),
    ['records', recordsLine(health)],
    ['state backup', formation?.stateBackup?.file],
  ]);
  return [rows, membersTable(formation, nameOf)].filter((part) => part !== '').join('\n');
}

function endpointsOf({ endpoints, own }: EtcdMessage): string {
  return `${endpoints.join(', ')} (${own ? 'run by the plugin' : 'external'})`;
}

function recordsLine({ recordsComplete, cache, orphanedItems = [] }: HealthMessage): string {
  if (recordsComplete === undefined) return 'not loaded';
  const known = recordsComplete ? 'complete' : 'INCOMPLETE';
  const orphaned =
    orphanedItems.length === 0 ? 'no orphaned items' : count(orphanedItems.length, 'orphaned item');
  return `${known}; cache ${cache?.state === 'missing' ? 'new' : (cache?.state ?? 'unknown')}; ${orphaned}`;
}

/** Describes this host's part in etcd. A host that no other host can join yet has no such rows. */
function formationRows(formation: FormationMessage | undefined, nameOf: NameOf): [string, string][] {
  if (formation === undefined || formation.role === 'alone') return [];
  const { role, advertise, joinAt, manager, doing } = formation;
  return [
    ['etcd here', `${role}, at ${advertise ?? 'no address'}`],
    ['voters', votersLine(formation)],
    ['managed by', manager === null ? 'no host now' : nameOf(manager)],
    ['in progress', doing ?? ''],
    ['join at', joinAt ?? 'no address: other hosts cannot join'],
  ];
}

function votersLine({ members, voters }: FormationMessage): string {
  if (members.length === 0) return `${String(voters)} requested; the current ones are unknown`;
  const present = members.filter(({ role }) => role === 'voter');
  const healthy = present.filter((member) => member.healthy).length;
  const coming = present.filter((member) => member.coming !== null).length;
  const down = present.length - healthy - coming;
  return [
    `${String(healthy)} of ${String(voters)}`,
    ...(down === 0 ? [] : [`${String(down)} down`]),
    ...(coming === 0 ? [] : [`no answer from ${String(coming)} yet`]),
  ].join('; ');
}

/** Formats a row for each member, or nothing if the members are unknown or this host is alone. */
function membersTable(formation: FormationMessage | undefined, nameOf: NameOf): string {
  if (formation === undefined || formation.role === 'alone' || formation.members.length === 0) return '';
  const rows = formation.members.map((member) => {
    const { node, peerUrl, role, leader, lag, dbBytes, version } = member;
    return [
      node === null ? peerUrl : nameOf(node),
      leader ? `${role}, leader` : role,
      memberState(member),
      lag === null ? '' : String(lag),
      dbBytes === null ? '' : size(dbBytes),
      version,
    ];
  });
  return table(['MEMBER ON', 'ROLE', 'STATE', 'BEHIND', 'SIZE', 'ETCD'], rows);
}

function memberState({ healthy, coming, unreachableSeconds }: MemberReport): string {
  if (healthy) return 'healthy';
  if (coming === 'not started') return 'starting';
  if (coming === 'unseen') return 'no answer yet';
  return unreachableSeconds === null ? 'not healthy' : `down ${span(unreachableSeconds)}`;
}
