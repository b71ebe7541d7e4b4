/** Says what has failed in a project, and what to do. */
import { few } from '../../../lib/text.js';
import type { FailedContainer, ProjectFailure } from '../model/failure.js';

import { rollbackRemedy } from '../rollback/command.js';
import { about, type Finding, wrong } from '../../../lib/finding.js';
import { advice, command, joinAdvice } from '../../../lib/remedy.js';

export function describeFailure(project: string, { containers, update }: ProjectFailure): Finding[] {
  const [first] = containers;
  if (first === undefined) return [];
  const { fault, name } = first;
  const isStopped = fault === 'exited' || fault === 'cannot start';
  const start = command`docker start ${name}`;
  const giveUp = command`docker ${isStopped ? 'rm' : 'stop'} ${name}`;
  const todo = joinAdvice([
    `to see why, run "docker ${fault === 'cannot start' ? 'start' : 'logs'} ${name}"`,
    update ? advice`To undo its last update, run "${rollbackRemedy({ project, snapshot: update })}"` : '',
    fault === 'exited' && !update ? advice`To start it again, run "${start}"` : '',
    advice`If you do not need the container, run "${giveUp}"`,
  ]);
  const what = `it does not work: ${few(containers.map(describeContainer))}`;
  return [about({ isOutage: true }, wrong('project-down', `project ${project}`, what, todo))];
}

function describeContainer({ exitCode, fault, name }: FailedContainer): string {
  if (fault === 'exited') return `${name} has exited with code ${String(exitCode)}`;
  return `${name} ${fault === 'unhealthy' ? 'is unhealthy' : fault}`;
}
