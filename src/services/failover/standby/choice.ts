/** Chooses the standby of a project, and sends it the bundle and the images. */
import type { Ctx } from '../../../context.js';
import { AppError, hasCode } from '../../../errors.js';
import { anywhere } from '../../../lib/placement.js';
import type { FailoverRecord } from '../failover-record.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import { type Delivered, deliver } from './delivery.js';
import type { FailoverDeps } from '../deps.js';
import { type Assessment, requestOf } from './needs.js';
import type { StandbyAssignment } from './record-changes.js';
import { type Partner, separationsOf } from './partners.js';
import { checkRoute, type Neighbour } from './routes.js';

/** A project that needs a standby. */
export interface StandbySearch {
  readonly record: FailoverRecord;
  readonly assessment: Assessment;
  readonly last: Delivered | null;
  /** Returns the memory needed by the other projects of this host that have the same standby. */
  readonly promisedBytes: (node: string) => number;
  /** Node -> the last copy that its engine has refused. The search adds to it. */
  readonly failedCopies: Map<string, FailedCopy>;
  /** The hosts that cannot be its standby. The search updates it. */
  readonly unfitHosts: Set<string>;
  /** The other projects that must get the same standby, by their names. */
  readonly partners: readonly Partner[];
  /** The containers in its networks that do not fail over. */
  readonly neighbours: readonly Neighbour[];
}

/**
 * An image copy that failed, for example on a full disk. It is not retried at once, because it may send
 * gigabytes.
 */
export interface FailedCopy {
  readonly reason: string;
  readonly untilMs: number;
}

/** The standby, or the reasons for none. */
export interface StandbyChoice {
  readonly assignment: StandbyAssignment;
  readonly delivered: Delivered | null;
  /** True if the standby has the version that was assessed. */
  readonly isCurrent: boolean;
}

/** Why a host has not become the standby. */
interface Refusal {
  readonly reasons: readonly string[];
  /**
   * True if it did not answer or a copy failed, so that it may still be able to start the bundle that it has.
   */
  readonly isInconclusive: boolean;
}

/** A host has become the standby. */
interface Acceptance extends Delivered {
  readonly differentFiles: readonly string[];
  readonly neighbours: readonly Neighbour[];
}

/** A host that the scheduler has judged. */
interface Candidate {
  readonly host: string;
  readonly isPossible: boolean;
  readonly reason: string;
}

const HOST_POLL_MS = 1000;
const FAILED_COPY_MS = 300_000;
const MAX_PROBLEMS = 20;

/** Tries one host after the other, and sends the bundle only to the one that it chooses. */
export async function chooseStandby(
  ctx: Ctx,
  deps: FailoverDeps,
  search: StandbySearch,
): Promise<StandbyChoice> {
  const { record, assessment, last } = search;
  const none = (
    problems: readonly string[],
    kept: Pick<StandbyAssignment, 'standby' | 'version'> | null = null,
  ) => ({
    assignment: {
      standby: kept?.standby ?? null,
      version: kept?.version ?? null,
      problems: problems.slice(0, MAX_PROBLEMS),
    },
    delivered: last,
    isCurrent: false,
  });
  if (assessment.problems.length > 0) return none(assessment.problems);
  const problems: string[] = [];
  let keepsStandby = false;
  for (const candidate of await rankCandidates(ctx, deps, search)) {
    const result = await tryHost(ctx, deps, search, candidate);
    if ('version' in result) search.unfitHosts.delete(candidate.host);
    else if (!result.isInconclusive) search.unfitHosts.add(candidate.host);
    if ('version' in result) {
      const { differentFiles, version } = result;
      const separations = separationsOf(deps, search, candidate.host, result.neighbours);
      const assignment = {
        standby: candidate.host,
        version,
        problems: [],
        ...(separations.length > 0 && { separations: separations.slice(0, MAX_PROBLEMS) }),
        ...(differentFiles.length > 0 && { differentFiles: differentFiles.slice(0, MAX_PROBLEMS) }),
      };
      return { assignment, delivered: result, isCurrent: true };
    }
    problems.push(...result.reasons);
    // Keeps an unreachable standby: it may return after this host is lost, and still has its bundle.
    keepsStandby ||= result.isInconclusive && candidate.host === record.standby && record.version !== null;
  }
  if (problems.length === 0)
    problems.push('the cluster has no other host: add one with "docker openebs cluster join"');
  return none(problems, keepsStandby ? record : null);
}

