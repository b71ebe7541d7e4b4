/** Runs the next version of a project on a copy of its data. */
import { type CommandContext, printLines, printProgress } from '../../../cli/command.js';
import { type Fact, facts } from '../../../cli/output/table.js';
import { only } from '../../../lib/json.js';
import { few } from '../../../lib/text.js';
import type { NewCopy } from '../copies.js';
import { trialNameOf } from '../trial-name.js';
import type { Outcome } from '../update-checks.js';
import { bringUp, type UpResult } from './bring-up.js';
import { runCheck } from './check.js';
import { COPY_TIMEOUT_MS } from './clone.js';
import { factsOnLimits, factsOnPorts, OPEN_NETWORK } from './describe.js';
import { composeOf, indented } from './docker.js';
import { type Lease, REMOVAL_TIMEOUT_MS } from './lease.js';
import { expectationsOf, type NextVersion } from './next-version.js';

export interface TrialOptions {
  readonly allowNetwork: boolean;
  readonly without: readonly string[];
  readonly check: string | undefined;
  readonly keep: boolean;
  readonly timeout: number;
}

export interface TrialRequest extends TrialOptions {
  readonly project: string;
  readonly next: NextVersion;
  readonly maxHoldMs: number | undefined;
}

export interface Trial extends UpResult {
  readonly copy: NewCopy;
  /** The copy still exists. */
  readonly isKept: boolean;
}

/** Removes the copy before it returns, so that the real update has the memory. */
export async function runTrial(context: CommandContext, lease: Lease, request: TrialRequest): Promise<Trial> {
  const { admin } = context;
  const { id } = lease;
  const { allowNetwork: allowsNetwork, keep, maxHoldMs, next, project, without } = request;
  const name = trialNameOf(project, id);
  printProgress(context, `trying the update on a copy, ${name}`);
  const wanted = { id, project, name, next: next.model, allowsNetwork, maxHoldMs, without };
  const copy = await admin.post('/v1/copies', wanted, COPY_TIMEOUT_MS);
  if (copy.services.length === 0) {
    const failures =
      request.check === undefined ? [] : ['the check cannot run, because no service is in the copy'];
    return { copy, isKept: false, failures, details: [], outcomes: [] };
  }
  const result = await startAndCheck(context, lease, copy, request);
  await admin.post('/v1/updates/end-trial', { id });
  await admin.post(keep ? '/v1/copies/keep' : '/v1/copies/remove', { name, id }, REMOVAL_TIMEOUT_MS);
  return { ...result, copy, isKept: keep };
}

async function startAndCheck(
  context: CommandContext,
  { signal }: Lease,
  copy: NewCopy,
  { check, next, timeout: timeoutMs }: TrialRequest,
): Promise<UpResult> {
  const project = composeOf(copy);
  const request = { expected: only(expectationsOf(next), copy.services), args: [], timeoutMs, signal };
  const result = await bringUp(context, project, request);
  if (result.failures.length > 0 || check === undefined) return result;
  printProgress(context, 'running the check');
  const timeout = AbortSignal.timeout(timeoutMs);
  const limited = { signal: AbortSignal.any([signal, timeout]) };
  const { isOk, lastLines } = await runCheck(copy, check, limited);
  signal.throwIfAborted();
  if (isOk) return result;
  const failure = timeout.aborted ? 'the check has not ended in time' : 'the check has failed';
  return {
    ...result,
    failures: [failure],
    details: lastLines.length > 0 ? ['the last lines of the check:', ...indented(lastLines)] : [],
  };
}

/** Prints what the trial has shown, and what it could not show. */
export function printVerdict(
  context: CommandContext,
  { copy, details, isKept, outcomes }: Trial,
  { allowNetwork }: TrialOptions,
): void {
  const having = (title: string, state: Outcome['state']): Fact => {
    const services = outcomes.filter((one) => one.state === state).map(({ service }) => service);
    return [title, few([...new Set(services)], 20) || undefined];
  };
  printLines(context, details);
  printLines(
    context,
    facts([
      having('healthy', 'healthy'),
      having('ran to its end', 'ended'),
      having('runs, unchecked', 'unchecked'),
      ...copy.leftOut.map(({ service, why }): Fact => ['NOT TRIED', `${service}, because ${why}`]),
      ['network', allowNetwork ? OPEN_NETWORK : undefined],
      ...factsOnLimits({ ...copy, leftOut: [] }),
      ...(isKept ? factsOnPorts(copy) : []),
    ]),
  );
}
