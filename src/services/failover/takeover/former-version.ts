/** Lets a standby start the version from before an update, because a user has asked for it. */
import { keys } from '../../../cluster/state/keys.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import { withFormerVersion } from '../standby/record-changes.js';
import { titleOf } from '../records.js';
import { isDown } from '../view.js';
import type { FailoverDeps } from '../deps.js';

/**
 * Changes only the record. The standby then takes over as in any other failover.
 * @param name of a project or a single container
 * @throws `conflict` unless its host was lost during an update
 */
export async function acceptFormerVersion(ctx: Ctx, deps: FailoverDeps, name: string): Promise<void> {
  const { failovers, records } = deps;
  const known = failovers
    .all()
    .find((one) => [name, SINGLE_CONTAINER + name].includes(one.name) && isDown(deps, one));
  if (known === undefined)
    throw new AppError('conflict', `${name} does not wait for this command: see "docker openebs project ls"`);
  const after = await failovers.change(
    ctx,
    known.name,
    (now) => (now?.node === known.node ? withFormerVersion(now) : now),
    { if: [{ key: keys.alive(known.node), absent: true }], then: [] },
  );
  if (after?.version === known.former?.version) return;
  throw new AppError('conflict', `host ${records.nodeName(known.node)} of ${titleOf(known.name)} is back`);
}
