/**
 * Runs the image of the stand-alone registrator with a Consul agent, with the commands of docs/registrator.md
 * and docs/registrator.md.
 */
import { fileURLToPath } from 'node:url';
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import { consulProgram, type ListedService, whyNoConsul } from '../../support/consul.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';

if (whyNoConsul !== null) console.warn(`SKIPPED: ${whyNoConsul}`);

const image = fileURLToPath(new URL('../../../build/registrator.tar.gz', import.meta.url));
const url = 'http://127.0.0.1:8500/v1';
const run = ['--network', 'host', '--read-only', '--cap-drop', 'ALL', '-v', '/var/run:/var/run'];
const consul = ['openebs/registrator', '--consul-address', 'http://127.0.0.1:8500'];

let host: LabHost;
let agent: LabProcess;
let agents = 0;

beforeAll(async () => {
  host = await startLabHost({ name: 'consul' });
  await host.ok('load', '--input', image);
});

afterEach(async () => {
  const left = await host.ok('ps', '-aq');
  if (left !== '') await host.ok('rm', '-f', ...left.split('\n'));
  await agent.stop();
});

afterAll(async () => {
  await host.close();
});

async function startAgent(...options: string[]): Promise<void> {
  agent = host.spawn(consulProgram, [
    ...['agent', '-server', '-bootstrap-expect=1', `-data-dir=/var/lib/consul-${String(agents++)}`],
    ...['-bind=127.0.0.1', '-disable-host-node-id', '-node=test', '-log-level=warn', ...options],
  ]);
  await waitFor('the agent has a leader', async () =>
    /\d/.test((await host.shell(`curl -sf ${url}/status/leader`)).stdout),
  );
}

const askAgent = async (path: string) =>
  JSON.parse(await host.shellOk(`curl -sf ${url}/agent/${path}`)) as unknown;
const listServices = async () => (await askAgent('services')) as Record<string, ListedService>;
interface Check {
  readonly ServiceID: string;
  readonly Status: string;
  readonly Type: string;
  readonly Output: string;
}
const checkOf = async (id: string) =>
  Object.values((await askAgent('checks')) as Record<string, Check>).find(
    ({ ServiceID }) => ServiceID === id,
  );

const startWeb = (name: string, ports: readonly string[], labels: Readonly<Record<string, string>>) =>
  host.ok(
    ...['run', '-d', '--name', name, ...ports.flatMap((port) => ['-p', port])],
    ...Object.entries(labels).flatMap(([label, value]) => ['-l', `SERVICE_${label}=${value}`]),
    'lab',
  );

const test = it.skipIf(whyNoConsul !== null);

test('the registrator registers services with their checks in Consul', async () => {
  await startAgent();
  await startWeb('checked', ['18085:85'], {
    NAME: 'checked',
    CHECK_TCP: 'true',
    REGION: 'eu',
    ROLE_KEY: 'hunter2',
  });
  await host.ok('run', '-d', ...run, ...consul, '--services', '{"tags":"docker","attributes":"region"}');
  const named = async () => Object.values(await listServices()).find(({ Service }) => Service === 'checked');
  await waitFor('the service is registered', async () => (await named()) !== undefined);
  expect(await named()).toMatchObject({ Port: 18085, Tags: ['docker'], Meta: { region: 'eu' } });
  expect(JSON.stringify(await listServices())).not.toContain('hunter2');
  expect(await checkOf((await named())?.ID ?? '')).toMatchObject({ Type: 'tcp' });
  await host.ok('pause', 'checked');
  await waitFor('the service of the paused container is removed', async () => (await named()) === undefined);
  await host.ok('unpause', 'checked');
});

test('the registrator replaces gliderlabs/registrator and accepts its command line', async () => {
  await startAgent();
  await startWeb('moved', ['18086:80'], { NAME: 'moved' });
  // Registrations of the old registrator for a running and for a removed container, and one of another
  // program.
  for (const id of ['consul:moved:80', 'consul:gone:80', 'consul:made:by:hand']) {
    const input = JSON.stringify({ ID: id, Name: 'web', Port: 1, Address: '192.0.2.1' });
    await host.shellOk(`curl -sf -X PUT --data @- ${url}/agent/service/register`, { input });
  }
  const old = ['-ip', '192.0.2.7', '-tags', 'prod', '-cleanup', 'consul://127.0.0.1:8500'];
  const shown = await host.ok('run', '--rm', ...run, 'openebs/registrator', '--dry-run', ...old);
  expect(shown).toMatch(/^- consul:\/consul:gone:80/m);
  expect(shown).toMatch(/^~ consul:\/consul:moved:80/m);
  await host.ok('run', '-d', ...run, 'openebs/registrator', ...old);
  await waitFor(
    'the old registration of the removed container is gone',
    async () => !('consul:gone:80' in (await listServices())),
  );
  expect(await listServices()).toMatchObject({
    'consul:moved:80': { Port: 18086, Address: '192.0.2.7', Tags: ['prod'] },
    'consul:made:by:hand': { Port: 1 },
  });
});

test('the registrator waits until the host has an address, then registers both ports with checks that contain a password', async () => {
  await startAgent('-enable-script-checks');
  await startWeb('web', ['18087:80', '18443:443'], {
    ID: 'one',
    CHECK_SCRIPT: 'echo http://user:word@$SERVICE_IP:$SERVICE_PORT/',
    CHECK_INTERVAL: '1s',
  });
  await host.shellOk('ip addr flush dev eth0');
  await host.ok('run', '-d', '--name', 'registrator', ...run, ...consul, '--services', '{"scripts":true}');
  await waitFor(
    'the registrator is ready',
    async () => (await host.shell('curl -sf http://127.0.0.1:9464/readyz')).code === 0,
  );
  expect(await listServices()).toEqual({});
  await host.shellOk(`ip addr add ${host.address}/24 dev eth0`);
  await waitFor('both ports are registered', async () => Object.keys(await listServices()).length === 2);
  expect(await listServices()).toMatchObject({
    one: { Port: 18087, Address: host.address },
    'one-443': { Port: 18443, Address: host.address },
  });
  for (const [id, port] of [
    ['one', 18087],
    ['one-443', 18443],
  ] as const) {
    const output = `http://user:word@${host.address}:${String(port)}/`;
    await waitFor(`the check of ${id} has run`, async () => (await checkOf(id))?.Output.includes(output));
    expect(await checkOf(id)).toMatchObject({ Status: 'passing' });
  }
});

test('after Consul removes a service with a critical check, the registrator registers it again as critical', async () => {
  await startAgent();
  // Nothing reports to the check, so it becomes critical after its TTL, and Consul removes the service a
  // minute later.
  const labels = { CHECK_TTL: '20s', CHECK_INITIAL_STATUS: 'passing', CHECK_DEREGISTER_AFTER: '1m' };
  await startWeb('silent', ['18088:80'], { ID: 'silent', ...labels });
  await host.ok('run', '-d', ...run, ...consul);
  await waitFor('the check is passing', async () => (await checkOf('silent'))?.Status === 'passing');
  const seen: string[] = [];
  const recordStatus = async () => {
    const status = (await checkOf('silent'))?.Status ?? 'gone';
    if (seen.at(-1) !== status) seen.push(status);
    return status;
  };
  await waitFor('Consul has removed the service', async () => (await recordStatus()) === 'gone', {
    timeoutMs: LONG_WAIT_MS,
  });
  await waitFor('the service is registered again', async () => (await recordStatus()) !== 'gone');
  expect(seen).toEqual(['passing', 'critical', 'gone', 'critical']);
});
