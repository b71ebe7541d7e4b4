/**
 * Turns findings into problems as a person would tell them: one for each cause, the worst first, and each
 * with the applications that it affects. `status`, the dashboard and notifications all show these.
 */
import type { Application } from '../../cluster/inventory/applications.js';
import { few } from '../../lib/text.js';
import { MAY_BE_LOST_SECONDS } from '../../volumes/silent-hosts.js';
import { namesOfNodes } from '../host-names.js';
import { findingsOf } from './cluster-findings.js';
import type { Documents, Finding, Status } from './finding.js';

/** A finding that no other one explains. */
export interface Problem extends Finding {
  /** The names of the applications that do not work because of it. */
  readonly down: readonly string[];
  /** Those that work, but have lost a safeguard, or may soon stop. */
  readonly atRisk: readonly string[];
  /** The findings that it explains. */
  readonly consequences: readonly Finding[];
  /** Its host was stopped on purpose a moment ago. It is then only a note. */
  readonly isRestart?: boolean;
}

/**
 * Returns the problems, and then the notes.
 * @param more findings that the plugin cannot have
 */
export function problemsOf(status: Status, more: readonly Finding[] = []): Problem[] {
  const findings = [...more, ...findingsOf(status)];
  const failures = findings.filter(({ isHostFailure }) => isHostFailure);
  const causeOf = ({ causedBy = [], level }: Finding) => {
    const causes = causedBy.map((host) => failures.find((failure) => failure.host === host));
    return level === 'note' || causes.includes(undefined) ? undefined : causes[0];
  };
  const applications = currentApplications(status);
  const problems = findings
    .filter((finding) => causeOf(finding) === undefined)
    .map((finding) => {
      const consequences = finding.isHostFailure
        ? findings.filter((other) => causeOf(other) === finding)
        : [];
      const impact = impactOf(status, applications, [finding, ...consequences]);
      const problem = { ...finding, ...impact, consequences };
      return isRestarting(status, finding) ? asRestart(problem) : problem;
    });
  return problems.toSorted((one, other) => rankOf(one) - rankOf(other));
}

/**
 * Says which applications a problem affects, for example `wiki is down, and shop is at risk`. May be empty.
 */
export function leadOf({ atRisk, down }: Pick<Problem, 'atRisk' | 'down'>): string {
  const clause = (names: readonly string[], state: string) =>
    names.length === 0 ? [] : [`${few(names)} ${names.length === 1 ? 'is' : 'are'} ${state}`];
  return [...clause(down, 'down'), ...clause(atRisk, 'at risk')].join(', and ');
}

/** Returns the first line of `status`, without its punctuation. */
export function verdictOf(problems: readonly Problem[]): string {
  const { length } = problems.filter(({ level }) => level === 'wrong');
  if (length > 0) return length === 1 ? '1 problem' : `${String(length)} problems`;
  const restarting = problems.flatMap(({ host, isRestart }) => (isRestart ? (host ?? []) : []));
  if (restarting.length > 0) return `Waiting for the restart of ${few(restarting)}`;
  const awaited = problems.flatMap((problem) => problem.awaited ?? []);
  return awaited.length === 0 ? 'All is well' : `Waiting for ${few(awaited)}`;
}

/** A failed host comes before other risks, because it may cause them. */
function rankOf({ atRisk, down, isHostFailure, level }: Problem): number {
  if (level === 'note') return 4;
  if (down.length > 0) return 0;
  if (isHostFailure) return 1;
  return atRisk.length > 0 ? 2 : 3;
}

function impactOf(
  documents: Documents,
  applications: readonly Application[],
  findings: readonly Finding[],
): Pick<Problem, 'atRisk' | 'down'> {
  const namesOf = (some: readonly Finding[]) =>
    [...new Set(some.flatMap((finding) => affectedBy(documents, applications, finding)))].toSorted();
  const problems = findings.filter(({ level }) => level === 'wrong');
  const down = namesOf(problems.filter(({ isOutage }) => isOutage));
  return { down, atRisk: namesOf(problems).filter((name) => !down.includes(name)) };
}

function affectedBy(
  documents: Documents,
  applications: readonly Application[],
  { application, host, pool, volumes = [] }: Finding,
): string[] {
  if (application !== undefined) return [application];
  const nameOf = namesOfNodes(documents.nodes.nodes);
  const inPool =
    pool === undefined ? [] : documents.volumes.volumes.filter(({ status }) => status.pool === pool);
  const affected = new Set([...volumes, ...inPool.map(({ name }) => name)]);
  return applications
    .filter((one) => nameOf(one.node) === host || one.volumes.some((name) => affected.has(name)))
    .map(({ name }) => name);
}

/** Leaves out what a lost host has last reported about an application that another host has taken over. */
export function currentApplications({ nodes, volumes, workloads }: Documents): Application[] {
  const all = workloads?.applications ?? [];
  const userOf = new Map(volumes.volumes.map(({ name, status }) => [name, status.attachedTo]));
  const isLost = (node: string) =>
    nodes.nodes.some(({ id, diskProblem, state }) => id === node && (state === 'unavailable' || diskProblem));
  const hasTakenOver = (other: Application, { name, volumes: own }: Application) =>
    other.name === name &&
    !isLost(other.node) &&
    (own.length === 0 ? other.volumes.length === 0 : own.some((volume) => userOf.get(volume) === other.node));
  return all.filter((one) => !(isLost(one.node) && all.some((other) => hasTakenOver(other, one))));
}

/** True if the plugin of that host has announced its stop, and may still be on its way back. */
function isRestarting({ nodes: { nodes }, workloads }: Documents, { host, isHostFailure }: Finding): boolean {
  const nameOf = namesOfNodes(nodes);
  const node = isHostFailure ? nodes.find(({ id }) => nameOf(id) === host) : undefined;
  if (node === undefined || node.diskProblem !== undefined) return false;
  const { secondsAgo = Infinity } = workloads?.stops.find((stop) => stop.node === node.id) ?? {};
  // The clock of that host may be ahead.
  return Math.abs(secondsAgo) < MAY_BE_LOST_SECONDS;
}

function asRestart(problem: Problem): Problem {
  const restart: Problem = { ...problem, level: 'note', isRestart: true, atRisk: [] };
  // Its heartbeat ends with these minutes, and then nothing shows that only the plugin has to be enabled.
  if (problem.code === 'plugin-stopped') return restart;
  const minutes = String(MAY_BE_LOST_SECONDS / 60);
  const todo = `nothing if it is restarting. It was stopped on purpose, so this is a problem only after ${minutes} minutes`;
  return { ...restart, todo, remedies: [] };
}
