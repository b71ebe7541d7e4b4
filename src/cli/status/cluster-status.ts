import type {
  ClusterMessage,
  FormationMessage,
  HealthMessage,
  MemberMessage,
  NodeMessage,
  RegistryMessage,
  VolumeMessage,
} from '../../admin/messages.js';
import { exitCodes, type Run } from '../command.js';
import { namesOfNodes, shownState } from '../nodes.js';
import { count, facts, size, span, table } from '../output/table.js';
import { findingsOf } from './cluster-findings.js';
import type { Documents, Finding } from './finding.js';

export const showStatus: Run = async (_call, { admin }) => {
  const [health, cluster, nodes, volumes] = await Promise.all([
    admin.get<Documents['health']>('/v1/health'),
    admin.get<Documents['cluster']>('/v1/cluster'),
    admin.get<Documents['nodes']>('/v1/nodes'),
    admin.get<Documents['volumes']>('/v1/volumes'),
  ]);
  const documents = { health, cluster, nodes, volumes };
  const findings = findingsOf(documents);
  const healthy = !findings.some(({ level }) => level === 'wrong');
  return {
    document: { healthy, findings, ...summaryOf(documents) },
    text: textOf(documents, findings),
    exitCode: healthy ? exitCodes.ok : exitCodes.failed,
  };
};

/** The facts for programs. */
function summaryOf({ health, cluster, nodes, volumes: { volumes } }: Documents) {
  return {
    cluster: { id: cluster.id, createdAt: cluster.createdAt },
    node: { id: cluster.node, version: health.version },
    etcd: cluster.etcd,
    formation: cluster.formation ?? null,
    nodes: nodes.nodes.map(({ id, hostname, self, state, awaySeconds, pools }) => ({
      ...{ id, hostname, self },
      ...{ state, awaySeconds, pools },
    })),
    volumes: {
      total: volumes.length,
      byState: Object.fromEntries(tally(volumes.map(stateOf))),
      attached: volumes.filter(isAttached).length,
      asleep: volumes.filter(isAsleep).length,
    },
    records: { complete: health.recordsComplete ?? null, cache: health.cache ?? null },
    strays: health.strays ?? [],
    registrator: registratorOf(health.observed?.registrator ?? null),
  };
}

export function textOf(documents: Documents, findings: readonly Finding[], now = Date.now()): string {
  const { health, cluster } = documents;
  const { nodes } = documents.nodes;
  const { volumes } = documents.volumes;
  const nameOf = namesOfNodes(nodes);
  const self = nameOf(cluster.node);
  const rows: [string, string][] = [
    ['cluster', cluster.id === null ? 'not known yet' : `${cluster.id}, since ${cluster.createdAt ?? ''}`],
    ['this host', `${self === cluster.node ? self : `${self} (${cluster.node})`}, plugin ${health.version}`],
    ['etcd', etcdLine(cluster)],
    ...formationRows(cluster.formation, nameOf, now),
    ['hosts', `${String(nodes.length)}: ${listed(nodes.map(({ state }) => shownState(state)).toSorted())}`],
    ['volumes', volumesLine(volumes)],
    ['records', recordsLine(health)],
    ['registrator', registratorLine(health.observed?.registrator ?? null)],
  ];
  const wrong = findings.filter(({ level }) => level === 'wrong');
  const notes = findings.filter(({ level }) => level === 'note');
  return [
    facts(rows),
    membersTable(cluster.formation, nameOf),
    poolTable(nodes, volumes, nameOf),
    wrong.length === 0 ? 'All is well.\n' : `${count(wrong.length, 'problem')}:\n${blocks(wrong)}`,
    notes.length === 0 ? '' : `Notes:\n${blocks(notes)}`,
  ]
    .filter((part) => part !== '')
    .join('\n');
}

function blocks(findings: readonly Finding[]): string {
  return findings
    .map(({ object, what, meanwhile, todo }) => {
      const impact = meanwhile === '' ? '' : `      meanwhile: ${meanwhile}\n`;
      return `  ${object}: ${what}\n${impact}${todo === '' ? '' : `      to do: ${todo}\n`}`;
    })
    .join('');
}

function etcdLine({ etcd }: ClusterMessage): string {
  if (etcd.none === true) {
    const alone = 'none: this host has no cluster and keeps its records in a file';
    return etcd.usable ? alone : `${alone}; NOT USABLE`;
  }
  const which = `${etcd.endpoints.join(', ')} (${etcd.own ? 'run by the plugin' : 'external'})`;
  return etcd.usable ? `answers in ${String(etcd.answerMs ?? 0)} ms: ${which}` : `NOT USABLE: ${which}`;
}

function volumesLine(volumes: readonly VolumeMessage[]): string {
  if (volumes.length === 0) return '0';
  const troubled = volumes.filter(({ status }) => (status.error ?? '') !== '').length;
  const problems = troubled === 0 ? '' : `; ${String(troubled)} with problems`;
  const attached = `${String(volumes.filter(isAttached).length)} attached`;
  const sleeping = volumes.filter(isAsleep).length;
  const asleep =
    sleeping === 0
      ? ''
      : `; ${count(sleeping, 'VSM')} asleep until another host needs ${sleeping === 1 ? 'it' : 'them'}`;
  return `${String(volumes.length)}: ${listed(volumes.map(stateOf))}; ${attached}${problems}${asleep}`;
}

