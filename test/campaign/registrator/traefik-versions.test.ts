/**
 * Gives real versions of Traefik the files of the policy `traefik`, and compares them with Traefik's own
 * Docker provider.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { replaceFile } from '../../../src/registrator/run-files.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { freePort } from '../../support/free-ports.js';
import { createRandom } from '../../support/random.js';
import { fileFor, inspectionOf, type MadeUp } from '../../support/routes.js';
import { everyLabel, randomLabels } from '../../support/traefik-labels.js';

if (whyNoConda !== null) console.warn(`SKIPPED: ${whyNoConda}`);
const test = it.skipIf(whyNoConda !== null);

/** Keeps the health checks of made-up servers on this machine. */
const nowhere = { HTTP_PROXY: 'http://127.0.0.1:1', HTTPS_PROXY: 'http://127.0.0.1:1' };

type RawData = Record<string, Record<string, object> | undefined>;

async function startTraefik(version: string, ...flags: string[]) {
  const directory = mkdtempSync(join(tmpdir(), 'traefik-'));
  const address = `127.0.0.1:${String(await freePort())}`;
  const child = spawn(
    await condaProgram('traefik', version),
    [
      ...['--global.checkNewVersion=false', '--api.insecure', `--entrypoints.traefik.address=${address}`],
      ...['--entrypoints.web.address=127.0.0.1:0', '--entrypoints.dns.address=127.0.0.1:0/udp'],
      ...[`--providers.file.directory=${directory}`, '--providers.providersThrottleDuration=10ms', ...flags],
    ],
    { env: nowhere },
  );
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.on('data', (text: Buffer) => (output = `${output}${String(text)}`.slice(-3000)));
  onTestFinished(() => {
    child.kill('SIGKILL');
    rmSync(directory, { recursive: true });
  });
  const rawData = async () => (await (await fetch(`http://${address}/api/rawdata`)).json()) as RawData;
  const until = (what: string, isLoaded: (data: RawData) => boolean) =>
    waitFor(what, async () => isLoaded(await rawData()), { everyMs: 20, ignoreErrors: true }).catch(
      (reason: unknown) => {
        throw new Error(`${String(reason)}\n${output}`);
      },
    );
  await until('Traefik answers', () => true);
  return {
    rawData,
    until,
    write(text: string) {
      replaceFile(join(directory, 'openebs.yml'), text);
    },
  };
}

const hasRouter = (name: string) => (data: RawData) => data['routers']?.[name] !== undefined;

/**
 * One container for each label, with names of its own, and with a router that uses what the label defines.
 */
function withEachLabel(valueOf = (usual: string) => usual): MadeUp[] {
  return everyLabel().map(([label, value], index) => {
    const name = `c${String(index)}`;
    const [, protocol = '', kind] = label.split('.');
    const router = `traefik.${protocol}.routers.${name}`;
    const labels = {
      ...(protocol === 'tcp' && { [`${router}.rule`]: `HostSNI(\`${name}\`)`, [`${router}.tls`]: 'true' }),
      ...(kind === 'middlewares' && { [`${router}.middlewares`]: name }),
      [label.replace('.one.', `.${name}.`)]: valueOf(value),
    };
    return { name, labels };
  });
}

/** For all labels in turn: their usual value, and those of variables that are not set or wrong. */
const values = [undefined, '', '0', '-1', '9223372036854775807', ',', 'false'];

test.each([
  ['2.11', '2.11.2'],
  ['3.0', '3.0.0'],
  ['3.6', '3.6.9'],
  ['3.6.9', '3.6.9'],
  ['3.6.12', '3.6.12'],
  ['3.7', '3.7.1'],
] as const)(
  'Traefik %s loads the files for all documented labels, and for random ones',
  async (version, exactly) => {
    const traefik = await startTraefik(exactly);
    const seed = Number(process.env['LABEL_SEED'] ?? Date.now() % 1e9);
    const random = createRandom(seed);
    for (let round = 0; round <= 30; round += 1) {
      const name = `round${String(round)}`;
      const others = Array.from({ length: 20 }, () => ({
        host: 1 + random.below(3),
        labels: randomLabels(random),
      }));
      const { text } = await fileFor(
        [...(round < values.length ? withEachLabel((usual) => values[round] ?? usual) : others), { name }],
        {
          version,
          ip: '127.0.0.1',
        },
      );
      traefik.write(text);
      await traefik.until(
        `Traefik has loaded ${name} of LABEL_SEED=${String(seed)}`,
        hasRouter(`${name}@file`),
      );
    }
    traefik.write((await fileFor([])).text);
    await traefik.until(
      'Traefik has no routes of containers',
      (data) => !JSON.stringify(data).includes('@file'),
    );
  },
);

