/**
 * Runs the image of the stand-alone registrator with the commands of docs/registrator.md, on an engine
 * without the plugin.
 */
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { waitFor } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';

const image = fileURLToPath(new URL('../../../build/registrator.tar.gz', import.meta.url));

let host: LabHost;
let etcd: LabProcess;

beforeAll(async () => {
  host = await startLabHost({ name: 'alone' });
  await host.ok('load', '--input', image);
  const url = 'http://127.0.0.1:2379';
  etcd = host.spawn('/usr/bin/etcd', [
    ...[
      '--data-dir',
      '/var/lib/etcd-of-the-test',
      '--listen-client-urls',
      url,
      '--advertise-client-urls',
      url,
    ],
    ...['--listen-peer-urls', 'http://127.0.0.1:2380'],
  ]);
  await waitFor('etcd answers', async () => (await host.shell(`curl -sf ${url}/health`)).code === 0);
});

afterAll(async () => {
  await etcd.stop();
  await host.close();
});

/** Reads all keys and values below a prefix directly from etcd. */
async function below(prefix: string): Promise<Record<string, string>> {
  const encode = (text: string) => Buffer.from(text).toString('base64');
  const end = prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
  const body = JSON.stringify({ key: encode(prefix), range_end: encode(end) });
  const answer = await host.shellOk('curl -sf --data @- http://127.0.0.1:2379/v3/kv/range', { input: body });
  const decode = (text: string) => Buffer.from(text, 'base64').toString();
  const { kvs = [] } = JSON.parse(answer) as { kvs?: { key: string; value?: string }[] };
  return Object.fromEntries(kvs.map(({ key, value = '' }) => [decode(key), decode(value)]));
}

const run = [
  ...['run', '-d', '--name', 'registrator', '--network', 'host', '--read-only', '--cap-drop', 'ALL'],
  ...['-v', '/var/run:/var/run', '-v', '/var/lib/policies:/etc/openebs/policies:ro', 'openebs/registrator'],
];

async function services(): Promise<string[]> {
  const found = await below('/openebs/services/');
  return Object.keys(found).map((key) => key.split('/')[3] ?? '');
}

it('the registrator registers running containers, also with a user-defined policy, and reports its state', async () => {
  await host.shellOk(`mkdir -p /var/lib/policies && printf %s "$POLICY" >/var/lib/policies/own.js`, {
    env: { POLICY: 'export const container = ({ name }) => ({ ["/test/" + name]: name });' },
  });
  await host.ok('run', '-d', '--name', 'web', '-p', '18080:80', '-e', 'SERVICE_NAME=web', 'lab');
  await host.ok(...run, '--resync', '10s');
  await waitFor('the service is registered', async () => (await services()).includes('web'));
  await waitFor(
    'the registrator is ready',
    async () => (await host.shell('curl -sf http://127.0.0.1:9464/readyz')).code === 0,
  );
  expect(await below('/test/')).toMatchObject({ '/test/web': 'web', '/test/registrator': 'registrator' });
  expect(await host.shellOk('curl -sf http://127.0.0.1:9464/metrics')).toContain(
    'openebs_registrator_ready 1',
  );
  const health = await host.shellOk('curl -sf http://127.0.0.1:9464/v1/registry');
  expect(JSON.parse(health)).toMatchObject({ ready: true });
});

