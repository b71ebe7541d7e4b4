/** Shows the state of the cluster for people and for programs. */
import { hasNoLimit } from '../volume-size.js';
import type { ClusterMessage, NodeMessage, RegistryMessage, VolumeMessage } from '../../admin/messages.js';
import type { NameOf } from '../../lib/host-names.js';
import { few, plain } from '../../lib/text.js';
import { describeUnprotected, judgeApplications, readOverviewParts } from '../applications.js';
import type { ApplicationRow } from '../dashboard/messages.js';
import { exitCodes, type Run } from '../command.js';
import { listPlugins } from '../engine-client.js';
import { untilStarted } from '../install/usable.js';
import { shownState } from '../nodes.js';
import { namesOfNodes } from '../../admin/host-names.js';
import type { Colour } from '../output/screen.js';
import { count, type Fact, facts, lines, size, span, table } from '../output/table.js';
import { type Space, cephSpaceOf } from '../../admin/status/ceph-findings.js';
import { leadOf, type Problem, problemsOf, verdictOf } from '../../admin/status/problems.js';
import { readStatus } from '../../admin/status/documents.js';
import { etcdDetails, etcdLine } from './etcd-status.js';
import {
  type Documents,
  type Finding,
  poolStatesOf,
  type ServiceCounts,
  type Status,
} from '../../admin/status/finding.js';
import { pluginFindings } from './plugin-findings.js';
import type { statusJson } from '../json/status.js';
import type { JsonOf } from '../json/shape.js';

interface StatusOptions {
  readonly verbose: boolean;
}

export const showStatus: Run<StatusOptions, JsonOf<typeof statusJson>> = async (call, context) => {
  await untilStarted(context);
  // With --socket, the engine may be another host's.
  const listing = call.options.socket === undefined ? listPlugins(context.engine).catch(() => []) : [];
  const documents = await readStatus(context.admin, context.services);
  const findings = problemsOf(documents, pluginFindings(await listing));
  const healthy = !findings.some(({ level }) => level === 'wrong');
  const parts = await readOverviewParts(context.admin, context.services, documents);
  const applications = judgeApplications(documents, parts, findings);
  return {
    document: { healthy, findings, applications, ...summaryOf(documents) },
    text: textOf({ ...documents, applications }, findings, Date.now(), call.options.verbose),
    colourOf: colouringOf(findings),
    exitCode: healthy ? exitCodes.ok : exitCodes.failed,
  };
};

/** Colours the verdict, and the first line of each problem. */
function colouringOf(problems: readonly Problem[]): (line: string) => Colour | undefined {
  const wrong = problems.filter(({ level }) => level === 'wrong');
  const heads = new Set(wrong.map((problem) => `  ${plain(linesOf(problem, false)[0] ?? '')}`));
  const verdict = verdictOf(problems);
  return (line) => {
    if (line === `${verdict}.`) return 'green';
    return line === `${verdict}:` || heads.has(line) ? 'red' : undefined;
  };
}

/** Collects the facts for `--format json`. */
function summaryOf({ health, cluster, nodes, volumes: { volumes }, ceph, parts = [] }: Status) {
  return {
    cluster: { id: cluster.id, createdAt: cluster.createdAt },
    node: { id: cluster.node, version: health.version },
    etcd: cluster.etcd,
    formation: cluster.formation ?? null,
    nodes: nodes.nodes.map(({ id, hostname, self, state, unavailableSeconds, pools }) => ({
      id,
      hostname,
      self,
      state,
      unavailableSeconds,
      pools,
    })),
    cephPools: ceph?.pools ?? [],
    volumes: {
      total: volumes.length,
      byState: Object.fromEntries(tally(volumes.map(stateOf))),
      attached: volumes.filter(isAttached).length,
      asleep: volumes.filter(isAsleep).length,
      ...parts.reduce<ServiceCounts>((all, { volumeCounts }) => ({ ...all, ...volumeCounts }), {}),
    },
    records: { complete: health.recordsComplete ?? null, cache: health.cache ?? null },
    orphanedItems: health.orphanedItems ?? [],
    registrator: registratorOf(health.observed?.registrator ?? null),
  };
}

/**
 * Formats the verdict first, then what the cluster consists of.
 * @param isVerbose also shows the consequences of each problem, and the parts of the plugin
 */
export function textOf(
  documents: Status & { readonly applications?: readonly ApplicationRow[] | null },
  findings: readonly Problem[],
  now = Date.now(),
  isVerbose = false,
): string {
  const { health, cluster, parts = [] } = documents;
  const { nodes } = documents.nodes;
  const { volumes } = documents.volumes;
  const nameOf = namesOfNodes(nodes);
  const wrong = findings.filter(({ level }) => level === 'wrong');
  const notes = findings.filter(({ level }) => level === 'note');
  const unprotected = describeUnprotected(documents.applications ?? []);
  const mechanism: Fact[] = [
    ['registrator', registratorLine(health.observed?.registrator ?? null)],
    ['etcd', etcdLine(cluster)],
    ['records', recordsLine(cluster, now)],
    ['plugin', health.version],
  ];
  return [
    `${plain(verdictOf(findings))}${wrong.length === 0 ? '.' : ':'}\n${blocks(wrong, isVerbose)}${unprotected && lines([`${unprotected}.`])}`,
    facts([
      ['hosts', hostsLine(nodes, nameOf)],
      ['volumes', volumesLine(volumes, isVerbose)],
      ...parts.flatMap((part) => part.lines ?? []),
      ...Array.from(poolStatesOf(documents), ([name, state]) => [`pool ${name}`, state] as const),
      ...(isVerbose ? mechanism : []),
    ]),
    poolTable(documents, nameOf),
    isVerbose ? etcdDetails(documents, nameOf) : '',
    notes.length === 0 ? '' : `Notes:\n${blocks(notes, isVerbose)}`,
  ]
    .filter((part) => part !== '')
    .join('\n');
}

