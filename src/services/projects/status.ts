/**
 * Finds the Compose projects that do not work or have gaps, those whose snapshot, rollback or move is in
 * progress or has failed, the snapshots that cannot be used, and the hosts whose `cluster leave --to` is not
 * complete.
 */
import {
  about,
  local,
  type Documents,
  type Finding,
  note,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
} from '../../admin/status/finding.js';
import { getIfAnswered } from '../../admin/client.js';
import type { ProjectReport } from './reports.js';
import { advice, command, onHost } from '../../lib/remedy.js';

const KINDS = ['project snapshot', 'project rollback', 'project move'];

export const status: ServiceStatus = {
  read,
  taskNames: {
    projects: 'definitions of Compose projects',
    projectSnapshots: 'snapshots of Compose projects',
  },
};

async function read({ admin, documents, readSlow }: StatusSources): Promise<StatusPart> {
  const [known, answer, reported] = await Promise.all([
    documents,
    // The plugin lists the snapshots of volumes for this answer, also in Ceph.
    readSlow('/v1/project-problems'),
    getIfAnswered(admin, '/v1/project-reports'),
  ]);
  const broken = (reported?.projects ?? []).flatMap((report) => {
    const { host, name } = report;
    const object = host === reported?.host ? `project ${name}` : `project ${name} on host ${host}`;
    return findingsOf(report, known).map((finding) => ({ ...finding, object, causedBy: [host] }));
  });
  return {
    findings: [
      ...broken,
      ...(reported?.crashLoops ?? []),
      ...projectFindings(known, answer?.problems ?? []),
      ...retirementFindings(known),
    ],
  };
}

/**
 * During a move, both hosts have the containers, and the new host gets the Compose files last. The advice for
 * a stray copy would remove the containers with which the old host takes the project back.
 */
function findingsOf(report: ProjectReport, { nodes, operations }: Documents): readonly Finding[] {
  const { gaps, host, name, problems, realHost } = report;
  // The move of a lost host counts as running until that host is back.
  const isAlive = (node: string) =>
    nodes.nodes.some(({ id, state }) => id === node && state !== 'unavailable');
  const move = operations?.operations
    .filter(({ kind, state, subject }) => kind === 'project move' && state === 'running' && subject === name)
    .find(({ node }) => isAlive(node));
  if (move !== undefined && realHost !== undefined) return [];
  return move === undefined || move.host === host ? [...problems, ...gaps] : problems;
}

/** Only the command lets a host leave, and it may have been killed while the plugin emptied the host. */
function* retirementFindings({ nodes, operations }: Documents): Generator<Finding> {
  const all = (operations?.operations ?? []).filter(({ kind }) => kind === 'retirement');
  const newest = new Map(all.map((operation) => [operation.node, operation]));
  for (const { endedAt, error, host, node, state } of newest.values()) {
    if (!nodes.nodes.some(({ id }) => id === node)) continue;
    if (state === 'succeeded')
      yield note(
        'retirement-unfinished',
        `host ${host}`,
        `was emptied at ${endedAt ?? ''}, but is still in the cluster`,
        advice`on host ${host}: sudo ${onHost(host, command`docker openebs cluster leave`)}`,
      );
    if (state === 'failed')
      yield note(
        'retirement-unfinished',
        `host ${host}`,
        `its retirement failed at ${endedAt ?? ''}: ${error}`,
        `remove the cause, and repeat "docker openebs cluster leave --to" on host ${host}`,
      );
  }
}

/**
 * Reports the problems of this host's projects, and the last operation of each project, unless it has
 * succeeded or was canceled.
 */
function* projectFindings({ operations }: Documents, problems: readonly Finding[]): Generator<Finding> {
  yield* local(problems);
  const all = (operations?.operations ?? []).filter(({ kind }) => KINDS.includes(kind));
  const newest = new Map(all.map((operation) => [`${operation.node} ${operation.subject}`, operation]));
  for (const { kind, subject, host, state, error, remarks, endedAt } of newest.values()) {
    const [object, what] = [`project ${subject}`, `a ${kind} on host ${host}`];
    const key = `${object} on host ${host}`;
    const details = [error, ...remarks].filter((part) => part !== '');
    if (state === 'running')
      yield about(
        { key },
        note(
          'project-operation',
          object,
          [`${what} is in progress`, ...details].join(': '),
          'to see how far it is: docker openebs operation ls',
        ),
      );

    if (state === 'failed')
      yield about(
        { key },
        note('project-operation', object, [`${what} failed at ${endedAt ?? ''}`, ...details].join(': ')),
      );
  }
}
