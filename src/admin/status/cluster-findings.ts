/** Finds the problems of a cluster in what this host's plugin reports. The functions here only compute. */
import type { ClusterMessage, HealthMessage } from '../messages.js';
import { count, few } from '../../lib/text.js';
import { LOG_COMMAND } from '../../lib/finding.js';
import { cephFindings } from './ceph-findings.js';
import { waitingContainerFindings } from './container-findings.js';
import { formationFindings, majorityLost } from './etcd-findings.js';
import {
  about,
  type Documents,
  type Finding,
  local,
  nameOfTask,
  note,
  type Status,
  wrong,
} from './finding.js';
import { isOnlyVoter, ownMemberFailure } from './member-failure.js';
import { earlyDeletionFindings, volumeFindings, remoteUseFindings } from './volume-findings.js';
import { diskFindings, nodeFindings, removedHostFindings } from './host-findings.js';
import { unreadableRecordFindings } from './record-findings.js';
import { observationFindings } from './registrator-findings.js';
import { spaceFindings } from './space-findings.js';
import { advice, command } from '../../lib/remedy.js';

/** It replaces the other findings: they would advise repairs of parts that have not run yet. */
const STARTING = wrong(
  'plugin-starting',
  'this host',
  'its plugin is still starting',
  `wait. If that takes more than five minutes, the plugin's log shows why: ${LOG_COMMAND}`,
  'no volume can be created or attached',
);

/**
 * Returns the problems first, then the notes. In each group the most serious finding is first, because it may
 * cause the others.
 */
export function findingsOf(documents: Status): Finding[] {
  if (documents.health.isStarting === true && !documents.cluster.etcd.usable)
    return [...diskFindings(documents), ...local([STARTING])];
  const found = [
    ...diskFindings(documents),
    ...etcdFindings(documents),
    ...formationFindings(documents),
    ...local(taskFindings(documents)),
    ...nodeFindings(documents),
    ...removedHostFindings(documents),
    ...cephFindings(documents),
    ...volumeFindings(documents),
    ...unreadableRecordFindings(documents),
    ...spaceFindings(documents),
    ...earlyDeletionFindings(documents),
    ...waitingContainerFindings(documents),
    ...local(documents.health.paths ?? []),
    ...(documents.parts ?? []).flatMap(({ findings }) => findings),
    ...remoteUseFindings(documents),
    ...notificationFindings(documents),
    ...local(recordFindings(documents.health)),
    ...local(observationFindings(documents.health)),
    ...ownContainerFindings(documents.health),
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
  if (etcd.none === true)
    return wrong('etcd-unusable', 'state of this host', cause, fix, `${impact}retries automatically`);
  if (!etcd.own) {
    const where = `etcd must run at ${etcd.endpoints.join(', ')}, and this host must reach it`;
    return wrong('etcd-unusable', 'etcd', cause, `${fix}: ${where}`, `${impact}retries automatically`);
  }
  const retry = 'restarts etcd if it has stopped, and retries automatically';
  return wrong(
    'etcd-unusable',
    'etcd',
    cause,
    `${fix}; for details: docker logs openebs-etcd`,
    impact + retry,
  );
}

/** Reports the tasks of the plugin that fail, except those that fail only because etcd is unusable. */
function* taskFindings({ health, cluster, pools, taskNames }: Status): Generator<Finding> {
  // The task that checks the pools runs only once a minute on an idle host, and reports only one of them.
  const poolProblems = pools?.findings ?? [];
  yield* poolProblems;
  const { etcd } = cluster;
  const needsEtcd = new Set(['etcd', ...(health.blockedByEtcd ?? [])]);
  for (const [task, why] of Object.entries(health.problems)) {
    if (task === 'pools' && poolProblems.length > 0) continue;
    // These have findings of their own.
    if (task === 'disk' || (task === 'etcd' && ownMemberFailure(cluster))) continue;
    if (!etcd.usable && (needsEtcd.has(task) || why === etcd.problem)) continue;
    if (task === 'suspension') {
      const todo =
        'start, replace or remove these containers. If one no longer exists, delete the named file when you no longer need it';
      yield wrong(
        'containers-left-stopped',
        'containers that an operation has stopped',
        why,
        todo,
        'the plugin no longer tries to start them',
      );
      continue;
    }
    const todo = `fix the cause that is named above; the plugin's log shows more: ${LOG_COMMAND}`;
    const impact =
      task === 'node'
        ? 'until NODE_ID is correct, the plugin only lists volumes: it does not create, mount or remove them'
        : 'the plugin retries every 15 s';
    yield about({ key: task }, wrong('task-failed', nameOfTask(task, taskNames), why, todo, impact));
  }
}

function* notificationFindings({ notifications }: Documents): Generator<Finding> {
  for (const { kind, failure, server } of notifications?.notifications ?? []) {
    const add = command`docker openebs notify add ${kind}`;
    const remove = command`docker openebs notify rm ${kind}`;
    const test = command`docker openebs notify test ${kind}`;
    if (server === undefined)
      yield wrong(
        'notification-lost',
        `notification ${kind}`,
        'the restore has not brought back its URL, which is in no backup',
        advice`${add}. If you do not need it: ${remove}`,
        'you do not learn of problems',
      );
    else if (failure !== undefined)
      yield wrong(
        'notification-failed',
        `notification ${kind}`,
        `its call failed at ${failure.at}: ${failure.reason}`,
        advice`remove the cause, and try it: ${test}. Or set another URL: ${add}`,
        'you may not learn of problems',
      );
  }
}

function* recordFindings({ recordsComplete, cache, orphanedItems = [] }: HealthMessage): Generator<Finding> {
  if (recordsComplete === false)
    yield wrong(
      'records-incomplete',
      'records',
      'this host does not know all volumes',
      'make sure that etcd answers: the plugin then loads the missing records',
      'while etcd does not answer, this host cannot mount or remove the volumes that it does not know',
    );
  const reload = 'the plugin loads the records again when etcd answers';
  if (cache?.state === 'damaged')
    yield wrong('records-incomplete', 'cache', cache.reason, 'check the disk of /var/lib/openebs', reload);
  if (cache?.state === 'rebuilt')
    yield note(
      'records-incomplete',
      'cache',
      `${cache.reason}. The plugin has read all records from etcd again`,
    );
  for (const { what, why = 'belongs to no volume', hint, remedies = [] } of orphanedItems)
    yield about(
      { key: what },
      wrong(
        'orphaned-item',
        'orphaned item',
        `${what} ${why}`,
        { todo: hint, remedies },
        'the plugin does not remove it',
      ),
    );
}

function* ownContainerFindings({ image, repairs = [] }: HealthMessage): Generator<Finding> {
  const older = (image?.older ?? []).map(({ container }) => container);
  // The etcd container has a finding of its own.
  const others = older.filter((container) => container !== 'openebs-etcd');
  if (others.length > 0)
    yield note(
      'versions-differ',
      'upgrade',
      `these containers are in use and still run an older image: ${few(others)}`,
      'nothing: the plugin recreates them when their volumes are not in use',
    );
  const last = repairs.at(-1);
  const since = `${count(repairs.length, 'repair')} since the plugin started`;
  if (last)
    yield note(
      'repaired',
      'repairs',
      `${since}; the last one at ${last.time}: ${last.container}: ${last.what}`,
    );
}
