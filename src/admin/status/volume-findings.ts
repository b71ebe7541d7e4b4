/** Finds the problems that hosts report about volumes. */
import type { NodeMessage, VolumeMessage } from '../messages.js';
import type { NameOf } from '../../lib/host-names.js';
import { count, few } from '../../lib/text.js';
import { namesOfNodes } from '../host-names.js';
import { size } from '../../lib/size.js';
import { about, type Documents, type Finding, note, wrong } from './finding.js';
import { advice, command } from '../../lib/remedy.js';

/**
 * True if the finding about an unavailable or removed host, or its full pool, already explains the problem of
 * this volume.
 */
function isExplainedByHost(
  { state, node, pool = '' }: VolumeMessage['status'],
  { cluster, nodes }: Documents,
): boolean {
  if (state === 'full') return nodes.nodes.some((one) => one.id === node && one.fullPools?.includes(pool));
  if (state !== 'lost') return state === 'unavailable';
  return node !== cluster.node && nodes.nodes.every(({ id }) => id !== node);
}

/** Reports volumes that have an error or are in transition, and what other hosts report about themselves. */
export function* volumeFindings(documents: Documents): Generator<Finding> {
  const { nodes } = documents.nodes;
  const { volumes } = documents.volumes;
  const nameOf = namesOfNodes(nodes, volumes);
  for (const { name, status } of volumes) {
    const { state = 'unknown', node = '', error = '' } = status;
    if (isExplainedByHost(status, documents)) continue;
    const here = node === documents.cluster.node ? ' (this host)' : '';
    const where = node === '' ? '' : `, its data on ${nameOf(node)}${here}`;
    const details = `for details: docker openebs volume inspect ${name}`;
    const scope = {
      volumes: [name],
      isOutage: state === 'lost',
      causedBy: node === '' ? [] : [nameOf(node)],
    };
    const [object, what] = [`volume ${name}`, `${state}${where}: ${error}`];
    const resize = command`docker openebs volume resize ${name} SIZE`;
    const forget = command`docker openebs volume forget ${name}`;
    if (error !== '' && state === 'full')
      yield about(
        scope,
        wrong('volume-full', object, what, advice`delete files, or run "${resize}"; ${details}`),
      );
    else if (error !== '' && state === 'lost')
      yield about(
        scope,
        wrong('volume-lost', object, what, advice`if you cannot bring its data back, run "${forget}"`),
      );
    else if (error !== '') yield about(scope, wrong('volume-failed', object, what, details));
    else if (['creating', 'removing'].includes(state)) yield note('volume-changing', object, state + where);
  }
  yield* problemsOfOtherHosts(nodes, nameOf);
  yield* exposedPasswordFindings(documents);
}

function* exposedPasswordFindings({ volumes: { volumes } }: Documents): Generator<Finding> {
  for (const { name, status } of volumes)
    if (status.admittedFrom !== undefined)
      yield note(
        'volume-password-exposed',
        `volume ${name}`,
        'hosts that were removed from the cluster may know its iSCSI password',
        'restart its containers when you can: this changes the password',
      );
}

/** Among the problems that a host reports, the empty name is the host itself. */
function* problemsOfOtherHosts(nodes: readonly NodeMessage[], nameOf: NameOf): Generator<Finding> {
  for (const { id, self, state, problems = {} } of nodes) {
    const problem = problems[''];
    if (!self && state === 'alive' && problem !== undefined)
      yield wrong('host-problem', `host ${nameOf(id)}`, problem, 'do this on that host');
  }
}

/** Reports the volumes that containers use over the network, although a host stores them. */
export function* remoteUseFindings({ nodes, volumes }: Documents): Generator<Finding> {
  const nameOf = namesOfNodes(nodes.nodes, volumes.volumes);
  const remote = volumes.volumes.flatMap(({ name, status: { node = '', attachedTo = '' } }) =>
    attachedTo === '' || node === '' || node === attachedTo
      ? []
      : [`${name} (data on ${nameOf(node)}, containers on ${nameOf(attachedTo)})`],
  );
  if (remote.length > 0)
    yield note(
      'volumes-remote',
      'distance',
      `${count(remote.length, 'volume is', 'volumes are')} used over the network: ${few(remote)}`,
      'to get the full speed of the disk, run the containers on the host with the data',
    );
}

/** As long as the journal keeps the event. */
const EARLY_DELETION_MS = 7 * 86_400_000;

/**
 * Reports the volumes that the plugin has lately purged before their time: one note for each host and cause.
 */
export function* earlyDeletionFindings({ earlyDeletions }: Documents): Generator<Finding> {
  const recent = (earlyDeletions?.deletions ?? []).filter(
    ({ purgedAt }) => Date.now() - Date.parse(purgedAt) < EARLY_DELETION_MS,
  );
  for (const newest of recent) {
    const { host, purgedAt, why } = newest;
    const group = recent.filter((one) => one.host === host && one.why === why);
    if (group[0] !== newest) continue;
    const volumes = few(group.map(({ name, allocatedBytes }) => `${name} (${size(allocatedBytes)})`));
    const finding = note(
      'trash-purged-early',
      'trash',
      `host ${host} purged ${count(group.length, 'removed volume')} early, last at ${purgedAt}: ${volumes}. Cause: ${why}`,
      'to keep removed volumes for their whole time, free some space there',
    );
    yield about({ key: `host ${host} at ${purgedAt}` }, finding);
  }
}
