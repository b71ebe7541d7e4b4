/** Finds the problems of a cluster in what this host's plugin reports. Pure. */
import type {
  ClusterMessage,
  HealthMessage,
  NodeMessage,
  RegistryMessage,
  VolumeMessage,
} from '../../admin/messages.js';
import type { NameOf } from '../../lib/host-names.js';
import { few } from '../../lib/text.js';
import { namesOfNodes } from '../nodes.js';
import { count, span } from '../output/table.js';
import { readLog } from '../unreachable.js';
import { waitingContainerFindings } from './container-findings.js';
import { formationFindings, majorityLost } from './etcd-findings.js';
import { type Documents, type Finding, note, taskNames, wrong } from './finding.js';
import { isOnlyVoter, ownMemberFailure } from './member-failure.js';

/** Problems first, then notes. Within each group the most serious finding is first, because it may cause the others. */
export function findingsOf(documents: Documents): Finding[] {
  const found = [
    ...etcdFindings(documents),
    ...formationFindings(documents),
    ...taskFindings(documents),
    ...nodeFindings(documents),
    ...removedHostFindings(documents),
    ...volumeFindings(documents),
    ...waitingContainerFindings(documents),
    ...distanceFindings(documents),
    ...recordFindings(documents.health),
    ...observationFindings(documents.health),
    ...containerFindings(documents.health),
  ];
  const of = (wanted: Finding['level']) => found.filter(({ level }) => level === wanted);
  return [...of('wrong'), ...of('note')];
}

function etcdFindings(documents: Documents): Finding[] {
  const { cluster, health } = documents;
  // The failure of the only member has a finding of its own.
  if (cluster.etcd.usable || (ownMemberFailure(cluster) && isOnlyVoter(cluster))) return [];
  const why = cluster.etcd.problem ?? 'it does not answer';
  const ownProblem = health.problems['etcd'] ?? why;
  const cause = ownProblem === why ? why : `${why}; the plugin cannot run etcd: ${ownProblem}`;
  return [majorityLost(documents, cause) ?? etcdUnusable(cluster, cause)];
}

function etcdUnusable({ etcd }: ClusterMessage, cause: string): Finding {
  const impact =
    'volumes that are attached to this host keep working, but no volume can be created, removed or attached. The plugin ';
  const fix = 'fix the cause that is named above';
  if (etcd.none === true) return wrong('state of this host', cause, fix, `${impact}retries automatically`);
  if (!etcd.own) {
    const where = `etcd must run at ${etcd.endpoints.join(', ')}, and this host must reach it`;
    return wrong('etcd', cause, `${fix}: ${where}`, `${impact}retries automatically`);
  }
  const retry = 'restarts etcd if it has stopped, and retries automatically';
  return wrong('etcd', cause, `${fix}; for details: docker logs openebs-etcd`, impact + retry);
}

/** Tasks of the plugin that fail. Skips those that fail only because etcd is unusable. */
function* taskFindings({ health, cluster }: Documents): Generator<Finding> {
  const { etcd } = cluster;
  for (const [task, why] of Object.entries(health.problems)) {
    if (task === 'etcd' && ownMemberFailure(cluster)) continue;
    if (!etcd.usable && (task === 'etcd' || why === etcd.problem || why.includes('etcd at '))) continue;
    const todo = `fix the cause that is named above; the plugin's log shows more: ${readLog}`;
    const impact =
      task === 'node'
        ? 'until NODE_ID is correct, the plugin only lists volumes: it does not create, mount or remove them'
        : 'the plugin retries every 15 s';
    yield wrong(taskNames[task] ?? task, why, todo, impact);
  }
}

function* nodeFindings({ nodes: { nodes }, volumes: { volumes } }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes);
  for (const node of nodes) {
    const { id, copy, state, error, drained } = node;
    const host = `host ${nameOf(id)}`;
    if (state === 'unavailable') yield unavailableNode(node, host, volumes);
    if (node.isStopped === true) yield stoppedPlugin(node, host, volumes);
    else if (state === 'alive') yield* poolFindings(node, host, volumes);
    if (copy !== undefined)
      yield wrong(
        host,
        `host ${copy} has the same node ID ${id}, so it can use no volumes`,
        'on that host, run "docker openebs status" and follow it',
      );
    if (error !== '' && state !== 'unknown')
      yield wrong(
        host,
        error,
        'if that host has a newer plugin, upgrade the plugin on this host. Otherwise restart the plugin on that host: it then writes its record again',
      );
    if (drained)
      yield note(
        host,
        'is drained: it gets no new volumes, and other hosts run etcd',
        `to use it again: docker openebs node drain --undo ${nameOf(id)}`,
      );
  }
  const versions = [...new Set(nodes.map(({ pluginVersion }) => pluginVersion).filter(Boolean))];
  const different = count(versions.length, 'different version');
  if (versions.length > 1) yield note('hosts', `they run ${different} of the plugin: ${few(versions)}`);
}

