/** Shows the replicated pool in `status` and in the dashboard. */
import {
  about,
  local,
  type ServiceStatus,
  type StatusPart,
  type StatusSources,
} from '../../admin/status/finding.js';

export const status: ServiceStatus = { read, taskNames: { replicatedPool: 'copy of the replicated pool' } };

async function read({ readSlow }: StatusSources): Promise<StatusPart> {
  const { findings = [], pool } = (await readSlow('/v1/replicated-pool')) ?? {};
  if (!pool) return { findings: local(findings) };
  const ofPool = pool.findings.map((finding) => about({ pool: pool.name }, finding));
  return { findings: [...ofPool, ...local(findings)], poolStates: { [pool.name]: pool.summary } };
}
