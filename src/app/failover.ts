/** Connects the failover of projects with the engines and the records. */
import type { FailoverDeps } from '../failover/deps.js';
import { ReceivedParcels } from '../failover/parcels.js';
import { FailoverRecords } from '../failover/records.js';
import type { SendingDeps } from '../projects/sending/deps.js';
import type { ProjectParts } from './projects.js';

/** Builds what the protection and the takeover share. */
export function buildFailoverDeps({ host, cluster }: ProjectParts, sending: SendingDeps): FailoverDeps {
  const { cache, liveness, records, state } = cluster;
  const parcels = new ReceivedParcels(host.paths.view(host.paths.standby));
  return { ...sending, records, liveness, parcels, failovers: new FailoverRecords(state, cache) };
}
