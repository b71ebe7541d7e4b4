/**
 * The HTTP server of the dashboard. Each user of the host and each site in the browser can reach its port, so
 * all data needs the secret. The page sends that in a header. A cookie would also go to other ports of
 * 127.0.0.1, and with the requests of other sites.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { gzipSync } from 'node:zlib';
import { serveOnLoopback } from '../loopback-server.js';
import { hostPort } from '../../lib/addresses.js';
import { exitCodes, Failure } from '../command.js';
import type { ListenAddress } from './options.js';
import type { Api } from './part.js';

export interface DashboardSettings {
  readonly api: Api;
  readonly script: string;
  readonly style: string;
  readonly secret: string;
  /** Port 0: any free one. */
  readonly listen: ListenAddress;
  /** Where a proxy serves the page. */
  readonly url?: URL | undefined;
  /** The server closes after this time without a request that has the secret. Can be infinite. */
  readonly idleMs: number;
}

export interface Dashboard {
  /** The address of the page, without the secret. */
  readonly url: string;
  readonly port: number;
  readonly ended: Promise<unknown>;
  close(): void;
}

interface Site {
  readonly api: Api;
  readonly files: ReadonlyMap<string, Answer>;
  /**
   * The allowed values of the Host header, against DNS rebinding, in which a site's own name resolves to
   * 127.0.0.1. Any port is allowed, because an SSH tunnel can use another one.
   */
  readonly hostNames: readonly (string | undefined)[];
}

interface Answer {
  readonly status: number;
  readonly type: string;
  readonly body: string | Buffer;
}

/** All URLs of the page are relative, so that a proxy can serve it below a path. */
export const PAGE = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>openebs</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="style.css">
<script defer src="script.js"></script>
<body><noscript>The dashboard needs JavaScript.</noscript><div id="app"></div></body>
</html>`;

const HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
  'referrer-policy': 'no-referrer',
  'cache-control': 'no-store',
};

const LOOPBACK_NAMES = ['127.0.0.1', 'localhost', '[::1]'];
/** Proxies such as Caddy keep this header out of their logs. */
const SECRET_HEADER = /^authorization: Bearer (\S+)\r$/im;
/** Larger answers are compressed, because an SSH tunnel can be slow. */
const LARGE_CHARACTERS = 100_000;

/**
 * Starts the server.
 * @throws Failure if it cannot listen
 */
export async function serveDashboard(settings: DashboardSettings): Promise<Dashboard> {
  const { api, idleMs, listen, secret, url } = settings;
  const hostNames = [...LOOPBACK_NAMES, withoutPort(hostPort(listen.address, 0)), url?.hostname];
  const site = { api, files: filesOf(settings), hostNames };
  const server = await serveOnLoopback({
    ...listen,
    secret,
    secretPattern: SECRET_HEADER,
    answer(request, response, isAllowed) {
      if (isAllowed) idle?.refresh();
      void answerTo(request, site, isAllowed)
        .catch((reason: unknown) => refusal(502, (reason as Error).message))
        .then((answer) => {
          send(response, answer, isAllowed && /\bgzip\b/.test(request.headers['accept-encoding'] ?? ''));
        });
    },
  }).catch((cause: unknown) => {
    const text = `the dashboard cannot listen (${(cause as Error).message}): choose another --listen, or leave it out`;
    throw new Failure(exitCodes.failed, text, { cause });
  });
  const close = () => {
    server.close();
  };
  const idle = idleMs === Infinity ? undefined : setTimeout(close, idleMs);
  const { port, ended } = server;
  return { url: url?.href ?? `http://${hostPort(listen.address, port)}/`, port, ended, close };
}

function withoutPort(host: string): string {
  return host.replace(/:\d+$/, '').toLowerCase();
}

/**
 * Returns the answers that need no secret. Slow readers share their buffers: Node would copy a string for
 * each of them.
 */
function filesOf({ script, style }: DashboardSettings): ReadonlyMap<string, Answer> {
  const file = (type: string, text: string) => ({ status: 200, type, body: Buffer.from(text) });
  return new Map([
    ['GET /', file('text/html', PAGE)],
    ['GET /script.js', file('text/javascript', script)],
    ['GET /style.css', file('text/css', style)],
  ]);
}

async function answerTo(
  { headers: { host = '' }, method, url }: IncomingMessage,
  { api, files, hostNames }: Site,
  isAllowed: boolean,
): Promise<Answer> {
  if (!hostNames.includes(withoutPort(host)))
    return refusal(
      403,
      'The dashboard does not answer at this name: start it with --url, or use an SSH tunnel.',
    );
  const { pathname, searchParams } = new URL(String(url), 'http://127.0.0.1');
  const call = `${String(method)} ${pathname}`;
  const file = files.get(call);
  if (file) return file;
  if (!isAllowed)
    return refusal(
      401,
      'The secret is missing or has expired. Open the link that "docker openebs dashboard" prints, or enter the secret.',
    );
  const handler = api[call];
  if (!handler) return refusal(404, `The dashboard has no ${call}.`);
  const answer = await handler(Object.fromEntries(searchParams));
  if (Buffer.isBuffer(answer)) return { status: 200, type: 'application/octet-stream', body: answer };
  return { status: 200, type: 'application/json', body: JSON.stringify(answer) };
}

function refusal(status: number, body: string): Answer {
  return { status, type: 'text/plain', body };
}

function send(response: ServerResponse, { status, type, body }: Answer, mayCompress: boolean): void {
  const isCompressed = mayCompress && type !== 'application/octet-stream' && body.length > LARGE_CHARACTERS;
  if (isCompressed) response.setHeader('content-encoding', 'gzip');
  response.writeHead(status, { ...HEADERS, 'content-type': `${type}; charset=utf-8` });
  response.end(isCompressed ? gzipSync(body, { level: 1 }) : body);
}
