/** Gives each problem of `status` its links and its buttons. */
import { leadOf, type Problem } from '../../admin/status/problems.js';
import { isAbout } from '../applications.js';
import type { ApplicationRow, ProblemCard, Subject } from './messages.js';
import type { OfferedRemedy } from './remedy-buttons.js';

/** A lost host can have a thousand volumes. Its own view lists them. */
const MAX_VOLUMES = 4;

export function cardOf(
  problem: Problem,
  applications: readonly ApplicationRow[],
  offered: readonly OfferedRemedy[],
): ProblemCard {
  const { application, atRisk, consequences, down, host } = problem;
  const { code, key, level, meanwhile, object, remedies, todo, what } = problem;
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
  return {
    code,
    key,
    level,
    lead: leadOf(problem),
    object,
    what,
    meanwhile,
    todo,
    remedies,
    consequences: consequences.map((one) => `${one.object}: ${one.what}`),
    subjects: [...affected, ...hosts, ...volumes],
    runs: offered.map(({ id, kind, remedy }) => ({
      label: kind.label,
      subject: object,
      query: { command: 'remedy', id },
      blanks: remedy.blanks,
    })),
  };
}
