/** Decides what `network create` does. A pure function. */
import { few } from '../../lib/text.js';
import type { NetworksRecord } from './record.js';
import type { HostReport } from './routes.js';

export interface ObservedHost {
  readonly node: string;
  readonly name: string;
  /** Null if it does not answer. */
  readonly report: HostReport | null;
}

export interface NetworkRequest {
  readonly name: string;
  readonly isInternal: boolean;
  readonly isEncrypted: boolean;
}

/** A network of one host that becomes a part of that of all. */
export interface Conversion {
  readonly node: string;
  readonly host: string;
  readonly containers: readonly string[];
  /** The Compose project that has created it; empty if none has. */
  readonly project: string;
}

export interface CreationPlan {
  /** Each begins with its host, and has its remedy. */
  readonly blockers: readonly string[];
  /** `new`: the plugin makes one. `own`: it has made one. `user`: the hosts are in one of the user. */
  readonly swarm: 'new' | 'own' | 'user';
  /** The names of the hosts that get the network now. */
  readonly hosts: readonly string[];
  /** Why the others do not. */
  readonly notes: readonly string[];
  readonly conversions: readonly Conversion[];
}

type Answering = ObservedHost & { readonly report: HostReport };

/** Returns the hosts that answer, and that let others use their engine. */
export function participantsOf(hosts: readonly ObservedHost[]): Answering[] {
  return hosts.filter((host): host is Answering => host.report?.sharesEngine === true);
}

export function planCreation(
  record: NetworksRecord | null,
  hosts: readonly ObservedHost[],
  request: NetworkRequest,
): CreationPlan {
  const taking = participantsOf(hosts);
  const existing = record?.networks.find(({ name }) => name === request.name);
  const isBeingFounded = (record?.swarm?.founder ?? null) !== null;
  const isInUse = record !== null && record.networks.length > 0 && !isBeingFounded;
  // A manager without networks in the record is that of a Swarm that the cluster has lost with its records.
  const hasUserSwarm = taking.some(
    ({ report: { swarm } }) =>
      swarm !== null && (!swarm.isJoinedByPlugin || (swarm.isManager && !isBeingFounded)),
  );
  const swarm = isInUse ? (record.swarm ? 'own' : 'user') : hasUserSwarm ? 'user' : 'new';
  const { isInternal } = existing ?? request;
  const localOf = ({ report }: Answering) => report.networks.find(({ name }) => name === request.name);
  const blockersOf = (host: Answering): string[] => {
    const { hasLiveRestore, interface: own } = host.report;
    const local = localOf(host);
    return [
      ...(hasLiveRestore
        ? ['Docker allows no Swarm with its setting live-restore: turn that off in /etc/docker/daemon.json']
        : []),
      ...(own === null && swarm !== 'user'
        ? ['it has no address that other hosts reach: run "docker openebs cluster init --advertise ADDRESS"']
        : []),
      ...(local?.blockers ?? []),
      ...(local?.driver === 'bridge' && local.isInternal !== isInternal
        ? [
            `its network ${request.name} is ${isInternal ? 'not internal: leave out' : 'internal: add'} --internal`,
          ]
        : []),
    ];
  };
  const isChanged =
    existing &&
    ((request.isInternal && !existing.isInternal) || (request.isEncrypted && !existing.isEncrypted));
  return {
    blockers: [
      ...(isChanged ? [`network ${request.name} exists with other options: remove it first`] : []),
      ...taking.flatMap((host) => blockersOf(host).map((text) => `host ${host.name}: ${text}`)),
      ...(swarm === 'user' ? blockersInUserSwarm(taking) : []),
    ],
    swarm,
    hosts: taking.map(({ name }) => name),
    notes: hosts.flatMap(({ name, report }) => {
      if (report === null) return `host ${name} does not answer, and gets the network when it is back`;
      return report.sharesEngine
        ? []
        : `host ${name} gets the network when you run there: docker openebs set CLUSTER_API=on`;
    }),
    conversions: taking.flatMap((host) => {
      const local = localOf(host);
      return local?.driver === 'bridge'
        ? { node: host.node, host: host.name, containers: local.containers, project: local.project }
        : [];
    }),
  };
}

function blockersInUserSwarm(hosts: readonly Answering[]): string[] {
  const manager = hosts.find(({ report }) => report.swarm?.isManager);
  if (manager === undefined)
    return ['some hosts are in a Swarm, but none is a manager: promote one with "docker node promote"'];
  const { managers = [] } = manager.report.swarm ?? {};
  const outside = hosts.filter(({ report }) => !report.swarm?.managers.some((id) => managers.includes(id)));
  if (outside.length === 0) return [];
  return [
    `host ${manager.name} has a Swarm without ${few(outside.map(({ name }) => name))}: join it there with "docker swarm join"`,
  ];
}
