/** An HTTP server that takes notifications, as healthchecks.io and ntfy do. */
import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { onTestFinished } from 'vitest';

/** A request that the server has received. */
export interface Ping {
  readonly path: string;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

export interface Answer {
  readonly status: number;
  readonly body: string;
  readonly headers?: Readonly<Record<string, string>>;
}

/** A running server. */
export interface PingServer {
  /** Without a path. */
  readonly url: string;
  readonly calls: Ping[];
  /** The next answers. After them, `answerTo` decides. */
  readonly answers: Answer[];
  answerTo: (call: Ping) => Answer;
}

/** Starts a server, until the end of the test. */
export async function startPingServer(address = '127.0.0.1'): Promise<PingServer> {
  const calls: Ping[] = [];
  const answers: PingServer['answers'] = [];
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      const call = { path: request.url ?? '', headers: request.headers, body };
      calls.push(call);
      const answer = answers.shift() ?? running.answerTo(call);
      response.writeHead(answer.status, answer.headers).end(answer.body);
    });
  });
  await once(server.listen(0, address), 'listening');
  onTestFinished(() => {
    server.close();
  });
  const url = `http://${address}:${String((server.address() as AddressInfo).port)}`;
  const running: PingServer = { url, calls, answers, answerTo: () => ({ status: 200, body: 'OK' }) };
  return running;
}
