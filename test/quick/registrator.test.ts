/**
 * Containers are registered automatically: by the plugin, and by the stand-alone image, started as
 * docs/registrator.md describes.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { EventsMessage } from '../../src/admin/messages/events.js';
import type { HealthMessage } from '../../src/admin/messages/health.js';
import { waitFor } from '../support/exec.js';
import { furtherTest } from '../support/exhaustive.js';
import type { LabHost } from '../support/lab.js';
import { repository } from '../support/lab-seed.js';
import { askAdmin, createVolume, recordsOf, startProductHost } from '../support/product.js';

let host: LabHost;

beforeAll(async () => {
  host = await startProductHost({ name: 'registrator' });
});

afterAll(async () => {
  await host.close();
});

const startWeb = () =>
  host.ok(
    'run',
    '-d',
    '--name',
    'web',
    '-p',
    '18080:80',
    '-e',
    'SERVICE_NAME=web',
    '-l',
    'SERVICE_TAGS=a',
    '-l',
    'traefik.enable=true',
    'lab',
  );

test('the plugin registers volumes, and services while their container runs', async () => {
  await createVolume(host, 'db', { size: '200M' });
  await startWeb();
  const services = () => recordsOf(host, '/openebs/services/web/');
  const [service] = await waitFor('the service is registered', async () => {
    const found = await services();
    return found.length === 1 && found;
  });
  expect(service?.value).toMatchObject({ address: host.address, port: 18080, tags: ['a'] });
  await waitFor('the VSM is ready', async () => {
    const [vsm] = await recordsOf(host, '/openebs/vsms/db');
    return (vsm?.value as { state: string } | undefined)?.state === 'ready';
  });
  await host.ok('rm', '-f', 'web');
  await waitFor('the service is removed', async () => (await services()).length === 0);
});

furtherTest(
  'a container that runs for a moment leaves its events in the journal, and no registration',
  async () => {
    const health = async () => JSON.parse(await askAdmin(host, '/v1/health')) as HealthMessage;
    // It starts in the background.
    await waitFor(
      'the registrator is ready',
      async () => (await health()).observed?.registrator?.ready === true,
    );
    const names = ['brief-1', 'brief-2', 'brief-3'];
    for (const name of names)
      await host.ok(
        ...['run', '--rm', '--name', name, '-p', '18081:80', '-e', 'SERVICE_NAME=brief'],
        'lab',
        'sleep',
        '0.1',
      );
    const actions = ['create', 'start', 'die', 'destroy'];
    await waitFor('the journal has all events', async () => {
      const path = `/v1/events?type=container&action=${actions.join(',')}`;
      const { events } = JSON.parse(await askAdmin(host, path)) as Pick<EventsMessage, 'events'>;
      const found = new Set(events.map(({ action, attributes }) => `${attributes['name'] ?? ''} ${action}`));
      return names.every((name) => actions.every((action) => found.has(`${name} ${action}`)));
    });
    await waitFor(
      'no service remains',
      async () => (await recordsOf(host, '/openebs/services/brief/')).length === 0,
    );
    const { healthy, problems } = await health();
    expect({ healthy, problems }).toEqual({ healthy: true, problems: {} });
  },
);

furtherTest('the stand-alone image registers services in an existing etcd', async () => {
  const url = 'http://127.0.0.1:2379';
  const urls = ['--listen-client-urls', url, '--advertise-client-urls', url];
  host.spawn('/usr/bin/etcd', ['--data-dir', '/var/lib/etcd-of-the-test', ...urls]);
  const env = { DOCKER_HOST: 'unix:///run/docker.sock' };
  await host.shellOk(`cd ${repository} && plugin/build/registrator.sh --import`, { env, timeoutMs: 180_000 });
  await startWeb();
  const run = ['run', '-d', '--name', 'registrator', '--net', 'host', '-v', '/var/run:/var/run'];
  await host.ok(...run, 'openebs/registrator', '--etcd-endpoints', url, '--policies', 'services,traefik');
  const readPrefix = (prefix: string) => {
    const base64 = (text: string) => Buffer.from(text).toString('base64');
    const input = JSON.stringify({ key: base64(prefix), range_end: base64(`${prefix.slice(0, -1)}0`) });
    return host.shellOk(`curl -sf --data @- ${url}/v3/kv/range`, { input });
  };
  const services = async () => {
    const { kvs = [] } = JSON.parse(await readPrefix('/openebs/services/')) as { kvs?: { value: string }[] };
    return kvs.map(({ value }) => JSON.parse(Buffer.from(value, 'base64').toString()) as { port: number });
  };
  await waitFor(
    'the service is registered',
    async () => (await services()).some(({ port }) => port === 18080),
    { ignoreErrors: true },
  );
  const isReady = async () => (await host.shell('curl -sf http://127.0.0.1:9464/readyz')).code === 0;
  await waitFor('the registrator is ready', isReady);
  await waitFor(
    'the file for Traefik has the container',
    async () =>
      (await host.shellOk('cat /run/openebs/traefik/openebs.yml')).includes(`http://${host.address}:18080`),
    { ignoreErrors: true },
  );
  await host.ok('rm', '-f', 'web');
  await waitFor('the service is removed', async () => (await services()).length === 0);
});
