/**
 * The rules of the read-only socket, through which the users of Docker's socket see the state without root.
 * Those users can become root anyway, unless an authorization plugin limits them. In that case they get no
 * answers.
 */
import express, { type Express } from 'express';
import { chmodSync, chownSync, lstatSync } from 'node:fs';
import { realpath, stat } from 'node:fs/promises';
import path from 'node:path';
import { AppError } from '../errors.js';
import { few } from '../lib/text.js';
import type { ErrorMessage } from './messages.js';
import { type AdminApi, createRouter } from './router.js';

/** Where the read-only socket is, and who may use it. */
export interface ReadOnlyAccess {
  /** Directly in `/run`, because only root may enter the plugin's directory there. */
  readonly socketPath: string;
  /** Docker's socket, in the same directory or below it. */
  readonly engineSocket: string;
  /** Asks the engine for the names of its authorization plugins. */
  readonly authorizationPlugins: () => Promise<readonly string[]>;
}

/** Serves the routes that are declared with `isReadOnly`, and answers all other requests with status 403. */
export function createReadOnlyRouter(api: AdminApi, { authorizationPlugins }: ReadOnlyAccess): Express {
  const routes = api.routes.filter(({ isReadOnly }) => isReadOnly);
  const paths = new Set(routes.map((route) => route.path));
  // Do not cache the answer: the engine can get an authorization plugin without a restart. Parallel requests
  // share one query.
  let asking: Promise<string | null> | null = null;
  const findAccessProblem = () =>
    (asking ??= authorizationPlugins()
      .then(
        (names) =>
          names.length === 0 ? null : `Docker limits its users with the authorization plugin ${few(names)}`,
        (reason: unknown) =>
          `the plugin cannot find out whether Docker limits its users (${AppError.from(reason).message})`,
      )
      .finally(() => {
        asking = null;
      }));
  const app = express().disable('x-powered-by');
  app.use(async (request, response, next) => {
    // A plugin that only lists its volumes lacks most routes. The reason for that helps more than the advice
    // to use sudo.
    const isAccepted = request.method === 'GET' && (paths.has(request.path) || api.refusal !== null);
    const message = isAccepted
      ? await findAccessProblem()
      : 'the read-only socket does not accept this request';
    if (message === null) next();
    else response.status(403).json({ error: { code: 'needs_root', message } } satisfies ErrorMessage);
  });
  return app.use(createRouter({ routes, refusal: api.refusal, log: api.log }));
}

const ROOT_ONLY = { gid: 0, mode: 0o600 };

/**
 * Gives the read-only socket the group and the mode that Docker's socket has now. If that is missing, only
 * root has access.
 * @param listen creates the socket unless it exists
 */
export async function followEngineSocket(
  { socketPath, engineSocket }: ReadOnlyAccess,
  listen: () => Promise<void>,
): Promise<void> {
  const wanted = await accessOf(engineSocket, path.dirname(socketPath)).catch(() => ROOT_ONLY);
  await listen();
  // Synchronous, so that a busy start does not leave a new socket closed to the group for seconds.
  const found = lstatSync(socketPath);
  if (found.gid === wanted.gid && (found.mode & 0o777) === wanted.mode) return;
  // In this order, the new group never has the permissions of the old one, or the reverse.
  chmodSync(socketPath, ROOT_ONLY.mode);
  chownSync(socketPath, found.uid, wanted.gid);
  chmodSync(socketPath, wanted.mode);
}

async function accessOf(engineSocket: string, top: string): Promise<typeof ROOT_ONLY> {
  const [socket, end] = await Promise.all([realpath(engineSocket), realpath(top)]);
  // A directory that not all users may enter can protect a socket, whatever mode the socket has.
  for (let above = path.dirname(socket); above.length > end.length; above = path.dirname(above))
    if (((await stat(above)).mode & 0o001) === 0) return ROOT_ONLY;
  const { gid, mode } = await stat(socket);
  return { gid, mode: ROOT_ONLY.mode | (mode & 0o066) };
}