function stateOf({ status }: VolumeMessage): string {
  return status.state ?? 'unknown';
}

function isAttached({ status }: VolumeMessage): boolean {
  return (status.attachedTo ?? '') !== '';
}

function isAsleep({ status }: VolumeMessage): boolean {
  return (status.vsm ?? 'awake') !== 'awake';
}

function recordsLine({ recordsComplete, cache, strays = [] }: HealthMessage): string {
  if (recordsComplete === undefined) return 'not loaded';
  const known = recordsComplete ? 'complete' : 'INCOMPLETE';
  const orphaned = strays.length === 0 ? 'no orphaned items' : count(strays.length, 'orphaned item');
  return `${known}; cache ${cache?.state === 'missing' ? 'new' : (cache?.state ?? 'unknown')}; ${orphaned}`;
}

function registratorOf(registry: RegistryMessage | null) {
  const backends = Object.values(registry?.backends ?? {});
  return {
    state: registry === null ? 'off' : registry.ready ? 'ready' : 'catching up',
    policies: registry?.policies.filter(({ running }) => running).length ?? 0,
    registered: backends.reduce((sum, { wanted }) => sum + wanted, 0),
    pending: backends.reduce((sum, { pending }) => sum + pending, 0),
  };
}

function registratorLine(registry: RegistryMessage | null): string {
  if (registry === null) return 'off, or waiting for the engine';
  const { state, policies, registered, pending } = registratorOf(registry);
  const kept = `${count(policies, 'policy', 'policies')}, ${count(registered, 'key')}`;
  return `${state}: ${kept}${pending === 0 ? '' : `, ${String(pending)} being written`}`;
}

function tally(texts: readonly string[]): readonly (readonly [text: string, times: number])[] {
  return [...new Set(texts)].map((text) => [text, texts.filter((other) => other === text).length]);
}

/** For example `2 alive, 1 unavailable`. */
function listed(texts: readonly string[]): string {
  return tally(texts)
    .map(([text, times]) => `${String(times)} ${text}`)
    .join(', ');
}

/** A row for each pool. Empty if no host has reported its pools. */
function poolTable(
  nodes: readonly NodeMessage[],
  volumes: readonly VolumeMessage[],
  nameOf: (id: string) => string,
): string {
  const rows = nodes.flatMap(({ id, pools }) =>
    Object.entries(pools).map(([pool, { sizeBytes, freeBytes }]) => {
      const stored = volumes.filter(({ status }) => status.node === id && status.pool === pool);
      const totalSize = stored.reduce((sum, { status }) => sum + (status.sizeBytes ?? 0), 0);
      const used = sizeBytes === 0 ? 0 : Math.round((100 * (sizeBytes - freeBytes)) / sizeBytes);
      return [nameOf(id), pool, `${String(used)} %`, size(freeBytes), String(stored.length), size(totalSize)];
    }),
  );
  return rows.length === 0 ? '' : table(['HOST', 'POOL', 'FULL', 'FREE', 'VOLUMES', 'THEIR SIZE'], rows);
}

/** Empty for a host that no other host can join yet. */
function formationRows(
  formation: FormationMessage | undefined,
  nameOf: (id: string) => string,
  now: number,
): [string, string][] {
  if (formation === undefined || formation.role === 'alone') return [];
  const { role, advertise, joinAt, manager, doing, backup } = formation;
  const age = backup === null ? '' : span((now - Date.parse(backup.createdAt)) / 1000);
  return [
    ['etcd here', `${role}, at ${advertise ?? 'no address'}`],
    ['voters', votersLine(formation)],
    ['managed by', manager === null ? 'no host now' : nameOf(manager)],
    ['in progress', doing ?? 'nothing'],
    ['join at', joinAt ?? 'no address: other hosts cannot join'],
    ['backup here', backup === null ? 'none yet' : `${age} old: ${backup.file}`],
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

/** Empty if the members are unknown, or if this host is alone. */
function membersTable(formation: FormationMessage | undefined, nameOf: (id: string) => string): string {
  if (formation === undefined || formation.role === 'alone' || formation.members.length === 0) return '';
  const rows = formation.members.map((member) => {
    const { id, node, role, leader, lag, dbBytes, version } = member;
    return [
      ...[id, node === null ? '?' : nameOf(node), leader ? `${role}, leader` : role, memberState(member)],
      ...[lag === null ? '' : String(lag), dbBytes === null ? '' : size(dbBytes), version],
    ];
  });
  return table(['MEMBER', 'NODE', 'ROLE', 'STATE', 'BEHIND', 'SIZE', 'ETCD'], rows);
}

function memberState({ healthy, coming, unreachableSeconds }: MemberMessage): string {
  if (healthy) return 'healthy';
  if (coming === 'not started') return 'starting';
  if (coming === 'unseen') return 'no answer yet';
  return unreachableSeconds === null ? 'not healthy' : `down ${span(unreachableSeconds)}`;
}
