/** Finds the problems of the hosts of a cluster and of their pools. */
import type { NodeMessage, VolumeMessage } from '../messages.js';
import { adviseOnSilentHost, MAY_BE_LOST_SECONDS } from '../../volumes/silent-hosts.js';
import { count, few } from '../../lib/text.js';
import { namesOfNodes } from '../host-names.js';
import { span } from '../../lib/duration.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import { about, type Documents, type Finding, note, wrong } from './finding.js';
import { fullImage } from './space-findings.js';
import { type Advice, advice, command, joinAdvice, onHost } from '../../lib/remedy.js';

/** Reports the hosts whose own disk fails. For this host, that also works without etcd. */
export function* diskFindings(documents: Documents): Generator<Finding> {
  const { nodes } = documents.nodes;
  const nameOf = namesOfNodes(nodes);
  for (const id of new Set([documents.cluster.node, ...nodes.map((node) => node.id)])) {
    const problem = diskProblemOf(documents, id);
    if (problem === undefined) continue;
    const finding = wrong(
      'host-disk-failed',
      `host ${nameOf(id)}`,
      problem,
      'run "dmesg" on that host. Repair or replace the disk, then reboot the host. If its file system is frozen, thaw it (fsfreeze -u). If it is only overloaded, this ends by itself',
      'its projects that have a standby fail over after FAILOVER_AFTER (a setting, default 45 s). Other problems of that host may have the same cause',
    );
    yield about({ host: nameOf(id), isHostFailure: true, isOutage: true }, finding);
  }
}

/** Describes the disk failure of a host; undefined if none is known. */
export function diskProblemOf(
  { cluster, health, nodes }: Documents,
  node: string | null,
): string | undefined {
  if (node === cluster.node) return health.problems['disk'];
  return nodes.nodes.find(({ id }) => id === node)?.diskProblem;
}

/**
 * Reports hosts that are unavailable, stopped, duplicated or drained, pools that are full or not mounted, and
 * different versions of the plugin.
 */
export function* nodeFindings({ nodes: { nodes }, volumes: { volumes } }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes);
  for (const node of nodes) {
    const { id, duplicate, state, error, drained } = node;
    const host = `host ${nameOf(id)}`;
    const failure = { host: nameOf(id), isHostFailure: !node.self };
    const stored = volumes.filter(({ status }) => status.node === id).map(({ name }) => name);
    if (state === 'unavailable')
      yield about(
        node.self ? { isLocal: true } : { ...failure, isOutage: true, volumes: stored },
        unavailableNode(node, nameOf(id), volumes),
      );
    if (node.isStopped === true) yield about(failure, stoppedPlugin(node, nameOf(id), volumes));
    else if (state === 'alive') yield* poolFindings(node, nameOf(id), volumes);
    if (duplicate !== undefined)
      yield wrong(
        'host-duplicate',
        host,
        `host ${duplicate} has the same node ID ${id}, so it can use no volumes`,
        'on that host, run "docker openebs status" and follow it',
      );
    if (error !== '' && state !== 'unknown')
      yield wrong(
        'record-unreadable',
        host,
        error,
        'if that host has a newer plugin, upgrade the plugin on this host. Otherwise restart the plugin on that host: it then writes its record again',
      );
    if (drained)
      yield note(
        'host-drained',
        host,
        'is drained: it gets no new volumes, and other hosts run etcd',
        advice`to use it again: ${command`docker openebs host drain --undo ${nameOf(id)}`}`,
      );
  }
  const versions = [...new Set(nodes.map(({ pluginVersion }) => pluginVersion).filter(Boolean))];
  const different = count(versions.length, 'different version');
  if (versions.length > 1)
    yield note('versions-differ', 'hosts', `they run ${different} of the plugin: ${few(versions)}`);
}

function stoppedPlugin({ id }: NodeMessage, host: string, volumes: readonly VolumeMessage[]): Finding {
  const names = volumes
    .filter(({ status }) => status.node === id || status.attachedTo === id)
    .map(({ name }) => name);
  const enable = onHost(host, command`docker plugin enable openebs`);
  return wrong(
    'plugin-stopped',
    `host ${host}`,
    'its plugin is stopped',
    advice`if an upgrade is in progress there, wait for it. Otherwise start Docker on that host, and enable the plugin (${enable}), or install it again if it was removed`,
    names.length === 0
      ? ''
      : `running containers keep their volumes, but no other container can mount ${few(names)}`,
  );
}

