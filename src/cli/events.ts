/** Shows past Docker events from the journals of all hosts. */
import type { EventMessage } from '../admin/messages.js';
import { Failure, type Run } from './command.js';
import { askNodes, findNode } from './nodes.js';
import { namesOfNodes } from '../admin/host-names.js';
import { count, table } from './output/table.js';
import type { eventJson } from './json/maintenance.js';
import type { JsonOf } from './json/shape.js';

interface EventsOptions {
  readonly since: string | undefined;
  readonly until: string | undefined;
  readonly type: readonly string[];
  readonly action: readonly string[];
  readonly actor: string | undefined;
  readonly host: string | undefined;
  readonly limit: string | undefined;
}

export const showEvents: Run<EventsOptions, readonly JsonOf<typeof eventJson>[]> = async (call, context) => {
  const { nodes } = await askNodes(context);
  const name = call.options.host;
  const node = name === undefined ? undefined : findNode(nodes, name);
  if (node instanceof Failure) throw node;
  const { events, truncated, damaged } = await context.admin.get('/v1/events', {
    since: call.options.since,
    until: call.options.until,
    type: call.options.type.length > 0 ? call.options.type.join(',') : undefined,
    action: call.options.action.length > 0 ? call.options.action.join(',') : undefined,
    actor: call.options.actor,
    node: node?.id,
    limit: call.options.limit,
  });
  const nameOf = namesOfNodes(nodes);
  const rows = events.map((event) => eventRow(event, nameOf(event.node)));
  const more = `showing only the newest ${count(events.length, 'event')}: use --until or a larger --limit to see older ones`;
  return {
    document: events,
    text: table(['TIME', 'HOST', 'TYPE', 'ACTION', 'OBJECT', 'ATTRIBUTES'], rows),
    notes: [
      ...(truncated ? [more] : []),
      ...(damaged > 0 ? [`skipped ${count(damaged, 'event record')} that cannot be read`] : []),
    ],
  };
};

const MAX_ATTRIBUTES = 4;
/** Docker shows only the first 12 digits. */
const LONG_ID = /\b([0-9a-f]{12})[0-9a-f]{52}$/;

/** Returns the time, host, type, action, object and main attributes of an event. */
export function eventRow(
  { timeNano, type, action, actor, attributes }: EventMessage,
  node: string,
): readonly string[] {
  // `name` has its own column.
  const { name, image, ...others } = attributes;
  const shown = Object.entries(others).filter(([key]) => !key.includes('.'));
  const pairs = [...(image === undefined ? [] : [['image', image]]), ...shown.slice(0, MAX_ATTRIBUTES)];
  const text = pairs.map((pair) => pair.join('=').replace(LONG_ID, '$1')).join(' ');
  const time = new Date(Number(timeNano) / 1e6).toISOString();
  return [time, node, type, action, name ?? actor.slice(0, 12), text];
}
