/** Tells the user's URLs that a project has a new host, so that DNS or the address of a cloud can follow. */
import type { Ctx } from '../../../context.js';
import { SINGLE_CONTAINER } from '../../../docker/container-labels.js';
import type { Core } from '../../core.js';

interface NewHost {
  readonly event: 'failover' | 'move';
  /** Of the project, or `container.NAME`. */
  readonly name: string;
  /** Node IDs. */
  readonly from: string;
  readonly to: string;
}

/** Never rejects: `status` reports a URL that fails. */
export async function announceNewHost(
  ctx: Ctx,
  { notifications, records }: Core,
  change: NewHost,
): Promise<void> {
  const { event } = change;
  const [kind, name] = change.name.startsWith(SINGLE_CONTAINER)
    ? ['Container', change.name.slice(SINGLE_CONTAINER.length)]
    : ['Project', change.name];
  try {
    const [from, host] = [records.nodeName(change.from), records.nodeName(change.to)];
    const { address = '' } = records.nodeRecords().find(({ id }) => id === change.to) ?? {};
    const text = `${kind} ${name} has ${event === 'move' ? 'moved' : 'failed over'} from host ${from} to ${host} (${address}).`;
    const fields = { event, [kind.toLowerCase()]: name, from, host, address };
    await notifications.send(ctx, { outcome: 'event', text, fields });
  } catch (err) {
    ctx.log.warn({ project: name, err }, 'cannot announce the new host of a project');
  }
}
