/**
 * The judgement of each application that `status`, `project ls` and the dashboard show: whether it runs, and
 * what the services say about its safeguards.
 */
import type { AdminClient } from '../admin/client.js';
import { namesOfNodes } from '../admin/host-names.js';
import type { NodeMessage, VolumeMessage } from '../admin/messages.js';
import { poolStatesOf, type Status } from '../admin/status/finding.js';
import { currentApplications, type Problem } from '../admin/status/problems.js';
import type { Application } from '../cluster/inventory/applications.js';
import { count, few } from '../lib/text.js';
import type { ApplicationRow, Cell } from './dashboard/messages.js';
import type { OverviewPart } from './dashboard/part.js';
import { blockerOf } from './dashboard/sources.js';
import { shownState } from './nodes.js';
import type { ServiceViews } from './service-views.js';
import type { ApplicationFacts } from './application-facts.js';

/** The title of the safeguard that the pools give. */
export const COPIES = 'Copies';

const collator = new Intl.Collator('en', { numeric: true });

export function byName(one: { readonly name: string }, other: { readonly name: string }): number {
  return collator.compare(one.name, other.name);
}

/** Asks the services what they know about the applications and the volumes. */
export function readOverviewParts(
  admin: AdminClient,
  services: readonly ServiceViews[],
  status: Status,
): Promise<OverviewPart[]> {
  return Promise.all(services.flatMap(({ dashboard }) => dashboard?.readOverview?.(admin, status) ?? []));
}

/** Returns the applications of all hosts in the order of their names, or null while etcd does not answer. */
export function judgeApplications(
  status: Status,
  parts: readonly OverviewPart[],
  problems: readonly Problem[],
): ApplicationRow[] | null {
  const { nodes } = status.nodes;
  if (!status.workloads) return null;
  const nameOf = namesOfNodes(nodes);
  const volumeByName = new Map(status.volumes.volumes.map((volume) => [volume.name, volume]));
  const rows = applicationsToShow(status, parts).map(({ node, ...application }): ApplicationRow => {
    const volumes = application.volumes.flatMap((name) => volumeByName.get(name) ?? []);
    const known = { ...application, host: nameOf(node), volumes: volumes.map(({ name }) => name) };
    const notes = parts.flatMap((part) => part.notesOnApplication?.(known, volumes) ?? []);
    const isDown = problems.some((problem) => problem.down.includes(known.name) && isAbout(problem, known));
    const host = nodes.find(({ id }) => id === node);
    const hostBlocker = blockerOfHost(host, known.host);
    const facts = notes.reduce<ApplicationFacts>((all, note) => ({ ...all, ...note.facts }), {});
    // Nothing can protect a copy.
    const offers = facts.copyOf ? notes.filter((note) => note.facts?.copyOf) : notes;
    return {
      ...known,
      state: isDown ? 'down' : hostBlocker === null ? known.state : 'unknown',
      ...facts,
      hasSafeguard: notes.some(({ hasSafeguard }) => hasSafeguard),
      blocker: hostBlocker ?? volumes.map(blockerOf).find(Boolean) ?? null,
      disabled: Object.fromEntries(notes.flatMap(({ disabled = {} }) => Object.entries(disabled))),
      safeguards: {
        ...Object.fromEntries(notes.flatMap(({ safeguards = {} }) => Object.entries(safeguards))),
        ...(nodes.length > 1 && { [COPIES]: copiesOf(volumes, poolStatesOf(status)) }),
      },
      gaps: notes.flatMap(({ gaps = [] }) => gaps),
      runs: offers.flatMap(({ runs = [] }) => runs),
      commands: offers.flatMap(({ commands = [] }) => commands),
    };
  });
  return rows.toSorted(byName);
}

/** Returns the titles of the services' safeguards, without those that mean nothing for any application. */
export function safeguardsOf(
  services: readonly ServiceViews[],
  applications: readonly ApplicationRow[],
): string[] {
  return [...services.flatMap(({ dashboard }) => dashboard?.layout?.safeguards ?? []), COPIES].filter(
    (title) => applications.some(({ safeguards }) => title in safeguards),
  );
}

/** For example `Nothing protects 2 of 3 applications: blog, wiki`. Empty if there is no such application. */
export function describeUnprotected(all: readonly ApplicationRow[]): string {
  const applications = all.filter(({ copyOf }) => !copyOf);
  const names = applications.filter(({ hasSafeguard }) => !hasSafeguard).map(({ name }) => name);
  if (names.length === 0) return '';
  return `Nothing protects ${String(names.length)} of ${count(applications.length, 'application')}: ${few(names)}`;
}

/** False if a problem that names this application means one with the same name on another host. */
export function isAbout(
  { host, volumes = [] }: Problem,
  application: Pick<ApplicationRow, 'host' | 'volumes'>,
): boolean {
  if (host === undefined && volumes.length === 0) return true;
  return host === application.host || volumes.some((name) => application.volumes.includes(name));
}

function applicationsToShow(status: Status, parts: readonly OverviewPart[]): Application[] {
  const { nodes } = status.nodes;
  const nameOf = namesOfNodes(nodes);
  const outdated = parts.flatMap((part) => part.outdated ?? []);
  const isOutdated = ({ kind, name, node }: Application) =>
    outdated.some((one) => one.kind === kind && one.name === name && one.host === nameOf(node));
  const reported = currentApplications(status);
  // Until the new host has the containers, the old row is the only one.
  const hasSuccessor = ({ kind, name }: Application) =>
    reported.some((other) => other.kind === kind && other.name === name && !isOutdated(other));
  const all = reported.filter((one) => !(isOutdated(one) && hasSuccessor(one)));
  for (const { host, ...unlisted } of parts.flatMap((part) => part.unlisted ?? [])) {
    const node = nodes.find(({ id }) => nameOf(id) === host)?.id;
    if (node === undefined) continue;
    if (!all.some((one) => one.name === unlisted.name && one.kind === unlisted.kind && one.node === node))
      all.push({ ...unlisted, node, containers: [], stopped: [] });
  }
  return all;
}

function blockerOfHost(node: NodeMessage | undefined, name: string): string | null {
  if (node?.isStopped === true) return `the plugin of host ${name} is stopped`;
  return node && shownState(node) === 'alive' ? null : `host ${name} is unavailable`;
}

/** An application has only as many copies as the volume with the fewest. */
function copiesOf(volumes: readonly VolumeMessage[], poolStates: ReadonlyMap<string, string>): Cell {
  const hosts = [...new Set(volumes.map(({ status }) => status.host ?? '').filter(Boolean))];
  if (hosts.length > 0) return { text: '1 copy', detail: `on ${few(hosts, 3)}` };
  const pool = volumes[0]?.status.pool;
  if (pool === undefined) return { text: 'no openebs volume', tone: 'absent' };
  const state = poolStates.get(pool)?.split(';')[0];
  return state === undefined
    ? { text: 'in Ceph', detail: `pool ${pool}` }
    : { text: `pool ${pool}`, detail: state };
}
