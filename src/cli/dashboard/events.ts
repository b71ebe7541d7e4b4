/** Reads the newest events for the page. Most events of a journal are about the plugin's own containers. */
import type { AdminClient } from '../../admin/client.js';
import { namesOfNodes } from '../../admin/host-names.js';
import type { EventMessage } from '../../admin/messages.js';
import { eventRow } from '../events.js';
import type { EventRows } from './messages.js';

const SHOWN = 200;
/**
 * How many events it searches, in each call. That bounds the work of the plugin, which the page repeats. Each
 * call can read the whole journal, so there are few.
 */
const PAGES = [1000, 3000];

export async function readEvents(
  admin: AdminClient,
  { hidesOwn }: { hidesOwn: boolean },
): Promise<EventRows> {
  const [{ nodes }, events] = await Promise.all([
    admin.get('/v1/nodes'),
    hidesOwn ? readUserEvents(admin) : (await admin.get('/v1/events', { limit: String(SHOWN) })).events,
  ]);
  const nameOf = namesOfNodes(nodes);
  return events.map((event) => eventRow(event, nameOf(event.node))).reverse();
}

async function readUserEvents(admin: AdminClient): Promise<EventMessage[]> {
  let all: readonly EventMessage[] = [];
  for (const limit of PAGES) {
    const until = all[0] && timeBefore(all[0]);
    const { events, truncated } = await admin.get('/v1/events', { limit: String(limit), until });
    all = [...events, ...all];
    if (!truncated || withoutOwn(all).length >= SHOWN) break;
  }
  return withoutOwn(all).slice(-SHOWN);
}

/** In seconds since 1970, with all digits. */
function timeBefore({ timeNano }: EventMessage): string {
  return String(BigInt(timeNano) - 1n).replace(/\d{9}$/, '.$&');
}

/** The event of a network or a volume has only the ID of its container. */
function withoutOwn(events: readonly EventMessage[]): EventMessage[] {
  const own = new Set(events.filter(isOfOwnContainer).map(({ actor }) => actor));
  return events.filter(({ actor, attributes }) => !own.has(actor) && !own.has(attributes['container'] ?? ''));
}

/** Goes by the name, which an image cannot choose. The containers for files and rehearsals have no role. */
function isOfOwnContainer({ attributes: { name = '' }, type }: EventMessage): boolean {
  return type === 'container' && name.startsWith('openebs-');
}
