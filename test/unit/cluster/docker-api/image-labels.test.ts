/** Labels that a container has from its image decide nothing and hide nothing at the cluster's socket. */
import { IncomingMessage, type ServerResponse } from 'node:http';
import { Socket } from 'node:net';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { sendEvents } from '../../../../src/cluster/docker-api/events.js';
import { findMembers } from '../../../../src/cluster/docker-api/project-members.js';
import { parseRequest } from '../../../../src/cluster/docker-api/request.js';
import { type EngineCluster, startEngineCluster } from '../../../fakes/engine-cluster.js';
import { stub } from '../../../support/stub.js';

let cluster: EngineCluster;

beforeEach(async () => {
  cluster = await startEngineCluster('one', 'two');
});

afterEach(() => {
  cluster.close();
});

const built = { 'com.docker.compose.project': 'shop', 'com.docker.compose.service': 'web' };
const started = { ...built, 'com.docker.compose.config-hash': '1', 'com.docker.compose.image': 'older' };

it.each([
  ['docker run of an image that Compose has built', built, built, false],
  ['the same, after the image was removed', null, built, false],
  ['docker run of an image that was committed from the project', started, started, false],
  ['a container that Compose has created from its own image', built, started, true],
  ['the same, after the image was removed', null, started, true],
  ['one from a committed image', started, { ...started, 'com.docker.compose.image': 'sha256:1' }, true],
  ['docker run with the label of the project', {}, built, true],
])('%s: image %j, container %j, in the project: %s', async (_case, inherited, Labels, isMember) => {
  const { objects } = cluster.hosts[1]!;
  if (inherited) objects.images.push({ Id: 'sha256:1', Name: 'shop-web', Config: { Labels: inherited } });
  objects.containers.push({ Id: 'c1', Name: 'web', ImageID: 'sha256:1', Labels });
  const { found } = await findMembers(cluster.ctx, cluster.proxy, 'shop', false);
  expect(found.map(({ host }) => host.name)).toEqual(isMember ? ['two'] : []);
});

it('an event names the real host, whatever the labels say', async () => {
  const Attributes = { 'a"openebs.host': 'x', 'openebs.host': 'tw"o', role: 'web' };
  const line = `${JSON.stringify({ Type: 'container', Actor: { Attributes } })}\n`;
  const stream = Object.assign(new IncomingMessage(new Socket()), { statusCode: 200 });
  stream.push(line);
  stream.push(null);
  const own = cluster.proxy.own();
  const proxy = { hosts: () => [own] as const, own: () => own, stream: () => Promise.resolve(stream) };
  let sent = '';
  // The cast: only these methods are used.
  const response = {
    writeHead: () => ({ flushHeaders: () => undefined }),
    write: (text: string) => (sent += text),
    end: () => undefined,
    // The cast: the code under test uses only these members.
  } as unknown as ServerResponse;
  const request = parseRequest('GET /events?until=1 HTTP/1.1');
  await sendEvents(cluster.ctx, { proxy: stub(proxy), lookup: cluster.lookup }, request, response);
  expect(JSON.parse(sent)).toMatchObject({ Actor: { Attributes: { ...Attributes, 'openebs.host': 'one' } } });
});
