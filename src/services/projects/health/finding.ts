/** Says what has failed in a project, and what to do. */
import { few } from '../../../lib/text.js';
import type { FailedContainer, ProjectFailure } from '../model/failure.js';
import type { ProjectFinding } from '../places/place.js';
import { rollbackCommand } from '../rollback/command.js';

export function describeFailure(project: string, { containers, update }: ProjectFailure): ProjectFinding[] {
  const [first] = containers;
  if (first === undefined) return [];
  const { fault, name } = first;
  const isStopped = fault === 'exited' || fault === 'cannot start';
  const advice = [
    `to see why, run "docker ${fault === 'cannot start' ? 'start' : 'logs'} ${name}"`,
    update && `To undo its last update, run "${rollbackCommand({ project, snapshot: update })}"`,
    fault === 'exited' && !update && `To start it again, run "docker start ${name}"`,
    `If you do not need the container, run "docker ${isStopped ? 'rm' : 'stop'} ${name}"`,
  ];
  // A notification knows a problem by its first clause, so that must not change with the containers.
  const what = `it does not work: ${few(containers.map(describeContainer))}`;
  return [{ what, todo: advice.filter(Boolean).join('. '), isOutage: true }];
}

function describeContainer({ exitCode, fault, name }: FailedContainer): string {
  if (fault === 'exited') return `${name} has exited with code ${String(exitCode)}`;
  return `${name} ${fault === 'unhealthy' ? 'is unhealthy' : fault}`;
}
