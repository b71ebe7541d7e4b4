/**
 * A fake of the plugin's admin socket. A test scripts its answers, and can let it disappear, hang or drop
 * connections.
 */
import { rm } from 'node:fs/promises';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';

/**
 * The answer to a request. `drop`: closes the connection without an answer. `hang`: keeps it open without an
 * answer.
 */
export type Scripted = { readonly status?: number; readonly body: unknown } | 'drop' | 'hang';

/** @param body the parsed JSON of the request; undefined if it had no body */
export type Route = (request: { readonly path: string; readonly body: unknown }) => Scripted;

export interface AdminSocket {
  readonly path: string;
  /** All requests in order, each as `METHOD /path?query` and body. */
  readonly requests: readonly (readonly [call: string, body?: unknown])[];
  /** Answers by `METHOD /path`. A star at the end matches any rest. */
  routes: Readonly<Record<string, Route>>;
  /** Stops listening, closes all connections and removes the socket's file. */
  goAway(): Promise<void>;
  comeBack(): Promise<void>;
  close(): Promise<void>;
}

export async function startAdminSocket(path: string): Promise<AdminSocket> {
  const requests: [string, unknown?][] = [];
  let server: Server | undefined;
  let closed = false;

  const socket: AdminSocket = {
    path,
    requests,
    routes: {},
    async goAway() {
      const stopping = server;
      server = undefined;
      if (stopping === undefined) return;
      await new Promise<void>((resolve) => {
        stopping.close(() => {
          resolve();
        });
        stopping.closeAllConnections();
      });
      await rm(path, { force: true });
    },
    async comeBack() {
      if (closed) return;
      const next = createServer((request, response) => void answer(request, response));
      server = next;
      await new Promise<void>((resolve) => next.listen(path, resolve));
    },
    close: () => {
      closed = true;
      return socket.goAway();
    },
  };

  async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', url = '' } = request;
    const body = await bodyOf(request);
    requests.push(body === undefined ? [`${method} ${url}`] : [`${method} ${url}`, body]);
    const call = `${method} ${url.replace(/\?.*/, '')}`;
    const scripted = routeOf(socket.routes, call)?.({ path: url, body }) ?? unknown(call);
    if (scripted === 'drop') request.socket.destroy();
    else if (scripted !== 'hang') response.writeHead(scripted.status ?? 200).end(textFor(scripted.body));
  }

  await socket.comeBack();
  return socket;
}

function routeOf(routes: AdminSocket['routes'], call: string): Route | undefined {
  const found = Object.entries(routes).find(([name]) =>
    name.endsWith('*') ? call.startsWith(name.slice(0, -1)) : name === call,
  );
  return found?.[1];
}

function unknown(call: string): Scripted {
  return refusal('unknown_route', `there is no ${call}`, 404);
}

/** Sends a text unchanged, so that a test can answer with invalid JSON. */
function textFor(body: unknown): string {
  return typeof body === 'string' ? body : JSON.stringify(body);
}

async function bodyOf(request: IncomingMessage): Promise<unknown> {
  let text = '';
  for await (const part of request.setEncoding('utf8')) text += String(part);
  return text === '' ? undefined : JSON.parse(text);
}

/** Returns an answer with an ErrorMessage (src/admin/messages.ts). */
export function refusal(code: string, message: string, status = 409): Scripted {
  return { status, body: { error: { code, message } } };
}
