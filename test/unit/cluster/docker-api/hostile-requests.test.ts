/**
 * Requests that try to reach another host than the one they name, to exhaust the memory, or to get secrets
 * into the log.
 */
import { lstatSync, mkdirSync } from 'node:fs';
import { connect } from 'node:net';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { serveClusterApi } from '../../../../src/cluster/docker-api/server.js';
import { createLog } from '../../../../src/log.js';
import { type EngineCluster, type FakeHost, startEngineCluster } from '../../../fakes/engine-cluster.js';

let cluster: EngineCluster;
let one: FakeHost;
let two: FakeHost;
let logged: string;

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two');
  [one, two] = cluster.hosts as [FakeHost, FakeHost];
  logged = '';
  // Docker creates a directory for a container that mounts the socket and starts before the plugin.
  mkdirSync(cluster.socketPath);
  const log = createLog('debug', { write: (line) => (logged += line) });
  void serveClusterApi(
    { ...cluster.ctx, log },
    {
      ...cluster,
      scheduling: { rankForContainer: () => Promise.resolve([]) },
      storedOn: () => null,
      reserveName: (_ctx, _name, action) => action(),
    },
  );
  await expect.poll(() => lstatSync(cluster.socketPath, { throwIfNoEntry: false })?.isSocket()).toBe(true);
});

afterEach(() => {
  cluster.close();
});

/** Sends any bytes, and reads until the answer matches. */
async function expectAnswer(bytes: string, wanted: RegExp): Promise<void> {
  const client = connect({ path: cluster.socketPath, allowHalfOpen: true });
  client.write(bytes);
  let answer = '';
  for await (const chunk of client) {
    answer += String(chunk);
    if (wanted.test(answer)) return;
  }
  expect(answer).toMatch(wanted);
}

const create = (name: string, body = '{}') =>
  `POST /containers/create?name=${name} HTTP/1.1\r\nHost: d\r\nX-Registry-Auth: hush\r\n` +
  `Content-Length: ${String(body.length)}\r\n\r\n${body}`;

it('only this user can open the socket', () => {
  expect(lstatSync(cluster.socketPath).mode & 0o777).toBe(0o600);
});

it('a second request on a connection reaches no engine', async () => {
  await expectAnswer(create('a') + create('b'), /^HTTP\/1.1 201 [^]*HTTP\/1.1 503 /);
  expect(one.calls).toEqual(['/containers/create?name=a {"Image":""}']);
});

it('two different lengths of a body are refused', async () => {
  await expectAnswer(create('a').replace('Host: d', 'Transfer-Encoding: chunked'), /^HTTP\/1.1 400 /);
  expect(one.calls).toEqual([]);
});

it('an encoded name stays one part of the path', async () => {
  const start = 'POST /containers/..%2Fa%0d%0aX:%20y@two/start HTTP/1.1\r\nHost: d\r\n\r\n';
  await expectAnswer(start, /^HTTP/);
  expect(two.calls).toEqual(['/containers/..%2Fa%0D%0AX%3A%20y/start']);
});

it('a request that does not fit into the memory is refused with the reason', async () => {
  const tooLong = create('a', 'x'.repeat(33 * 2 ** 20));
  await expectAnswer(tooLong, /^HTTP\/1.1 503 [^]*the request has more than 33554432 bytes/);
});

it('nothing of a request gets into the log, also if it fails', async () => {
  const body = JSON.stringify({ Image: 'lab', Env: ['PASSWORD=hush'], Labels: { password: 'hush' } });
  two.objects.containers.push({ Id: '2', Name: 'taken' });
  await expectAnswer(create('taken', body), / 409 /);
  two.state = 'unavailable';
  await expectAnswer(create('a', body), / 201 /);
  await expectAnswer(create('b', body.replace('{', '{"HostConfig":{"Links":["c@hush"]},')), / 404 /);
  expect(logged).not.toContain('hush');
});
