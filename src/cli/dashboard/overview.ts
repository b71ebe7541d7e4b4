/** Joins the answers of the plugin into the overview. Its problems are those of `status`. */
import type { AnswerOf } from '../../admin/contract.js';
import type { NodeMessage, VolumeMessage } from '../../admin/messages.js';
import type { NameOf } from '../../lib/host-names.js';
import { type AdminClient, getIfAnswered, type PlainPath } from '../clients.js';
import { namesOfNodes, shownState, stateOf } from '../nodes.js';
import { detailsOf } from '../operations.js';
import type { ServiceViews } from '../service-views.js';
import { cephSpaceOf } from '../status/ceph-findings.js';
import { findingsOf } from '../status/cluster-findings.js';
import { readStatus } from '../status/documents.js';
import { poolStatesOf, type ReadSlow, type Status } from '../status/finding.js';
import type { HostCard, Layout, Overview, ProjectRow, VolumeNotes, VolumeRow } from './messages.js';
import type { DashboardPart, OverviewPart, ProjectText } from './part.js';
import { keepRecent, shareCalls } from './shared-calls.js';

/** The status, and what only the dashboard shows. An answer is missing if the plugin could not give it. */
interface Sources extends Status {
  readonly inventory: AnswerOf<'GET', '/v1/inventory'> | undefined;
  readonly trash: AnswerOf<'GET', '/v1/trash'> | undefined;
  readonly overviewParts: readonly OverviewPart[];
}

type Inventory = AnswerOf<'GET', '/v1/inventory'>['hosts'][number];
type Container = Inventory['containers'][number];

/** A check of Ceph, for example, starts programs on all hosts, and takes long while Ceph is unreachable. */
const SLOW_EVERY_MS = 15_000;

/** Returns a function that reads the overview. That rejects with a Failure if the plugin does not answer. */
export function createOverviewReader(
  admin: AdminClient,
  services: readonly ServiceViews[],
): () => Promise<Overview> {
  const dashboards = services.flatMap(({ dashboard }) => dashboard ?? []);
  const layout = layoutOf(dashboards);
  const readSlow = createSlowReader(admin);
  return shareCalls(async () => {
    const status = await readStatus(admin, services, readSlow);
    const [trash, inventory, overviewParts] = await Promise.all([
      getIfAnswered(admin, '/v1/trash'),
      status.cluster.etcd.usable ? getIfAnswered(admin, '/v1/inventory') : undefined,
      Promise.all(dashboards.flatMap(({ readOverview }) => readOverview?.(admin, status) ?? [])),
    ]);
    return overviewOf({ ...status, trash, inventory, overviewParts }, layout);
  });
}

function createSlowReader(admin: AdminClient): ReadSlow {
  const readers = new Map<PlainPath, () => Promise<unknown>>();
  return <Path extends PlainPath>(path: Path) => {
    const read = readers.get(path) ?? keepRecent(() => getIfAnswered(admin, path), SLOW_EVERY_MS);
    readers.set(path, read);
    // The cast: each reader asks for its own path.
    return read() as Promise<AnswerOf<'GET', Path> | undefined>;
  };
}

function layoutOf(dashboards: readonly DashboardPart[]): Layout {
  const layouts = dashboards.flatMap(({ layout }) => layout ?? []);
  return {
    times: layouts.flatMap(({ times = [] }) => times),
    actions: layouts.flatMap(({ actions = [] }) => actions),
    histories: layouts.flatMap(({ histories = [] }) => histories),
    commands: layouts.flatMap(({ commands = [] }) => commands),
  };
}

function overviewOf(sources: Sources, layout: Layout): Overview {
  const { ceph, health, inventory, nodes, operations, trash } = sources;
  const nameOf = namesOfNodes(nodes.nodes);
  return {
    nowMs: Date.now(),
    version: health.version,
    layout,
    findings: findingsOf(sources),
    hosts: nodes.nodes.map((node) => hostOf(node, nameOf(node.id), inventory)).sort(byName),
    cephPools: (ceph?.pools ?? []).map((pool) => ({
      name: pool.name,
      ...cephSpaceOf(pool),
      state: poolStatesOf(sources).get(pool.name),
    })),
    volumes: volumesOf(sources).sort(byName),
    trash: trash?.volumes ?? [],
    projects: projectsOf(sources, nameOf),
    operations: operations?.operations.map((one) => ({ ...one, details: detailsOf(one) })) ?? null,
    projectColumns: sources.overviewParts.flatMap(({ projectColumn }) => projectColumn ?? []),
  };
}

