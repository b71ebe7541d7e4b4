/** The routes that report on this host and the cluster. They change nothing. */
import type { Express } from 'express';
import type { Entry } from '../../cluster/state/state.js';
import { get, parametersOf } from '../endpoints.js';
import { type EventsQuery, eventsQueryOf } from '../events-query.js';
import type {
  ClusterMessage,
  EventsMessage,
  HealthMessage,
  NeighboursMessage,
  NodesMessage,
  RegistryMessage,
} from '../messages.js';
import { redact, redactText } from '../redact.js';

/** The sources of the reports. */
export interface ReportRouteDeps {
  health(): HealthMessage;
  cluster(): Promise<ClusterMessage>;
  nodes(): Promise<NodesMessage>;
  /** Checks the other hosts. Missing if NODE_ID was changed, and the plugin only lists volumes. */
  readonly neighbours?: () => Promise<NeighboursMessage['neighbours']>;
  /** Reads the records of shared state whose key starts with the prefix. */
  records(prefix: string): Promise<readonly Pick<Entry, 'key' | 'value' | 'modRevision'>[]>;
  /**
   * Reads events from the journals of all hosts.
   * @throws AppError `invalid_argument`
   */
  events(query: EventsQuery): Promise<EventsMessage>;
  registry(): RegistryMessage | null;
  metrics(): Promise<{ readonly contentType: string; readonly text: string }>;
}

/** Adds the routes that report health, the cluster, nodes, registrations, records, events and metrics. */
export function addReportRoutes(app: Express, deps: ReportRouteDeps): void {
  const report = (path: string, read: () => unknown) => {
    get(app, path, async (request) => {
      parametersOf(request.query, []);
      return redact(await read());
    });
  };
  report('/v1/health', () => deps.health());
  report('/v1/cluster', () => deps.cluster());
  report('/v1/cluster/neighbours', async (): Promise<NeighboursMessage> => ({
    neighbours: (await deps.neighbours?.()) ?? [],
  }));
  report('/v1/registry', () => deps.registry());
  app.get('/v1/nodes', async (_request, response) => {
    const { nodes, problem } = await deps.nodes();
    // Redacts only labels. Other fields have names of pools and volumes as keys: a pool called "secrets" must stay visible.
    response.json({ nodes: nodes.map((node) => ({ ...node, labels: redact(node.labels) })), problem });
  });
  app.get('/v1/records', async (request, response) => {
    const { prefix = '' } = parametersOf(request.query, ['prefix']);
    const entries = (await deps.records(prefix)).map(({ key, value, modRevision }) => {
      return { key, modRevision, value: redactText(value) };
    });
    response.json({ entries });
  });
  app.get('/v1/events', async (request, response) => {
    const { events, truncated, damaged } = await deps.events(eventsQueryOf(request.query, Date.now()));
    response.json({ events: redact(events), truncated, damaged });
  });
  app.get('/metrics', async (request, response) => {
    parametersOf(request.query, []);
    const { contentType, text } = await deps.metrics();
    response.set('content-type', contentType).send(text);
  });
}
