/**
 * Collects the routes of the admin socket, and turns errors into answers. To add a group of routes, write a file in routes/ and
 * call it in `createRouter`. Its messages get a file in messages/.
 */
import express, { type ErrorRequestHandler, type Express, type Request } from 'express';
import { randomUUID } from 'node:crypto';
import { AppError, type ErrorCode } from '../errors.js';
import type { Log } from '../log.js';
import type { Scheduling } from '../volumes/scheduling.js';
import type { ErrorMessage } from './messages.js';
import { addClusterRoutes, type ClusterRequests } from './routes/cluster.js';
import { addNodeRoutes, type NodeRequests } from './routes/nodes.js';
import { addOperationRoutes, type OperationRouteDeps } from './routes/operations.js';
import { addPlacementRoutes } from './routes/placement.js';
import { addPoolRoutes, type PoolRouteDeps } from './routes/pools.js';
import { addReportRoutes, type ReportRouteDeps } from './routes/reports.js';
import { addResizeRoutes, type ResizeRequests } from './routes/resize.js';
import { addTrashRoutes, type TrashRequests } from './routes/trash.js';
import { addVolumeRoutes, type VolumeRouteDeps } from './routes/volumes.js';
import { addWorkloadRoutes, type WorkloadRouteDeps } from './routes/workloads.js';

/** What the routes need from the rest of the plugin. */
export interface AdminDeps extends ReportRouteDeps, VolumeRouteDeps {
  readonly operationRoutes?: OperationRouteDeps;
  /** Null if the plugin does not run its own etcd, or if it only lists volumes (see `nodeRequests`). */
  readonly requests?: ClusterRequests | null;
  /** Null if NODE_ID was changed while volumes depend on the old one: then the plugin only lists volumes. */
  readonly nodeRequests?: NodeRequests | null;
  /** Null if the plugin only lists volumes (see `nodeRequests`). */
  readonly placement?: Scheduling | null;
  /** Missing if the plugin only lists volumes (see `nodeRequests`). */
  readonly trashRequests?: TrashRequests;
  /** Missing if the plugin only lists volumes (see `nodeRequests`). */
  readonly resizes?: ResizeRequests;
  /** Missing if the plugin only lists volumes (see `nodeRequests`). */
  readonly poolRoutes?: PoolRouteDeps;
  /** Missing if the plugin only lists volumes (see `nodeRequests`). */
  readonly workloadRoutes?: WorkloadRouteDeps;
  /** Missing if the plugin only lists volumes (see `nodeRequests`). */
  readonly addServiceRoutes?: (app: Express) => void;
  readonly log: Log;
}

const statusOf: Readonly<Record<ErrorCode, number>> = {
  invalid_argument: 400,
  not_found: 404,
  conflict: 409,
  in_use: 409,
  no_space: 503,
  no_leader: 503,
  unavailable: 503,
  deadline_exceeded: 504,
  canceled: 500,
  internal: 500,
};

/** No route matches a request. The answer has its own code, from which the command knows that the plugin is older. */
class UnknownRoute extends AppError {
  constructor({ method, path }: Request) {
    super('not_found', `there is no ${method} ${path}`);
  }
}

function createErrorHandler(log: Log): ErrorRequestHandler {
  return (reason: unknown, request, response, _next) => {
    const error = AppError.from(reason);
    const requestId = randomUUID();
    // Logs only the pattern of the route or the beginning of the path: the rest can contain the secret of a join token.
    const beginning = request.path.split('/').slice(0, 3).join('/');
    const { path = beginning } = (request.route ?? {}) as { readonly path?: string };
    log.error({ requestId, call: path, err: error }, 'admin request failed');
    const code = error instanceof UnknownRoute ? 'unknown_route' : error.code;
    const body: ErrorMessage = { error: { code, message: error.message } };
    response.status(statusOf[error.code]).json(body);
  };
}

const NO_OWN_ETCD =
  'this command works only if the plugin runs etcd itself, but on this host it runs no etcd now: "docker openebs cluster status" shows the reason';

/** Creates the admin API. Answers contain no secrets except new join tokens and the files of projects. Other users than root reach only the routes in read-only.ts. */
export function createRouter(deps: AdminDeps): Express {
  const app = express();
  app.disable('x-powered-by').disable('etag').set('query parser', 'simple');
  addReportRoutes(app, deps);
  addVolumeRoutes(app, deps);
  // While the plugin must not change anything, no request reaches the routes below.
  const { refusal } = deps;
  if (refusal)
    app.use(() => {
      throw refusal;
    });
  addOptionalRoutes(app, deps);
  deps.addServiceRoutes?.(app);
  if (deps.workloadRoutes) addWorkloadRoutes(app, deps.workloadRoutes);
  if (deps.requests) addClusterRoutes(app, deps.requests);
  else
    app.use('/v1/cluster', () => {
      throw new AppError('conflict', NO_OWN_ETCD);
    });
  app.use((request) => {
    throw new UnknownRoute(request);
  });
  app.use(createErrorHandler(deps.log));
  return app;
}

function addOptionalRoutes(app: Express, deps: AdminDeps): void {
  if (deps.resizes) addResizeRoutes(app, deps.resizes);
  if (deps.placement) addPlacementRoutes(app, deps.placement);
  if (deps.poolRoutes) addPoolRoutes(app, deps.poolRoutes);
  if (deps.trashRequests) addTrashRoutes(app, deps.trashRequests);
  if (deps.nodeRequests) addNodeRoutes(app, deps.nodeRequests);
  if (deps.operationRoutes) addOperationRoutes(app, deps.operationRoutes);
}