function* poolFindings(
  { id, self, pools, fullPools = [], unmountedPools = [] }: NodeMessage,
  hostName: string,
  volumes: readonly VolumeMessage[],
): Generator<Finding> {
  const host = `host ${hostName}`;
  // On this host, the task that mounts the pools reports the failure with its cause.
  const namesIn = (pool: string) =>
    volumes.filter(({ status }) => status.node === id && status.pool === pool).map(({ name }) => name);
  for (const pool of self ? [] : unmountedPools)
    yield about(
      { key: `pool ${pool} on ${host}`, volumes: namesIn(pool), isOutage: true },
      wrong(
        'pool-unusable',
        host,
        `pool ${pool} is not mounted, or has lost its image`,
        'run "docker openebs pool ls", which shows the cause',
        'its volumes are unavailable',
      ),
    );
  for (const pool of fullPools) {
    const names = namesIn(pool);
    const what = `pool ${pool} is full`;
    const todo = 'free some space on the disk of the pool';
    const key = `pool ${pool} on ${host}`;
    const finding = pools[pool]?.isFixedImage
      ? fullImage(pool, hostName, what)
      : wrong('pool-full', host, what, todo);
    yield names.length > 0
      ? { ...finding, key, volumes: names, meanwhile: `writes to ${few(names)} may fail` }
      : { ...finding, key, level: 'note', what: `${what}, so it has no space for new volumes` };
  }
}

function unavailableNode(
  { id, self, unavailableSeconds }: NodeMessage,
  name: string,
  volumes: readonly VolumeMessage[],
): Finding {
  const since = unavailableSeconds === null ? '' : ` for at least ${span(unavailableSeconds)}`;
  if (self)
    return wrong(
      'heartbeat-missing',
      'this host',
      `has written no heartbeat to etcd${since}`,
      `find the reason in the plugin's log: ${LOG_COMMAND}`,
      'other hosts can take over volumes that containers here use but other hosts store; these containers then get I/O errors',
    );
  const names = (found: readonly VolumeMessage[]) => few(found.map((volume) => volume.name));
  const stored = volumes.filter(({ status }) => status.node === id);
  // Leaves out volumes that the unavailable node itself stores, because no host can mount them.
  const held = volumes.filter(({ status }) => status.attachedTo === id && status.node !== id);
  const data = stored.length > 0 ? `; it stores ${count(stored.length, 'volume')}: ${names(stored)}` : '';
  const mayBeLost = (unavailableSeconds ?? Infinity) >= MAY_BE_LOST_SECONDS;
  const takeover =
    held.length > 0
      ? `other hosts can mount ${names(held)} when that host has been unavailable for FAILOVER_AFTER (a setting, default 45 s)`
      : '';
  return wrong(
    'host-unavailable',
    `host ${name}`,
    `is unavailable: no heartbeat${since}${data}`,
    joinAdvice([
      'start that host again: Docker must run there, and the plugin must be enabled. "docker openebs doctor" on that host shows problems',
      // Without --force, `host rm` refuses a host that stores volumes.
      stored.length > 0 && mayBeLost ? adviseOnLostData(name) : adviseOnSilentHost(name, unavailableSeconds),
    ]),
    takeover,
  );
}

function adviseOnLostData(host: string): Advice {
  const remove = command`docker openebs host rm --force ${host}`;
  return advice`If the host is permanently lost, give up its volumes, and go on with the last backups: run "${remove}", "docker openebs backup restore --project NAME" and "docker compose up -d"`;
}

/** Reports hosts that were removed, or have left with --force, and still store volumes. */
export function* removedHostFindings({
  cluster,
  nodes,
  volumes: { volumes },
}: Documents): Generator<Finding> {
  if (nodes.problem !== null) return;
  const known = new Set(['', cluster.node, ...nodes.nodes.map(({ id }) => id)]);
  for (const id of new Set(volumes.map(({ status }) => status.node ?? ''))) {
    if (known.has(id)) continue;
    const stored = volumes.filter(({ status }) => status.node === id).map(({ name }) => name);
    const restore = command`docker openebs backup restore ${stored[0] ?? ''}`;
    const finding = wrong(
      'host-removed',
      `host ${namesOfNodes(nodes.nodes, volumes)(id)}`,
      `is not in the cluster any more, but stores ${count(stored.length, 'volume')}: ${few(stored)}`,
      advice`to keep the data, let that host join again. To go on with the last backup: ${restore}, or --project NAME. To give the data up, remove the containers of these volumes, then run "docker volume rm" for each`,
    );
    yield about({ volumes: stored, isOutage: true }, finding);
  }
}