const collator = new Intl.Collator('en', { numeric: true });

function byName(one: { readonly name: string }, other: { readonly name: string }): number {
  return collator.compare(one.name, other.name);
}

function hostOf(node: NodeMessage, name: string, inventory: Sources['inventory']): HostCard {
  const reported = inventory?.hosts.find((one) => one.node === node.id);
  return {
    id: node.id,
    name,
    isSelf: node.self,
    isWell: shownState(node) === 'alive',
    state: stateOf(node),
    pools: Object.entries(node.pools).map(([pool, { sizeBytes, freeBytes }]) => ({
      name: pool,
      sizeBytes,
      freeBytes,
    })),
    localVolumes: reported?.localVolumes.map((volume) => volume.name) ?? null,
  };
}

function volumesOf({ inventory, overviewParts, volumes }: Sources): VolumeRow[] {
  const users = new Map<string, Container[]>();
  for (const container of inventory?.hosts.flatMap((host) => host.containers) ?? [])
    for (const volume of container.volumes) users.set(volume, [...(users.get(volume) ?? []), container]);
  return volumes.volumes.map((volume) => {
    const { name, createdAt, status } = volume;
    const containers = users.get(name) ?? [];
    return {
      name,
      createdAt,
      status,
      ...notesOn(volume, overviewParts),
      containers: containers.map((container) => container.name),
      projects: projectNamesOf(containers),
    };
  });
}

function projectNamesOf(containers: readonly Container[]): string[] {
  return [...new Set(containers.flatMap(({ project }) => project ?? []))];
}

function notesOn(volume: VolumeMessage, parts: readonly OverviewPart[]): VolumeNotes {
  const all = parts.flatMap((part) => part.notesOn?.(volume) ?? []);
  return {
    times: Object.fromEntries(all.flatMap(({ times = {} }) => Object.entries(times))),
    problems: all.flatMap(({ problems = [] }) => problems),
    historyVersions: Object.fromEntries(
      all.flatMap(({ historyVersions = {} }) => Object.entries(historyVersions)),
    ),
    fallback: all.find(({ fallback }) => fallback)?.fallback ?? null,
  };
}

/** A text, with the title of its column. */
interface ProjectCell extends ProjectText {
  readonly title: string;
}

function projectsOf({ inventory, overviewParts }: Sources, nameOf: NameOf): ProjectRow[] | null {
  if (!inventory) return null;
  const cells = overviewParts.flatMap(({ projectColumn, projectTexts = [] }) =>
    projectColumn ? projectTexts.map((text) => ({ ...text, title: projectColumn.title })) : [],
  );
  return inventory.hosts
    .flatMap((reported) => {
      const host = nameOf(reported.node);
      return projectsOfHost(
        host,
        reported,
        cells.filter((cell) => cell.host === host),
      );
    })
    .sort(byName);
}

function projectsOfHost(
  host: string,
  { containers, localVolumes }: Inventory,
  cells: readonly ProjectCell[],
): ProjectRow[] {
  const rowOf = (kind: ProjectRow['kind'], name: string): ProjectRow => {
    const members = containers.filter((one) => (kind === 'project' ? one.project : one.name) === name);
    const volumes = [...new Set(members.flatMap((member) => member.volumes))].sort();
    const hasLocalVolume = kind === 'project' && localVolumes.some(({ project }) => project === name);
    const own = cells.filter((cell) => cell.kind === kind && cell.name === name);
    const texts = Object.fromEntries(own.map(({ title, text }) => [title, text]));
    return { name, kind, host, containers: members.length, volumes, hasLocalVolume, texts };
  };
  const namesOf = (kind: ProjectRow['kind']) =>
    cells.filter((cell) => cell.kind === kind).map(({ name }) => name);
  const projects = new Set([...namesOf('project'), ...projectNamesOf(containers)]);
  return [
    ...Array.from(new Set(namesOf('container')), (name) => rowOf('container', name)),
    ...Array.from(projects, (name) => rowOf('project', name)),
  ];
}
