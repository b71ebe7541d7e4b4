/** Joins the answers of the plugin into the overview. Its problems are those of `status`. */
import { type AdminClient, getIfAnswered } from '../../admin/client.js';
import type { NodeMessage, VolumeMessage } from '../../admin/messages.js';
import { namesOfNodes } from '../../admin/host-names.js';
import { cephSpaceOf } from '../../admin/status/ceph-findings.js';
import { createSlowReader, readStatus } from '../../admin/status/documents.js';
import { poolStatesOf } from '../../admin/status/finding.js';
import { problemsOf, verdictOf } from '../../admin/status/problems.js';
import { shareCalls } from '../../lib/shared-calls.js';
import {
  byName,
  describeUnprotected,
  judgeApplications,
  readOverviewParts,
  safeguardsOf,
} from '../applications.js';
import type { CommandContext } from '../command.js';
import { shownState, stateOf } from '../nodes.js';
import { detailsOf } from '../operations.js';
import type {
  Action,
  ApplicationRow,
  HostCard,
  Layout,
  Overview,
  VolumeNotes,
  VolumeRow,
} from './messages.js';
import type { OverviewPart } from './part.js';
import { cardOf } from './problem-cards.js';
import { offeredRemedies } from './remedy-buttons.js';
import { blockerOf, type Sources } from './sources.js';

type Services = CommandContext['services'];

const RESIZE: Action = { label: 'Resize', kind: 'volume', request: 'resize' };

/** A check of Ceph, for example, starts programs on all hosts, and takes long while Ceph is unreachable. */
const SLOW_EVERY_MS = 15_000;
/** Nearly all that the page shows is in shared state. The rest can be this old. */
const UNCHANGED_MS = 12_000;
const REVISION_MS = 1000;

/** Returns a function that reads the overview. That rejects with a Failure if the plugin does not answer. */
export function createOverviewReader(admin: AdminClient, services: Services): () => Promise<Overview> {
  const readSlow = createSlowReader(admin, SLOW_EVERY_MS);
  const read = async () => {
    const status = await readStatus(admin, services, readSlow);
    const [trash, inventory, overviewParts] = await Promise.all([
      getIfAnswered(admin, '/v1/trash'),
      status.cluster.etcd.usable ? getIfAnswered(admin, '/v1/inventory') : undefined,
      readOverviewParts(admin, services, status),
    ]);
    return overviewOf({ ...status, trash, inventory, overviewParts }, services);
  };
  let last: { readonly overview: Overview; readonly revision: number; readonly atMs: number } | null = null;
  return shareCalls(async () => {
    const { revision = NaN } =
      (await admin.get('/v1/revision', {}, REVISION_MS).catch(() => undefined)) ?? {};
    const atMs = performance.now();
    // The progress of an operation is only in the memory of its host.
    const isQuiet = last?.overview.operations?.every(({ state }) => state !== 'running') === true;
    if (last?.revision !== revision || !isQuiet || atMs - last.atMs > UNCHANGED_MS)
      last = { overview: await read(), revision, atMs };
    return { ...last.overview, nowMs: Date.now() };
  });
}

function layoutOf(services: Services, applications: readonly ApplicationRow[]): Layout {
  const layouts = services.flatMap(({ dashboard }) => dashboard?.layout ?? []);
  return {
    times: layouts.flatMap(({ times = [] }) => times),
    safeguards: safeguardsOf(services, applications),
    actions: [...layouts.flatMap(({ actions = [] }) => actions), RESIZE],
    histories: layouts.flatMap(({ histories = [] }) => histories),
    commands: layouts.flatMap(({ commands = [] }) => commands),
    pages: layouts.flatMap(({ pages = [] }) => pages),
  };
}

function overviewOf(sources: Sources, services: Services): Overview {
  const { ceph, health, inventory, nodes, operations, trash } = sources;
  const nameOf = namesOfNodes(nodes.nodes);
  const problems = problemsOf(sources);
  const applications = judgeApplications(sources, sources.overviewParts, problems);
  const layout = layoutOf(services, applications ?? []);
  return {
    nowMs: Date.now(),
    version: health.version,
    layout,
    verdict: verdictOf(problems),
    unprotected: describeUnprotected(applications ?? []),
    problems: problems.map((problem) =>
      cardOf(problem, applications ?? [], offeredRemedies(problem, services, nameOf(sources.cluster.node))),
    ),
    hosts: nodes.nodes.map((node) => hostOf(node, nameOf(node.id), inventory)).sort(byName),
    cephPools: (ceph?.pools ?? []).map((pool) => ({
      name: pool.name,
      ...cephSpaceOf(pool),
      state: poolStatesOf(sources).get(pool.name),
    })),
    volumes: volumesOf(sources, applications ?? []).sort(byName),
    trash: trash?.volumes ?? [],
    applications,
    operations: operations?.operations.map((one) => ({ ...one, details: detailsOf(one) })) ?? null,
  };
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

function volumesOf(sources: Sources, applications: readonly ApplicationRow[]): VolumeRow[] {
  const containersOf = byVolume(sources.inventory?.hosts.flatMap((host) => host.containers) ?? []);
  const applicationsOf = byVolume(applications);
  return sources.volumes.volumes.map((volume) => {
    const { createdAt, status } = volume;
    return {
      name: volume.name,
      createdAt,
      status,
      ...notesOn(volume, sources.overviewParts),
      blocker: blockerOf(volume),
      containers: [...new Set(containersOf.get(volume.name)?.map(({ name }) => name))],
      applications: (applicationsOf.get(volume.name) ?? []).map(({ host, kind, name }) => ({
        host,
        kind,
        name,
      })),
    };
  });
}

function byVolume<User extends { readonly volumes: readonly string[] }>(
  all: readonly User[],
): Map<string, User[]> {
  const users = new Map<string, User[]>();
  for (const user of all)
    for (const volume of user.volumes) users.set(volume, [...(users.get(volume) ?? []), user]);
  return users;
}

function notesOn(volume: VolumeMessage, parts: readonly OverviewPart[]): VolumeNotes {
  const all = parts.flatMap((part) => part.notesOn?.(volume) ?? []);
  return {
    times: Object.fromEntries(all.flatMap(({ times = {} }) => Object.entries(times))),
    problems: all.flatMap(({ problems = [] }) => problems),
    disabled: Object.fromEntries(all.flatMap(({ disabled = {} }) => Object.entries(disabled))),
    fallback: all.find(({ fallback }) => fallback)?.fallback ?? null,
  };
}
