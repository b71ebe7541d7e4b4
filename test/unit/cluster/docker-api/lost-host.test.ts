import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { reportLostHost } from '../../../../src/cluster/docker-api/lost-host.js';
import { connectClient } from '../../../../src/cluster/engines/docker-client.js';

const directory = mkdtempSync(join(tmpdir(), 'lost-'));
const socketPath = join(directory, 'socket');
const server = createServer({ allowHalfOpen: true });

/** Both ends of a new connection. */
async function openPair(): Promise<[Socket, Socket]> {
  const near = connect({ path: socketPath, allowHalfOpen: true });
  const [far] = (await once(server, 'connection')) as [Socket];
  return [near, far];
}

beforeAll(() => once(server.listen(socketPath), 'listening'));

afterAll(() => {
  server.close();
  rmSync(directory, { recursive: true });
});

const sentence = 'host two does not answer any more\r\n';
const length = String.fromCharCode(sentence.length);
const upgraded = 'HTTP/1.1 101 UPGRADED\r\n\r\n';
const chunked = 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n';
const framed = `said\x03\0\0\0\0\0\0${length}${sentence}`;
const failed = 'HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}';

it.each([
  ['has not answered', 'containers/json', '', `{"message":"${sentence.trim()}"}`],
  ['waits', 'containers/wait', chunked, chunked],
  ['sends a log', 'containers/logs', `${chunked}|4\r\nsaid\r\n`, `said\r\n`],
  ['is attached', 'containers/attach', `${upgraded}# `, `# ${sentence}`],
  ['runs a command', 'exec/start', upgraded, `\x03\0\0\0\0\0\0${length}${sentence}`],
  ['sends the end of a frame', 'exec/start', `${upgraded}\x01\0\0\0\0\0\0\x04|said`, framed],
  [
    'sends the head in parts',
    'exec/start',
    'HTTP/1.1 101 UPGRADED\r\n|Server: Docker\r\n|\r\n',
    `\x03\0\0\0\0\0\0${length}${sentence}`,
  ],
  ['runs a terminal', 'exec/start', `${upgraded}# `, `# ${sentence}`],
  ['has answered', 'containers/logs', `${chunked}0\r\n\r\n`, '0\r\n\r\n'],
  ['has answered with an error', 'exec/start', failed, failed],
  ['sends an archive', 'containers/archive', chunked, chunked],
])(
  'a client gets an error only where it cannot notice the loss itself: its host %s',
  async (_what, path, sent, end) => {
    const [collection = '', action = ''] = path.split(/(?=\/)/);
    const [docker, client] = await openPair();
    const [engine, daemon] = await openPair();
    reportLostHost({ collection, action }, { node: 'n2', name: 'two', peer: null }, client, engine);
    connectClient(client, engine);
    const received = text(docker.on('error', () => undefined));
    if (sent !== '') {
      for (const part of sent.split('|')) {
        daemon.write(part);
        await once(engine, 'data');
      }
    }
    engine.destroy();
    expect((await received).endsWith(end)).toBe(true);
  },
);
