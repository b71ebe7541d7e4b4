/**
 * What people do with containers, on a real engine: image IDs, replicas, slow stops, names in DNS, and
 * inspections that hang.
 */
import { spawn } from 'node:child_process';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, expect, it, onTestFinished } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import type { TestEtcd } from '../../support/etcd.js';
import { waitFor } from '../../support/exec.js';
import { freePort } from '../../support/free-ports.js';
import { historyOf, keysIn, revisionOf } from '../../support/registrator.js';
import { published, registratorLab } from '../../support/registrator-lab.js';

if (whyNoConda !== null) console.warn(`SKIPPED, the test with CoreDNS: ${whyNoConda}`);

const lab = registratorLab('habits');
const SERVICES = '/openebs/services/';

afterEach(() => lab.removeAll());

const services = async (etcd: TestEtcd) =>
  [...(await keysIn(etcd)).keys()]
    .filter((key) => key.startsWith(SERVICES))
    .map((key) => key.slice(SERVICES.length));
const waitForNames = (etcd: TestEtcd, ...names: string[]) =>
  expect
    .poll(async () => (await services(etcd)).map((key) => key.split('/')[0]), { timeout: 60_000 })
    .toEqual(names);

it('a container that was started by the ID of its image has the name of the tag, or else its own', async (context) => {
  const { etcd, registrator } = await lab.begin(context);
  await registrator().start();
  await lab.host.ok('create', '--name', 'model', 'lab');
  const id = await lab.host.ok('commit', 'model');
  await lab.host.ok('run', '-d', '--name', 'long', '-p', '80', id);
  await lab.host.ok('run', '-d', '--name', 'short', '-p', '80', id.slice('sha256:'.length, 19));
  await waitForNames(etcd, 'long', 'short');
  await lab.host.ok('tag', id, 'team/shop:1');
  await waitForNames(etcd, 'shop', 'shop');
});

it('replicas with one SERVICE_ID are all registered, and keep their IDs during a restart', async (context) => {
  const { etcd, registrator } = await lab.begin(context);
  const same = registrator();
  const first = await same.start();
  for (const name of ['first', 'second', 'third'])
    await lab.up(name, ...published('shop'), '-e', 'SERVICE_ID=one');
  await lab.up('run', ...published('shop'), '-l', 'com.docker.compose.oneoff=True');
  await waitForNames(etcd, 'shop', 'shop', 'shop');
  const before = await services(etcd);
  await first.kill();
  await (await same.start()).ready();
  expect(await services(etcd)).toEqual(before);
  await lab.host.ok('stop', 'first');
  await waitForNames(etcd, 'shop', 'shop');
  expect(await services(etcd)).toContain('shop/one');
});

it.for(['before', 'after'])(
  'a container that is being stopped stays out if the registrator starts %s the signal',
  async (when, context) => {
    const { etcd, registrator } = await lab.begin(context);
    const same = registrator();
    await lab.host.ok(
      'run',
      '-d',
      '--name',
      'slow',
      ...published('slow'),
      'lab',
      'sh',
      '-c',
      'trap "echo signal" TERM; while :; do sleep 1; done',
    );
    const first = await same.start();
    await waitForNames(etcd, 'slow');
    const key = `${SERVICES}${(await services(etcd))[0]!}`;
    if (when === 'after') await first.kill();
    const stopping = lab.host.docker('stop', '-t', '600', 'slow');
    await waitFor('the container has got its signal', async () => (await lab.host.ok('logs', 'slow')) !== '');
    if (when === 'before') {
      await waitForNames(etcd);
      // The engine remembers 256 events.
      for (let index = 0; index < 140; index += 1)
        await lab.createVolume('v').then(() => lab.removeVolume('v'));
      await first.kill();
    }
    const revision = await revisionOf(etcd);
    const second = await same.start();
    await second.ready();
    expect(await services(etcd)).toEqual([]);
    expect((await historyOf(etcd, key, revision)).filter(({ value }) => value !== null)).toEqual([]);
    expect(JSON.stringify(await second.stats())).toMatch(
      /container slow","problem":"it has got its stop signal/,
    );
    await lab.host.ok('kill', 'slow');
    await stopping;
    await lab.host.ok('start', 'slow');
    await waitForNames(etcd, 'slow');
  },
);