it('the registrator shows what a run would change, and what a policy registers for a container', async () => {
  const dry = await host.ok(
    ...['exec', 'registrator', '/usr/bin/node', '/app/dist/registrator/standalone/main.js', '--dry-run'],
  );
  expect(dry).toContain(
    '0 to create, 0 to change, 0 to remove, 0 not written, because they belong to other programs',
  );
  const other = await host.ok(
    ...['exec', 'registrator', '/usr/bin/node', '/app/dist/registrator/standalone/main.js', '--dry-run'],
    ...['--policies', 'skydns', '--instance', 'another'],
  );
  expect(other).toMatch(/^\+ \/skydns\/local\/skydns\/\w+\/\w+ = \{"host":"/m);
  expect(await below('/skydns/')).toEqual({});
  const tested = await host.shellOk(
    'docker inspect web | docker run -i --rm openebs/registrator policy test services --input - --address 192.0.2.7',
    { env: { DOCKER_HOST: `unix://${host.socket}` } },
  );
  expect(tested).toContain('"address":"192.0.2.7","port":18080');
});

it('the registrator registers the objects of a Swarm if the engine is a manager', async () => {
  const kinds = async () => {
    const found = await below('/openebs/objects/');
    return new Set(Object.keys(found).map((key) => key.split('/')[4] ?? ''));
  };
  expect([...(await kinds())].toSorted()).toEqual(['container', 'daemon', 'image', 'network']);
  await host.ok('swarm', 'init', '--advertise-addr', '127.0.0.1');
  await host.shellOk('echo hidden | docker secret create s1 - && echo shown | docker config create c1 -', {
    env: { DOCKER_HOST: `unix://${host.socket}` },
  });
  await host.ok('service', 'create', '--detach', '--name', 'web2', '--replicas', '0', 'lab');
  await waitFor('objects of all kinds are registered', async () => {
    const found = await kinds();
    return ['node', 'secret', 'config', 'service'].every((kind) => found.has(kind));
  });
  const found = JSON.stringify(await below('/openebs/objects/'));
  expect(found).toContain('"s1');
  expect(found).not.toContain('hidden');
  await host.ok('service', 'rm', 'web2');
  await host.ok('secret', 'rm', 's1');
  await waitFor('removed objects are not registered', async () => {
    const left = await kinds();
    return !left.has('secret') && !left.has('service') && left.has('config');
  });
  await host.ok('swarm', 'leave', '--force');
  // The engine sends no event for this, so the registrator notices it at its next resync.
  await waitFor('no object of the Swarm is registered', async () => !(await kinds()).has('config'));
});

it('a registrator keeps its registrations when it stops, but removes them with --at-stop withdraw', async () => {
  await host.ok('rm', '-f', 'registrator');
  expect(await services()).toContain('web');
  await host.ok(...run, '--at-stop', 'withdraw');
  await waitFor(
    'the registrator is ready',
    async () => (await host.shell('curl -sf http://127.0.0.1:9464/readyz')).code === 0,
  );
  await host.ok('stop', 'registrator');
  expect(await host.ok('inspect', '--format', '{{.State.ExitCode}}', 'registrator')).toBe('0');
  expect(await below('/openebs/')).toEqual({});
  expect(await below('/test/')).toEqual({});
  await host.ok('rm', 'registrator');
});

it('the registrator registers valid DNS names for all container names, and more than a thousand ports', async () => {
  const options = { layout: 'skydns', domain: 'Shop.Internal', internal: true, ttl: 15 };
  await host.docker('rm', '-f', 'registrator');
  await host.ok('run', '-d', '--name', 'Names.A', '-l', 'SERVICE_NAME=Web.Front', '--expose', '80', 'lab');
  const long = `long${'g'.repeat(80)}`;
  await host.ok('run', '-d', '--name', 'Names.B', '-l', `SERVICE_NAME=${long}`, '--expose', '80', 'lab');
  const many = ['-l', 'SERVICE_NAME=many', '--expose', '20000-21199'];
  await host.ok('run', '-d', '--name', 'many', ...many, 'lab');
  await host.ok(...run, '--services', JSON.stringify(options));
  const records = () => below('/skydns/internal/shop/');
  const portsOf = async (name: string) =>
    Object.entries(await records())
      .filter(([key]) => key.startsWith(`/skydns/internal/shop/${name}`))
      .map(([, value]) => (JSON.parse(value) as { port: number }).port);
  await waitFor('all ports are registered', async () => (await portsOf('many-')).length === 1200);
  expect(new Set(await portsOf('many-')).size).toBe(1200);
  expect(await portsOf('front/web/')).toEqual([80]);
  expect(await portsOf('longggg')).toEqual([80]);
  for (const [key, value] of Object.entries(await records())) {
    // CoreDNS looks up names in lower case, with parts of up to 63 characters.
    expect(key).toMatch(/^(\/[a-z0-9_-]{1,63})+$/);
    expect(JSON.parse(value)).toMatchObject({ ttl: 15 });
  }
  await host.ok('rm', '-f', 'registrator', 'Names.A', 'Names.B', 'many');
});

it('the registrator exits with an error that names its invalid settings', async () => {
  const wrong = await host.docker(
    'run',
    '--rm',
    'openebs/registrator',
    '--lease',
    '30',
    '--etcd-endpoints',
    'x',
  );
  expect(wrong.code).toBe(64);
  expect(wrong.stderr).toContain('LEASE');
  expect(wrong.stderr).toContain('ETCD_ENDPOINTS');
  const help = await host.docker('run', '--rm', 'openebs/registrator', '--help');
  expect(help.code).toBe(0);
  expect(help.stdout).toContain('--consul-address VALUE, CONSUL_ADDRESS');
});