/**
 * Partners rank the hosts in the same order, so they end up with the same one. A host that stores a volume of
 * the project comes last, because the project could not fail over again from there.
 */
async function rankCandidates(
  ctx: Ctx,
  deps: FailoverDeps,
  { record, assessment, partners, unfitHosts }: StandbySearch,
): Promise<Candidate[]> {
  const { constraints, storingNodes } = assessment;
  const workload = { ...anywhere, constraints, name: record.name, needs: {} };
  const { records, scheduling } = deps;
  // An external scheduler can be unavailable, so only a project with constraints depends on it.
  const ranked =
    constraints.length > 0
      ? await scheduling.rankForContainer(ctx, workload, new Map())
      : records.nodes().map((host) => ({ host, isPossible: !records.isDrained(host), reason: 'is drained' }));
  const own = { name: record.name, standby: record.standby, storingNodes, unfitHosts };
  const group = [own, ...partners].toSorted((one, other) => one.name.localeCompare(other.name));
  const others = deps.failovers.all().filter(({ name }) => !group.some((one) => one.name === name));
  const present = group.find(({ standby }) => standby !== null)?.standby;
  // Its own refusals do not count: it has to ask again to learn that a cause is gone.
  const keysOf = ({ host }: Candidate) => [
    partners.filter((one) => one.unfitHosts.has(host)).length,
    Number(group.some((one) => one.storingNodes.includes(host))),
    Number(host !== present),
    others.filter(({ standby }) => standby === host).length,
  ];
  const compare = (one: Candidate, other: Candidate) =>
    keysOf(one)
      .map((key, index) => key - (keysOf(other)[index] ?? 0))
      .find((difference) => difference !== 0) ?? one.host.localeCompare(other.host);
  return ranked.filter(({ host }) => host !== deps.node).toSorted(compare);
}

async function tryHost(
  ctx: Ctx,
  deps: FailoverDeps,
  search: StandbySearch,
  candidate: Candidate,
): Promise<Acceptance | Refusal> {
  const { host: node } = candidate;
  const host = `host ${deps.records.nodeName(node)}`;
  const unavailable = { reasons: [`${host} is unavailable`], isInconclusive: true };
  if (isUnavailable(deps.liveness, node)) return unavailable;
  if (!candidate.isPossible)
    return { reasons: [`${host} is ruled out (${candidate.reason})`], isInconclusive: false };
  const failed = search.failedCopies.get(node);
  if (failed && failed.untilMs > performance.now()) return { reasons: [failed.reason], isInconclusive: true };
  // A connection to a host without power fails only after minutes.
  const lost = new AbortController();
  const timer = setInterval(() => {
    if (isUnavailable(deps.liveness, node)) lost.abort();
  }, HOST_POLL_MS).unref();
  const limited = { ...ctx, signal: AbortSignal.any([ctx.signal, lost.signal]) };
  try {
    return await checkAndDeliver(limited, deps, search, node);
  } catch (reason) {
    ctx.signal.throwIfAborted();
    return lost.signal.aborted
      ? unavailable
      : { reasons: [AppError.from(reason).message], isInconclusive: true };
  } finally {
    clearInterval(timer);
  }
}

async function checkAndDeliver(
  ctx: Ctx,
  deps: FailoverDeps,
  search: StandbySearch,
  node: string,
): Promise<Acceptance | Refusal> {
  const { assessment, failedCopies, last } = search;
  const request = await requestOf(assessment, search.promisedBytes(node));
  const verdict = await deps.link.request(ctx, node, checkRoute, request);
  const reasons = verdict.blockers.map((text) => `host ${deps.records.nodeName(node)} ${text}`);
  if (reasons.length > 0) return { reasons, isInconclusive: verdict.isInconclusive };
  const delivered = await deliver(ctx, deps, assessment, { node, verdict, last }).catch((reason: unknown) => {
    if (hasCode(reason, 'conflict'))
      failedCopies.set(node, {
        reason: AppError.from(reason).message,
        untilMs: performance.now() + FAILED_COPY_MS,
      });
    throw reason;
  });
  return { ...delivered, differentFiles: verdict.differentFiles, neighbours: verdict.neighbours };
}