it.skipIf(whyNoConda !== null)(
  'CoreDNS answers for each name with all its containers, and with no others',
  async (context) => {
    const { etcd, registrator } = await lab.begin(context);
    const one = registrator();
    one.policies.write('services.json', '{"layout":"skydns","domain":"test","internal":true}');
    one.policies.write('skydns.json', '{"domain":"test"}');
    one.policies.write(
      'kv.js',
      'export const container = ({ name }) => ({ [`traefik/http/routers/${name}/service`]: name });',
    );
    await one.start();
    const port = String(await freePort());
    one.policies.write(
      'Corefile',
      `test:${port} {\n bind 127.0.0.1\n etcd {\n endpoint ${etcd.endpoint}\n }\n}`,
    );
    const server = spawn(
      await condaProgram('coredns', '1.8.4'),
      ['-conf', join(one.policies.directory, 'Corefile')],
      { stdio: 'ignore' },
    );
    onTestFinished(() => void server.kill('SIGKILL'));
    const up = async (name: string, ...options: string[]) =>
      lab.host.ok('inspect', '--format', '{{.NetworkSettings.IPAddress}}', await lab.up(name, ...options));
    const service = (name: string) => ['--expose', '80', '-e', `SERVICE_NAME=${name}`];
    const expected = {
      app: [await up('app', ...service('app'))],
      'client.app': [await up('client', ...service('client.app'))],
      rabbit: [
        await up('r1', '-h', 'rabbit'),
        await up('r2', '-h', 'rabbit'),
        await up('r3', ...service('rabbit')),
      ],
    };
    const resolver = new Resolver({ timeout: 1000, tries: 1 });
    resolver.setServers([`127.0.0.1:${port}`]);
    for (const [name, addresses] of Object.entries(expected).toReversed())
      await expect
        .poll(async () => new Set(await resolver.resolve4(`${name}.test`)), { timeout: 60_000 })
        .toEqual(new Set(addresses));
    expect((await keysIn(etcd)).get('traefik/http/routers/app/service')?.value).toBe('app');
  },
);

/** Passes calls on to the engine, but never answers those with one of these IDs. */
async function startProxy(hanging: ReadonlySet<string>): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'proxy-'));
  const server = createServer(({ url: path = '' }, response) => {
    if ([...hanging].some((id) => path.includes(id))) return;
    request({ socketPath: lab.host.socket, path }, (answer) => {
      response.writeHead(answer.statusCode ?? 500, answer.headers).flushHeaders();
      answer.pipe(response).on('close', () => answer.destroy());
    })
      .on('error', () => response.destroy())
      .end();
  }).listen(join(directory, 'docker.sock'));
  await once(server, 'listening');
  onTestFinished(() => {
    server.close().closeAllConnections();
    rmSync(directory, { recursive: true });
  });
  return join(directory, 'docker.sock');
}

it('containers are taken out although their inspections hang, and delay no others', async (context) => {
  const { etcd, registrator } = await lab.begin(context);
  const hanging = new Set<string>();
  const process = await registrator({ DOCKER_SOCKET: await startProxy(hanging) }).start();
  const actions = ['kill', 'stop', 'pause'];
  const ids = [];
  for (const action of actions) ids.push(await lab.up(action, ...published(action)));
  const idle = [];
  for (let index = 0; index < 16; index += 1) idle.push(await lab.host.ok('create', 'lab'));
  await waitForNames(etcd, ...actions.toSorted());
  for (const id of [...ids, ...idle]) hanging.add(id);
  await lab.host.ok('update', '--restart', 'no', ...idle);
  for (const action of actions) await lab.host.ok(action, action);
  await lab.up('probe', ...published('probe'));
  const startMs = performance.now();
  await waitForNames(etcd, 'probe');
  console.log(`registered after ${(performance.now() - startMs).toFixed(0)} ms, while 19 inspections hang`);
  await waitFor('problems names a container', async () =>
    JSON.stringify(await process.stats()).includes('cannot inspect container'),
  );
});