function stoppedPlugin({ id }: NodeMessage, host: string, volumes: readonly VolumeMessage[]): Finding {
  const names = volumes
    .filter(({ status }) => status.node === id || status.attachedTo === id)
    .map(({ name }) => name);
  return wrong(
    host,
    'its plugin is stopped',
    'if an upgrade is in progress there, wait for it. Otherwise start Docker on that host, and enable the plugin: docker plugin enable openebs',
    names.length === 0
      ? ''
      : `running containers keep their volumes, but no other container can mount ${few(names)}`,
  );
}

function* poolFindings(
  { id, fullPools = [] }: NodeMessage,
  host: string,
  volumes: readonly VolumeMessage[],
): Generator<Finding> {
  for (const pool of fullPools) {
    const names = volumes
      .filter(({ status }) => status.node === id && status.pool === pool)
      .map(({ name }) => name);
    const what = `pool ${pool} is full`;
    const todo = 'free some space on the disk of the pool';
    yield names.length > 0
      ? wrong(host, what, todo, `writes to ${few(names)} may fail`)
      : note(host, `${what}, so it has no space for new volumes`, todo);
  }
}

function unavailableNode(
  { id, self, unavailableSeconds }: NodeMessage,
  host: string,
  volumes: readonly VolumeMessage[],
): Finding {
  const since = unavailableSeconds === null ? '' : ` for at least ${span(unavailableSeconds)}`;
  if (self)
    return wrong(
      'this host',
      `has written no heartbeat to etcd${since}`,
      `find the reason in the plugin's log: ${readLog}`,
      'other hosts can take over volumes that containers here use but other hosts store; these containers then get I/O errors',
    );
  const names = (found: readonly VolumeMessage[]) => few(found.map((volume) => volume.name));
  const stored = volumes.filter(({ status }) => status.node === id);
  // Leaves out volumes that the unavailable node itself stores, because no host can mount them.
  const held = volumes.filter(({ status }) => status.attachedTo === id && status.node !== id);
  const data = stored.length > 0 ? `; it stores ${count(stored.length, 'volume')}: ${names(stored)}` : '';
  const takeover =
    held.length > 0
      ? `other hosts can mount ${names(held)} when that host has been unavailable for FAILOVER_AFTER (a setting, default 30 s)`
      : '';
  return wrong(
    host,
    `is unavailable: no heartbeat${since}${data}`,
    'start that host again: Docker must run there, and the plugin must be enabled. "docker openebs doctor" on that host shows problems. ' +
      'If the host is permanently lost, remove it with "docker openebs node rm"',
    takeover,
  );
}

/** A host that was removed, or has left with --force, leaves the records of its volumes. */
function* removedHostFindings({ cluster, nodes, volumes: { volumes } }: Documents): Generator<Finding> {
  if (nodes.problem !== null) return;
  const known = new Set(['', cluster.node, ...nodes.nodes.map(({ id }) => id)]);
  for (const id of new Set(volumes.map(({ status }) => status.node ?? ''))) {
    if (known.has(id)) continue;
    const stored = volumes.filter(({ status }) => status.node === id).map(({ name }) => name);
    yield wrong(
      `host ${namesOfNodes(nodes.nodes, volumes)(id)}`,
      `is not in the cluster any more, but stores ${count(stored.length, 'volume')}: ${few(stored)}`,
      'to keep the data, let that host join again. To give it up, remove the containers of these volumes, then run "docker volume rm" for each',
    );
  }
}

/** The finding about a host that is unavailable or was removed stands for all of its volumes. */
function isExplainedByHost({ state, node }: VolumeMessage['status'], { cluster, nodes }: Documents): boolean {
  if (state !== 'lost') return state === 'unavailable';
  return node !== cluster.node && nodes.nodes.every(({ id }) => id !== node);
}

function* volumeFindings(documents: Documents): Generator<Finding> {
  const { nodes } = documents.nodes;
  const { volumes } = documents.volumes;
  const nameOf = namesOfNodes(nodes, volumes);
  for (const { name, status } of volumes) {
    const { state = 'unknown', node = '', error = '' } = status;
    if (isExplainedByHost(status, documents)) continue;
    const here = node === documents.cluster.node ? ' (this host)' : '';
    const place = node === '' ? '' : `, its data on ${nameOf(node)}${here}`;
    const details = `for details: docker openebs volume inspect ${name}`;
    if (error !== '') yield wrong(`volume ${name}`, `${state}${place}: ${error}`, details);
    else if (['creating', 'removing'].includes(state)) yield note(`volume ${name}`, state + place);
  }
  yield* problemsOfOtherHosts(nodes, nameOf);
  yield* knownPasswords(documents);
}

function* knownPasswords({ volumes: { volumes } }: Documents): Generator<Finding> {
  for (const { name, status } of volumes)
    if (status.admittedFrom !== undefined)
      yield note(
        `volume ${name}`,
        'hosts that were removed from the cluster may know its iSCSI password',
        'restart its containers when you can: this changes the password',
      );
}

