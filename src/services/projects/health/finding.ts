/** Says what has failed in a project, and what to do. */
import { few } from '../../../lib/text.js';
import type { FailedContainer, FailedUpdate, ProjectFailure } from '../model/failure.js';
import type { CrashLoop } from './crash-loops.js';
import { rollbackRemedy } from '../rollback/command.js';
import { DAY_MS } from '../snapshots/history.js';
import { about, type Finding, wrong } from '../../../lib/finding.js';
import { advice, command, joinAdvice, onHost } from '../../../lib/remedy.js';

export function describeFailure(project: string, failure: ProjectFailure, directory?: string): Finding[] {
  const missing = failure.containers.filter(({ fault }) => fault === 'missing');
  const containers = failure.containers.filter((one) => !missing.includes(one));
  return [
    ...describeFaults(project, { ...failure, containers }),
    ...describeMissing(project, missing, directory),
  ];
}

/** For an application that is not protected. */
export function describeCrashLoop({ containers, name }: CrashLoop, host: string): Finding {
  const application = name.replace(/^\//, '');
  const object = `${application === name ? 'project' : 'container'} ${application}`;
  const stop = onHost(host, command`docker stop ${containers}`);
  const finding = wrong(
    'container-restarting',
    object,
    `${few(containers)} ${containers.length === 1 ? 'keeps' : 'keep'} restarting on host ${host}`,
    advice`to see why, run "docker logs ${containers[0] ?? ''}". If you do not need it, run "${stop}"`,
  );
  return about(
    { key: `${object} on host ${host}`, application, host, isOutage: true, causedBy: [host] },
    finding,
  );
}

function describeMissing(
  project: string,
  missing: readonly FailedContainer[],
  directory?: string,
): Finding[] {
  if (missing.length === 0) return [];
  const where = directory === undefined ? [] : ['--project-directory', directory];
  const up = command`docker compose -p ${project} ${where} up -d --no-recreate`;
  const finding = wrong(
    'container-missing',
    `project ${project}`,
    `it has lost the container ${few(missing.map(({ name }) => name))}`,
    advice`run "${up}", with your usual -f and --env-file. If you no longer need the service, take it out of the Compose file, and run "docker openebs project inspect ${project}"`,
  );
  return [about({ isOutage: true }, finding)];
}

function describeFaults(project: string, { containers, update }: ProjectFailure): Finding[] {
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

/** Returns nothing after a day, as `openUpdate` does. */
export function describeFailedUpdate(project: string, update: FailedUpdate | undefined): Finding[] {
  if (update === undefined || Date.now() - Date.parse(update.at) > DAY_MS) return [];
  const what = `the update of ${few(update.services)} at ${update.at} has no snapshot of its data: ${update.reason}`;
  const accept = command`docker openebs snapshot create -p ${project}`;
  const todo = advice`if the project works, accept it as it is: ${accept}. Otherwise, see how far you can go back: docker openebs snapshot ls -p ${project}`;
  return [wrong('update-without-snapshot', `project ${project}`, what, todo)];
}
