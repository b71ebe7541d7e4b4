/**
 * Updates the failover record after a user has manually started the project of an unavailable host on this
 * host.
 */
import type { Ctx } from '../../../context.js';
import type { FailoverRecord } from '../failover-record.js';
import { keys } from '../../../cluster/state/keys.js';
import { isUnavailable } from '../../../volumes/records/liveness.js';
import type { FailoverDeps } from '../deps.js';
import { evictionFrom } from '../takeover/evictions.js';
import { newRecord, type LocalProject } from './record-changes.js';
import { failoverKeys } from '../keys.js';

/**
 * Takes the record, and evicts the old host. Otherwise that host or its standby would start older containers
 * on the newer data.
 */
export async function adoptIfStartedByHand(ctx: Ctx, deps: FailoverDeps, local: LocalProject): Promise<void> {
  const { failovers, node, records } = deps;
  const known = failovers.get(local.name);
  if (known === null || !isReplaced(deps, known, local)) return;
  const adopt = (now: FailoverRecord | null) =>
    now?.node === known.node && isReplaced(deps, now, local) ? newRecord(local, node, now.number) : now;
  const absent = [keys.alive(known.node), failoverKeys.projectEviction(node, known.name)];
  await failovers.change(ctx, known.name, adopt, {
    if: absent.map((key) => ({ key, absent: true })),
    then: [evictionFrom(known, records.nodeName(node))],
  });
}

/** The same name is not enough. It is the same project only if this host has attached one of its volumes. */
function isReplaced(
  { liveness, node, records }: FailoverDeps,
  record: FailoverRecord,
  here: LocalProject,
): boolean {
  if (record.node === node || !isUnavailable(liveness, record.node)) return false;
  if (record.running.length === 0 || here.running.length === 0) return false;
  return record.volumes
    .filter((name) => here.volumes.includes(name))
    .flatMap((name) => records.readableVolume(name) ?? [])
    .some(({ id }) => records.attachment(id)?.node === node);
}
