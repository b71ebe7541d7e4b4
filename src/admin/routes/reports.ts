/**
 * The routes that report on this host and the cluster. Even a plugin that only lists its volumes has them.
 */
import { z } from 'zod';
import type { NeighbourReport } from '../../cluster/neighbours.js';
import type { Entry } from '../../cluster/state/state.js';
import { eventsInput, type EventsQuery, eventsQueryOf } from '../events-query.js';
import type {
  ClusterMessage,
  EventsMessage,
  HealthMessage,
  NodesMessage,
  RegistryMessage,
  VolumesMessage,
} from '../messages.js';
import { redact, redactText } from '../redact.js';
import { get, TextAnswer } from '../route.js';

/** The sources of the reports. */
export interface ReportRouteDeps {
  health(): HealthMessage;
  cluster(): Promise<ClusterMessage>;
  nodes(): Promise<NodesMessage>;
  volumes(): Promise<VolumesMessage>;
  /** Checks the other hosts now, with a time limit of a few seconds. */
  neighbours(): Promise<readonly NeighbourReport[]>;
  /** Reads the records of shared state whose key starts with the prefix. */
  records(prefix: string): Promise<readonly Pick<Entry, 'key' | 'value' | 'modRevision'>[]>;
  /** Returns a number that grows with each change of shared state. */
  revision(): Promise<number>;
  /**
   * Reads events from the journals of all hosts.
   * @throws AppError `invalid_argument`
   */
  events(query: EventsQuery): Promise<EventsMessage>;
  registry(): RegistryMessage | null;
  metrics(): Promise<{ readonly contentType: string; readonly text: string }>;
}

export function reportRoutes(deps: ReportRouteDeps) {
  return [
    get('/v1/health', { isReadOnly: true, handle: () => redact(deps.health()) }),
    get('/v1/cluster', { isReadOnly: true, handle: async () => redact(await deps.cluster()) }),
    get('/v1/cluster/neighbours', {
      isReadOnly: true,
      handle: async () => ({ neighbours: redact(await deps.neighbours()) }),
    }),
    get('/v1/nodes', { isReadOnly: true, handle: () => deps.nodes() }),
    get('/v1/volumes', { isReadOnly: true, handle: async () => redact(await deps.volumes()) }),
    get('/v1/events', {
      isReadOnly: true,
      input: eventsInput,
      handle: (input) => deps.events(eventsQueryOf(input, Date.now())),
    }),
    get('/v1/registry', { handle: () => redact(deps.registry()) }),
    get('/v1/revision', { handle: async () => ({ revision: await deps.revision() }) }),
    get('/v1/records', {
      input: z.strictObject({ prefix: z.string().default('') }),
      async handle({ prefix }) {
        const entries = (await deps.records(prefix)).map(({ key, value, modRevision }) => {
          return { key, modRevision, value: redactText(value) };
        });
        return { entries };
      },
    }),
    get('/metrics', {
      async handle() {
        const { contentType, text } = await deps.metrics();
        return new TextAnswer(contentType, text);
      },
    }),
  ];
}