/** Among the problems that a host reports, the empty name is the host itself. */
function* problemsOfOtherHosts(nodes: readonly NodeMessage[], nameOf: NameOf): Generator<Finding> {
  for (const { id, self, state, troubles = {} } of nodes) {
    const problem = troubles[''];
    if (!self && state === 'alive' && problem !== undefined)
      yield wrong(`host ${nameOf(id)}`, problem, 'do this on that host');
  }
}

/** Volumes that containers use over the network. */
function* distanceFindings({ nodes, volumes }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes.nodes, volumes.volumes);
  const remote = volumes.volumes.flatMap(({ name, status: { node = '', attachedTo = '' } }) =>
    attachedTo === '' || node === attachedTo
      ? []
      : [`${name} (data on ${nameOf(node)}, containers on ${nameOf(attachedTo)})`],
  );
  if (remote.length > 0)
    yield note(
      'distance',
      `${count(remote.length, 'volume is', 'volumes are')} used over the network: ${few(remote)}`,
      'to get the full speed of the disk, run the containers on the host with the data',
    );
}

function* recordFindings({ recordsComplete, cache, strays = [] }: HealthMessage): Generator<Finding> {
  if (recordsComplete === false)
    yield wrong(
      'records',
      'this host does not know all volumes',
      'make sure that etcd answers: the plugin then loads the missing records',
      'while etcd does not answer, this host cannot mount or remove the volumes that it does not know',
    );
  const reload = 'the plugin loads the records again when etcd answers';
  if (cache?.state === 'damaged')
    yield wrong('cache', cache.reason, 'check the disk of /var/lib/openebs', reload);
  if (cache?.state === 'rebuilt')
    yield note('cache', `${cache.reason}. The plugin has read all records from etcd again`);
  for (const { what, why = 'belongs to no volume', hint } of strays)
    yield wrong('orphaned item', `${what} ${why}`, hint, 'the plugin does not remove it');
}

function* containerFindings({ image, repairs = [] }: HealthMessage): Generator<Finding> {
  const older = (image?.older ?? []).map(({ container }) => container);
  // The etcd container has a finding of its own.
  const others = older.filter((container) => container !== 'openebs-etcd');
  if (others.length > 0)
    yield note(
      'upgrade',
      `these containers are in use and still run an older image: ${few(others)}`,
      'nothing: the plugin recreates them when their volumes are not in use',
    );
  const last = repairs.at(-1);
  const since = `${count(repairs.length, 'repair')} since the plugin started`;
  if (last) yield note('repairs', `${since}; the last one at ${last.time}: ${last.container}: ${last.what}`);
}

/** Problems with Docker's events, the journal and the registrator on this host. */
function* observationFindings({ observed }: HealthMessage): Generator<Finding> {
  if (observed === undefined) return;
  const { stream, journal, registrator } = observed;
  if (!stream.connected) {
    const impact = 'registrations of containers can be outdated. The plugin reconnects automatically';
    const todo = 'check that Docker answers: docker version';
    yield wrong('events', 'the plugin receives no events from Docker', todo, impact);
  }
  if (journal.lost > 0) {
    const lost = `${count(journal.lost, 'event')} lost since the plugin started`;
    yield note('events', `${lost}, and not shown by "docker openebs events"`);
  }
  if (registrator !== null)
    yield* [...registratorFindings(registrator), ...unregisteredFindings(registrator)];
}

const MOST_PROBLEMS = 5;

/** Mostly notes, because a mistake of one container is no fault of the host. */
function* unregisteredFindings({ problems: all = [], policies }: RegistryMessage): Generator<Finding> {
  // etcd has findings of its own.
  const ofConsul = all.find(({ object, expected }) => object === 'consul' && !expected);
  if (ofConsul)
    yield wrong(
      'Consul',
      ofConsul.problem,
      'check the agent, and the settings CONSUL_* of the plugin',
      'its services can be outdated',
    );
  const problems = all.filter((problem) => problem !== ofConsul);
  const isShown = (text: string) => policies.some(({ problem }) => problem?.startsWith(text));
  const found = problems.filter(({ expected, problem }) => !expected && !isShown(problem));
  for (const { object, problem } of found.slice(0, MOST_PROBLEMS))
    yield note('registrator', `${object}: ${problem}`);
  if (found.length > MOST_PROBLEMS)
    yield note(
      'registrator',
      count(found.length - MOST_PROBLEMS, 'more problem'),
      'list them: sudo curl -s --unix-socket /run/openebs/admin.sock http://x/v1/registry',
    );
}

function* registratorFindings({ policies, ready }: RegistryMessage): Generator<Finding> {
  for (const { name, from, running, problem } of policies) {
    if (problem === null) continue;
    const todo = 'correct the policy: the plugin reads it again within seconds';
    const impact = running ? 'its earlier registrations stay' : 'it registers nothing new';
    yield wrong(`policy ${name}`, `${problem} (${from})`, todo, impact);
  }
  if (!ready)
    yield note(
      'registrator',
      'the initial registration is in progress: containers that were already running may not be registered yet',
    );
}
