/** Gives each problem of `status` its links and its buttons. */
import { leadOf, type Problem } from '../../admin/status/problems.js';
import { isAbout } from '../applications.js';
import type { Action, ApplicationRow, ProblemCard, Subject } from './messages.js';
import type { Remedy } from '../../lib/remedy.js';

/** A lost host can have a thousand volumes. Its own view lists them. */
const MAX_VOLUMES = 4;

export function cardOf(
  problem: Problem,
  applications: readonly ApplicationRow[],
  actions: readonly Action[],
): ProblemCard {
  const { application, atRisk, consequences, down, host, level, meanwhile, object, todo, what } = problem;
  const named = [...down, ...atRisk, application];
  const candidates = applications.filter(({ name }) => named.includes(name));
  const isNameAmbiguous = (one: ApplicationRow) =>
    candidates.some((other) => other !== one && other.name === one.name);
  const affected = candidates
    .filter((one) => !isNameAmbiguous(one) || isAbout(problem, one))
    .map((one): Subject => ({ kind: one.kind, name: one.name, host: one.host }));
  const volumes = (problem.volumes ?? [])
    .slice(0, MAX_VOLUMES)
    .map((name): Subject => ({ kind: 'volume', name }));
  const hosts: Subject[] = host === undefined ? [] : [{ kind: 'host', name: host }];
  const own = [...affected.filter(({ name }) => name === application), ...volumes];
  const remedies = actions
    .filter(({ command }) => problem.remedies.some((remedy) => isCallOf(command, remedy)))
    .flatMap(({ kind, request }) =>
      own.filter((subject) => subject.kind === kind).map((subject) => ({ request, subject })),
    );
  return {
    level,
    lead: leadOf(problem),
    object,
    what,
    meanwhile,
    todo,
    consequences: consequences.map((one) => `${one.object}: ${one.what}`),
    subjects: [...affected, ...hosts, ...volumes],
    remedies,
  };
}

/** @param name a command of `docker openebs`, such as `backup create` */
function isCallOf(name: string, { command }: Remedy): boolean {
  return ['docker', 'openebs', ...name.split(' ')].every((word, index) => command[index] === word);
}
