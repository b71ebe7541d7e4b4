/** Typed calls of the admin routes: over the socket for the command, and directly for the plugin itself. */
import type { AnswerOf, InputOf, PathOf } from './contract.js';
import type { Method } from './route.js';

/** `timeoutMs` limits the whole exchange. */
type Caller<RouteMethod extends Method> = <Path extends PathOf<RouteMethod>>(
  path: Path,
  input: InputOf<RouteMethod, Path>,
  timeoutMs?: number,
) => Promise<AnswerOf<RouteMethod, Path>>;

/** The paths of the GET routes that need no input. */
export type PlainPath = {
  [Path in PathOf<'GET'>]: Record<string, never> extends InputOf<'GET', Path> ? Path : never;
}[PathOf<'GET'>];

/** The admin socket of the plugin. In the command, each call rejects with a Failure. */
export interface AdminClient {
  readonly get: Caller<'GET'> & (<Path extends PlainPath>(path: Path) => Promise<AnswerOf<'GET', Path>>);
  readonly post: Caller<'POST'>;
  readonly remove: Caller<'DELETE'>;
}

/** For a report that also works without this answer. Resolves to undefined if the request fails. */
export function getIfAnswered<Path extends PlainPath>(
  admin: AdminClient,
  path: Path,
): Promise<AnswerOf<'GET', Path> | undefined> {
  return admin.get(path).catch(() => undefined);
}

/** One call of an `AdminClient`. */
export interface AdminCall {
  readonly method: Method;
  /** As the route declares it, such as `/v1/nodes/:node`. */
  readonly path: string;
  readonly input: Readonly<Record<string, unknown>>;
  readonly timeoutMs: number | undefined;
}

/** Resolves to the answer. */
export type SendCall = (call: AdminCall) => Promise<unknown>;

/** Gives the types of the routes to a function that sends calls. */
export function adminClientOf(send: SendCall): AdminClient {
  const caller =
    (method: Method) =>
    (path: string, input = {}, timeoutMs?: number) =>
      send({ method, path, input, timeoutMs });
  // The cast: the command trusts the plugin to answer as its routes declare.
  return { get: caller('GET'), post: caller('POST'), remove: caller('DELETE') } as AdminClient;
}