function blocks(problems: readonly Problem[], isVerbose: boolean): string {
  return lines(problems.flatMap((problem) => linesOf(problem, isVerbose)).map((line) => `  ${line}`));
}

function linesOf(problem: Problem, isVerbose: boolean): string[] {
  const { consequences } = problem;
  const lead = leadOf(problem);
  const [cause = '', ...advice] = describe(problem);
  const more = isVerbose ? consequences.flatMap(describeConsequence) : hintAt(consequences);
  if (lead === '') return [cause, ...[...advice, ...more].map(indent)];
  return [lead, ...[`cause: ${cause}`, ...advice, ...more].map(indent)];
}

function describeConsequence(finding: Finding): string[] {
  const [first = '', ...advice] = describe(finding);
  return [`therefore, ${first}`, ...advice.map(indent)];
}

function hintAt({ length }: readonly Finding[]): string[] {
  return length === 0 ? [] : [`${count(length, 'consequence')}: docker openebs status --verbose`];
}

function describe({ object, what, meanwhile, todo }: Finding): string[] {
  return [`${object}: ${what}`, meanwhile && `meanwhile: ${meanwhile}`, todo && `to do: ${todo}`].filter(
    Boolean,
  );
}

function indent(line: string): string {
  return `    ${line}`;
}

const MAX_HOSTS = 10;

/** For example `2 alive: a (this host), b; 1 unavailable: c`. */
function hostsLine(nodes: readonly NodeMessage[], nameOf: NameOf): string {
  // The script also runs on Node 20, which has no Map.groupBy.
  return Array.from(new Set(nodes.map(shownState).toSorted()), (state) => {
    const found = nodes.filter((node) => shownState(node) === state);
    const names = found.map(({ id, self }) => (self ? `${nameOf(id)} (this host)` : nameOf(id)));
    return `${String(found.length)} ${state}: ${few(names, MAX_HOSTS)}`;
  }).join('; ');
}

/** Says that a state backup has only records. With only a date, users would think that their data is safe. */
function recordsLine({ formation }: ClusterMessage, now: number): string {
  if (!formation?.stateBackup) return '';
  const age = span((now - Date.parse(formation.stateBackup.createdAt)) / 1000);
  return `saved ${age} ago, without the data in volumes`;
}

function volumesLine(volumes: readonly VolumeMessage[], isVerbose: boolean): string {
  if (volumes.length === 0) return '0';
  const attached = `${String(volumes.filter(isAttached).length)} attached`;
  const sleeping = volumes.filter(isAsleep).length;
  const asleep =
    sleeping === 0 || !isVerbose
      ? ''
      : `; ${count(sleeping, 'VSM')} asleep until another host needs ${sleeping === 1 ? 'it' : 'them'}`;
  return `${String(volumes.length)}: ${listed(volumes.map(stateOf))}; ${attached}${asleep}`;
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

function registratorOf(registry: RegistryMessage | null): JsonOf<typeof statusJson>['registrator'] {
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

/** For example `2 ready, 1 full`. */
function listed(texts: readonly string[]): string {
  return tally(texts)
    .map(([text, times]) => `${String(times)} ${text}`)
    .join(', ');
}

/** Formats a row for each pool, or nothing if no host has reported its pools. */
function poolTable({ ceph, nodes: { nodes }, volumes: { volumes } }: Documents, nameOf: NameOf): string {
  const row = (node: string, pool: string, { sizeBytes, freeBytes }: Space) => {
    const stored = volumes.filter(({ status }) => status.node === node && status.pool === pool);
    // A volume without a limit was promised nothing beyond what it has.
    const sizes = stored.map(({ status }) => (hasNoLimit(status) ? status.usedBytes : status.sizeBytes) ?? 0);
    const totalSize = sizes.reduce((sum, bytes) => sum + bytes, 0);
    const used = sizeBytes === 0 ? 0 : Math.round((100 * (sizeBytes - freeBytes)) / sizeBytes);
    const space = node === '' && sizeBytes === 0 ? ['-', '-'] : [`${String(used)} %`, size(freeBytes)];
    return [node === '' ? '(all)' : nameOf(node), pool, ...space, String(stored.length), size(totalSize)];
  };
  const rows = [
    ...(ceph?.pools ?? []).map((pool) => row('', pool.name, cephSpaceOf(pool))),
    ...nodes.flatMap(({ id, pools }) => Object.entries(pools).map(([pool, space]) => row(id, pool, space))),
  ];
  return rows.length === 0 ? '' : table(['HOST', 'POOL', 'USED', 'FREE', 'VOLUMES', 'PROVISIONED'], rows);
}
