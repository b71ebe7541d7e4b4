/** Shows the replicated pool in `status` and in the dashboard. */
import type { StatusPart, StatusSources } from '../../../cli/status/finding.js';

export async function readStatus({ readSlow }: StatusSources): Promise<StatusPart> {
  const { findings = [], pool } = (await readSlow('/v1/replicated-pool')) ?? {};
  if (!pool) return { findings };
  return { findings: [...pool.findings, ...findings], poolStates: { [pool.name]: pool.summary } };
}
