/** Says for each application whether it runs, and collects what the services say about its safeguards. */
import { namesOfNodes } from '../../admin/host-names.js';
import type { NodeMessage, VolumeMessage } from '../../admin/messages.js';
import { poolStatesOf } from '../../admin/status/finding.js';
import { currentApplications, type Problem } from '../../admin/status/problems.js';
import type { Application } from '../../cluster/inventory/applications.js';
import { few } from '../../lib/text.js';
import { shownState } from '../nodes.js';
import type { ApplicationRow, Cell } from './messages.js';
import { blockerOf, type Sources } from './sources.js';

/** The title of the safeguard that the pools give. */
export const COPIES = 'Copies';

/** Returns null while etcd does not answer. */
export function applicationRowsOf(sources: Sources, problems: readonly Problem[]): ApplicationRow[] | null {
  const { inventory, nodes, overviewParts, workloads } = sources;
  if (!inventory || !workloads) return null;
  const nameOf = namesOfNodes(nodes.nodes);
  const volumeByName = new Map(sources.volumes.volumes.map((volume) => [volume.name, volume]));
  return withStoppedProjects(sources).map(({ node, ...application }): ApplicationRow => {
    const volumes = application.volumes.flatMap((name) => volumeByName.get(name) ?? []);
    const known = { ...application, host: nameOf(node), volumes: volumes.map(({ name }) => name) };
    const host = nodes.nodes.find(({ id }) => id === node);
    const listed = inventory.hosts.find((one) => one.node === node)?.containers ?? [];
    const lasting = known.containers.filter(
      (name) => !listed.some((one) => one.name === name && one.isOneTime && !one.isRunning),
    );
    const stopped = lasting.filter((name) => !listed.some((one) => one.name === name && one.isRunning));
    const notes = overviewParts.flatMap((part) => part.notesOnApplication?.(known, volumes) ?? []);
    const isDown = problems.some((problem) => problem.down.includes(known.name) && isAbout(problem, known));
    const hostBlocker = blockerOfHost(host, known.host);
    return {
      ...known,
      state: isDown ? 'down' : hostBlocker === null ? stateOf(lasting, stopped) : 'unknown',
      stopped,
      blocker: hostBlocker ?? volumes.map(blockerOf).find(Boolean) ?? null,
      disabled: Object.fromEntries(notes.flatMap(({ disabled = {} }) => Object.entries(disabled))),
      safeguards: {
        ...Object.fromEntries(notes.flatMap(({ safeguards = {} }) => Object.entries(safeguards))),
        [COPIES]: copiesOf(volumes, poolStatesOf(sources)),
      },
      gaps: notes.flatMap(({ gaps = [] }) => gaps),
      commands: notes.flatMap(({ commands = [] }) => commands),
    };
  });
}

/** False if a problem that names this application means one with the same name on another host. */
export function isAbout(
  { host, volumes = [] }: Problem,
  application: Pick<ApplicationRow, 'host' | 'volumes'>,
): boolean {
  if (host === undefined && volumes.length === 0) return true;
  return host === application.host || volumes.some((name) => application.volumes.includes(name));
}

function withStoppedProjects(sources: Sources): Application[] {
  const { nodes } = sources.nodes;
  const nameOf = namesOfNodes(nodes);
  const current = currentApplications(sources);
  const stopped = sources.overviewParts
    .flatMap(({ stoppedProjects = [] }) => stoppedProjects)
    .flatMap(({ host, name, volumes }): Application[] => {
      const node = nodes.find(({ id }) => nameOf(id) === host)?.id;
      if (node === undefined || current.some((one) => one.name === name && one.node === node)) return [];
      return [{ name, kind: 'project', node, containers: [], volumes }];
    });
  return [...current, ...stopped];
}

function blockerOfHost(node: NodeMessage | undefined, name: string): string | null {
  if (node?.isStopped === true) return `the plugin of host ${name} is stopped`;
  return node && shownState(node) === 'alive' ? null : `host ${name} is unavailable`;
}

function stateOf(containers: readonly string[], stopped: readonly string[]): ApplicationRow['state'] {
  if (stopped.length === containers.length) return 'stopped';
  return stopped.length === 0 ? 'running' : 'partly running';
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
