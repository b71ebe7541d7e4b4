/** Finds the projects and containers of all hosts that have asked for failover, and cannot have it. */
import { getIfAnswered } from '../../../cli/clients.js';
import {
  type Finding,
  note,
  type StatusPart,
  type StatusSources,
  wrong,
} from '../../../cli/status/finding.js';
import type { FailoverView } from '../view.js';

export async function readStatus({ admin }: StatusSources): Promise<StatusPart> {
  const answer = await getIfAnswered(admin, '/v1/failovers');
  return { findings: [...failoverFindings(answer?.failovers ?? [])] };
}

/** Reports nothing about those that are protected or stopped. */
export function* failoverFindings(failovers: readonly FailoverView[]): Generator<Finding> {
  for (const { kind, name, host, state, problems } of failovers) {
    const object = `${kind} ${name}`;
    const cause = problems.map((problem) => `: ${problem}`).join('');
    if (state === 'unprotected')
      yield wrong(
        object,
        `cannot fail over from host ${host}: ${problems.join('; ')}`,
        'fix the cause that is named above, or remove the label openebs.failover',
        'it stops if that host is lost. The plugin checks again every 15 s',
      );
    if (state === 'failed')
      yield wrong(
        object,
        `does not start on host ${host} after its failover${cause}`,
        `fix the cause that is named above, and start its containers on host ${host}`,
      );
    if (state === 'starting') yield note(object, `is failing over to host ${host}${cause}`);
    if (state === 'preparing')
      yield note(object, `cannot fail over yet: host ${host} is preparing its standby`);
  }
}