/** Answers the calls of Traefik's Docker provider. */
async function serveAsDocker(containers: readonly MadeUp[]): Promise<string> {
  const server = createServer(({ url = '' }, response) => {
    const found = containers.find(({ name = '' }) => url.endsWith(`/containers/${name}/json`));
    response.setHeader('api-version', '1.47').setHeader('content-type', 'application/json');
    if (url.includes('/events')) response.flushHeaders();
    else if (url.includes('/containers/json'))
      response.end(JSON.stringify(containers.map(({ name }) => ({ Id: name }))));
    else if (!found) response.end('{"ApiVersion":"1.47"}');
    else
      response.end(
        JSON.stringify({ Id: found.name, ...inspectionOf({ state: { Status: 'running' }, ...found }) }),
      );
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => {
    server.close().closeAllConnections();
  });
  return `tcp://127.0.0.1:${String((server.address() as AddressInfo).port)}`;
}

test("each documented label means the same in the file as for Traefik's Docker provider", async () => {
  const ports = { '80/tcp': [], '443/tcp': [] };
  const tcp = {
    'traefik.tcp.routers.t.rule': 'HostSNI(`*`)',
    'traefik.tcp.middlewares.t.inflightconn.amount': '1',
  };
  // The Docker provider of 3.7.1 does not read the middlewares of services yet, and crashes with basicauth
  // without users.
  const documented = withEachLabel().filter(
    (one) => !/services\.\w+\.middlewares|basicauth\.(?!users")|tls\.stores/.test(JSON.stringify(one)),
  );
  const containers: MadeUp[] = [
    ...documented.map((one) => ({
      ...one,
      ports: JSON.stringify(one).includes('traefik.udp') ? { '53/udp': [] } : ports,
    })),
    { name: 'a_b.c', ports },
    {
      name: 'composed',
      ports,
      labels: { 'com.docker.compose.project': 'shop', 'com.docker.compose.service': 'web' },
    },
    { name: 'both', ports, labels: { ...tcp, 'traefik.http.middlewares.both.compress': 'TRUE' } },
    {
      name: 'off',
      ports,
      labels: { 'traefik.http.routers.off.tls': 'false', 'traefik.http.routers.off.tls.options': 'x' },
    },
    {
      name: 'empty',
      ports,
      labels: { 'traefik.http.middlewares.empty.headers.customrequestheaders.X-A': '' },
    },
    {
      name: 'two',
      ports,
      labels: {
        'traefik.http.services.x.loadbalancer.server.port': '1',
        'traefik.http.services.y.loadbalancer.server.port': '2',
      },
    },
    { name: 'unhealthy', ports, state: { Status: 'running', Health: { Status: 'unhealthy' } } },
    { name: 'wrong', ports, labels: { 'traefik.http.routers.wrong.rul': 'x' } },
  ];
  const docker = await startTraefik(
    '3.7.1',
    `--providers.docker.endpoint=${await serveAsDocker(containers)}`,
  );
  const file = await startTraefik('3.7.1');
  file.write((await fileFor(containers, { network: 'lan' })).text);
  await docker.until('Traefik has read the containers', hasRouter('a-b-c@docker'));
  await file.until('Traefik has read the file', hasRouter('a-b-c@file'));
  const comparable = (data: RawData) =>
    JSON.parse(
      JSON.stringify(data)
        // The default name of a cookie is a hash of the provider's name.
        .replaceAll(/@(docker|file)|(?<="name":"_)\w{5}/g, ''),
      (name, value: unknown) =>
        // The first changes with each health check. The order of the second is by chance.
        name === 'serverStatus' ? undefined : name === 'usedBy' ? (value as string[]).toSorted() : value,
    ) as RawData;
  const expected = comparable(await docker.rawData());
  expect(Object.keys(expected['middlewares'] ?? {}).length).toBeGreaterThan(150);
  expect(comparable(await file.rawData())).toEqual(expected);
});
