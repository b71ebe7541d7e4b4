/** Serves routes over HTTP: checks their input, and turns results and errors into answers. */
import express, { type ErrorRequestHandler, type Express, type Request, type RequestHandler } from 'express';
import { randomUUID } from 'node:crypto';
import { z } from 'zod';
import { AppError, type ErrorCode } from '../errors.js';
import { quote } from '../lib/text.js';
import type { Log } from '../log.js';
import type { ErrorMessage } from './messages.js';
import { type AdminRoute, TextAnswer } from './route.js';

export interface AdminApi {
  readonly routes: readonly AdminRoute[];
  /** Why the plugin serves only some of its routes. A request for any other route fails with this error. */
  readonly refusal: AppError | null;
  readonly log: Log;
}

/** Both parse any body as JSON, whatever its Content-Type. */
const jsonBody = express.json({ limit: 64 * 1024, type: () => true });
const largeJsonBody = express.json({ limit: 4 * 2 ** 20, type: () => true });

/** Answers contain no secrets, except new join tokens and the files of projects. */
export function createRouter({ routes, refusal, log }: AdminApi): Express {
  const app = express();
  app.disable('x-powered-by').disable('etag').set('query parser', 'simple');
  for (const route of routes) {
    const handler = createHandler(route);
    if (route.method === 'GET') app.get(route.path, handler);
    else if (route.method === 'DELETE') app.delete(route.path, handler);
    else app.post(route.path, route.hasFiles ? largeJsonBody : jsonBody, handler);
  }
  app.use((request) => {
    throw refusal ?? new UnknownRoute(request);
  });
  app.use(createErrorHandler(log));
  return app;
}

function createHandler(route: AdminRoute): RequestHandler {
  return async (request, response) => {
    const result = await route.handle(inputOf(route, request));
    if (result instanceof TextAnswer) response.set('content-type', result.contentType).send(result.text);
    else response.json(result === undefined ? {} : result);
  };
}

/** @throws AppError `invalid_argument` that names each wrong field */
function inputOf(route: AdminRoute, request: Request): unknown {
  const fields: unknown = route.method === 'POST' ? (request.body ?? {}) : queryOf(route, request);
  const isObject = typeof fields === 'object' && !Array.isArray(fields);
  const parsed = route.input.safeParse(isObject ? { ...fields, ...request.params } : fields);
  if (parsed.success) return parsed.data;
  throw new AppError('invalid_argument', `invalid request: ${z.prettifyError(parsed.error)}`);
}

/**
 * People type queries by hand, so the error says what is allowed.
 * @throws AppError `invalid_argument` for an unknown parameter, and for one that is given twice
 */
function queryOf({ input }: AdminRoute, { params, query }: Request): object {
  const fields = input instanceof z.ZodObject ? Object.keys(input.shape) : [];
  const allowed = fields.filter((field) => !Object.hasOwn(params, field));
  const usage =
    allowed.length === 0
      ? 'this request takes no parameters'
      : `this request takes ${allowed.join(', ')}, each at most once`;
  for (const [name, value] of Object.entries(query)) {
    if (!allowed.includes(name))
      throw new AppError('invalid_argument', `unknown parameter ${quote(name)}: ${usage}`);
    if (typeof value !== 'string')
      throw new AppError('invalid_argument', `${name} is given more than once: ${usage}`);
  }
  return query;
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

/**
 * No route matches a request. The answer has its own code, from which the command knows that the plugin is
 * older.
 */
class UnknownRoute extends AppError {
  constructor({ method, path }: Request) {
    super('not_found', `there is no ${method} ${path}`);
  }
}

function createErrorHandler(log: Log): ErrorRequestHandler {
  return (reason: unknown, request, response, _next) => {
    const error = AppError.from(reason);
    const requestId = randomUUID();
    // Logs only the pattern of the route or the beginning of the path: the rest can contain the secret of a
    // join token.
    const beginning = request.path.split('/').slice(0, 3).join('/');
    const { path = beginning } = (request.route ?? {}) as { readonly path?: string };
    log.error({ requestId, call: path, err: error }, 'admin request failed');
    const code = error instanceof UnknownRoute ? 'unknown_route' : error.code;
    const body: ErrorMessage = { error: { code, message: error.message } };
    response.status(statusOf[error.code]).json(body);
  };
}
