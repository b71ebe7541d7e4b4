/**
 * Follows docs/proxies.md with a real Traefik: two hosts with the plugin, and one with the stand-alone
 * registrator.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { sleep, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { blockOf, withPublishedPorts } from '../../support/pages.js';
import { askAdmin } from '../../support/product.js';
import { createRandom } from '../../support/random.js';
import { askEngine } from '../../support/registrator.js';
import { serversByRule, type TraefikDocument } from '../../support/routes.js';
import { refusalsOf } from '../../support/traefik-check.js';
import { webServer } from '../../support/web.js';

if (whyNoConda !== null) console.warn(`SKIPPED, except for the tests of the file: ${whyNoConda}`);
const withTraefik = it.skipIf(whyNoConda !== null);

let cluster: Cluster;
let hosts: [LabHost, LabHost, LabHost];

const follow = (host: LabHost, block: string) => host.shellOk(block.replaceAll('sudo ', ''));

beforeAll(async () => {
  cluster = await startCluster(['one', 'two']);
  const [one, two] = cluster.hosts as [LabHost, LabHost];
  const alone = await startLabHost({ name: 'alone' });
  hosts = [one, two, alone];
  for (const host of [one, two]) await follow(host, withPublishedPorts('traefik.json'));
  await alone.ok('load', '--input', join(repository, 'build/registrator.tar.gz'));
  // Lab hosts share /etc with this machine.
  await follow(
    alone,
    blockOf('proxies#one-traefik-for-all-hosts', '--policies traefik')
      .replace('10.0.0.1', two.address)
      .replace('-v /etc/', '-v /var/lib/'),
  );
});

afterAll(async () => {
  await Promise.all([cluster.close(), hosts[2].close()]);
});

const fileOn = (host: LabHost) => readFileSync(join(host.run, 'openebs/traefik/openebs.yml'), 'utf8');
const serversOn = (host: LabHost, rule: string) =>
  serversByRule(JSON.parse(fileOn(host)) as TraefikDocument)[rule] ?? [];

async function compose(host: LabHost, project: string, file: string, ...words: string[]): Promise<void> {
  const folder = join(host.dir, project);
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'docker-compose.yml'), file);
  expect(await host.compose(folder, ...words)).toMatchObject({ code: 0 });
}

/** The page's service, with a web server that answers with the name of its host. */
function shopOn({ name }: LabHost): string {
  const [, volume, image, ...command] = webServer(name);
  const instead = `image: ${image!}\n    volumes: ['${volume!}']\n    command: ${JSON.stringify(command).replaceAll('$', '$$$$')}`;
  return withPublishedPorts('image: nginx').replace('image: nginx', () => instead);
}

/** Waits until the page's request, several times in a row, gets exactly these answers. */
async function waitForAnswers(...expected: string[]): Promise<void> {
  const curl = `for i in $(seq 12); do ${blockOf('proxies#one-traefik-for-all-hosts', 'curl ').trim()} -s --max-time 5; echo; done`;
  await waitFor(
    `the answers are ${expected.join()}`,
    async () => {
      const answers = [...new Set((await hosts[0].shellOk(curl)).split('\n').filter(Boolean))].toSorted();
      if (answers.join() !== expected.join()) throw new Error(`they are ${answers.join()}`);
      return true;
    },
    { ignoreErrors: true },
  );
}

withTraefik(
  'one Traefik serves the containers of all hosts, and a wrong label costs only its container',
  async () => {
    const [one, two, alone] = hosts;
    await one.ok('create', '--name', 'image', 'lab');
    await one.ok('cp', await condaProgram('traefik', '3.7.1'), 'image:/traefik');
    const entrypoint = 'ENTRYPOINT ["/traefik", "--global.checkNewVersion=false"]';
    await one.ok('commit', '--change', entrypoint, 'image', 'traefik:v3.7');
    await compose(one, 'traefik', withPublishedPorts('image: traefik'), 'up', '-d');
    for (const host of hosts) await compose(host, 'shop', shopOn(host), 'up', '-d');
    await waitForAnswers('alone', 'one', 'two');

    const wrong = ['-l', 'traefik.enable=true', '-l', 'traefik.http.routers.shop.priority={{high}}'];
    await alone.ok('run', '-d', '--name', 'wrong', '-p', '80', ...wrong, 'lab');
    await waitFor('the host with Traefik names the label', async () =>
      /container wrong on alone.*traefik.http.routers.shop.priority/.test(
        await askAdmin(one, '/v1/registry'),
      ),
    );
    await compose(two, 'shop', shopOn(two), 'stop');
    await waitForAnswers('alone', 'one');
    await alone.ok('rm', '-f', 'wrong');
  },
);

withTraefik('Traefik also reads a file of the user, and follows changes beside it', async () => {
  const [one, two] = hosts;
  const own = { http: { middlewares: { deny: { ipAllowList: { sourceRange: ['192.0.2.1'] } } } } };
  writeFileSync(join(one.dir, 'traefik/tls.yml'), JSON.stringify(own));
  const file = withPublishedPorts('image: traefik').replace(
    /volumes: .*\n/,
    blockOf('proxies#one-traefik-for-all-hosts', './tls.yml'),
  );
  await compose(one, 'traefik', file, 'up', '-d');
  await waitForAnswers('alone', 'one');
  const denied = `${shopOn(two)}      traefik.http.routers.shop.middlewares: deny@file\n      traefik.http.routers.shop.priority: '1000'\n`;
  await compose(two, 'shop', denied, 'up', '-d');
  await waitForAnswers('Forbidden');
  await compose(
    two,
    'shop',
    `${denied.replace('@file', '')}      traefik.http.middlewares.deny.compress: 'true'\n`,
    'up',
    '-d',
  );
  await waitFor('the file has the middleware of the label', () => fileOn(one).includes('"compress"'), {
    ignoreErrors: true,
  });
  await waitForAnswers('Forbidden');
  await compose(two, 'shop', denied, 'down');
  await waitForAnswers('alone', 'one');
  await compose(one, 'traefik', file, 'down');
});

const RULE = 'Host(`load`)';
const labels = [
  'enable=true',
  `http.routers.load.rule=${RULE}`,
  'http.services.load.loadbalancer.server.port=80',
];

/** Each container has a port of its own, so a server in the file tells which one it is. */
function startServer(host: LabHost, port: number): Promise<string> {
  const check = ['--health-cmd', 'test ! -e /tmp/ill', '--health-interval', '1s', '--health-retries', '1'];
  const options = ['--name', `s${String(port)}`, '-p', `${String(port)}:80`, ...check];
  return host.ok('run', '-d', ...options, ...labels.flatMap((label) => ['-l', `traefik.${label}`]), 'lab');
}

const urlOf = ({ address }: LabHost, port: number) => `http://${address}:${String(port)}`;
const waitInAllFiles = (what: string, holds: (servers: string[]) => boolean) =>
  waitFor(what, () => hosts.every((host) => holds(serversOn(host, RULE))), {
    everyMs: 10,
    ignoreErrors: true,
  });

it('the files of all hosts follow containers that start, stop, die and change their health', async () => {
  const seed = Number(process.env['REGISTRATOR_SEED'] ?? Date.now() % 1e9);
  const lagsMs: number[] = [];
  const churn = async (host: LabHost, port: number) => {
    const random = createRandom(seed + port);
    const [name, url] = [`s${String(port)}`, urlOf(host, port)];
    /** Measures from the moment when the engine shows the change. */
    const change = async (words: string[], isServing: boolean) => {
      await host.ok(...words);
      await waitFor(
        `${name} has changed`,
        async () => {
          const { body } = await askEngine(host.socket, 'GET', `/containers/${name}/json`);
          return /"Status":"running".*"Health":\{"Status":"healthy"/.test(body) === isServing;
        },
        { everyMs: 30 },
      );
      const startMs = performance.now();
      await waitInAllFiles(
        `${words.join(' ')} is in all files (seed ${String(seed)})`,
        (servers) => servers.includes(url) === isServing,
      );
      lagsMs.push(performance.now() - startMs);
      await sleep(random.below(300));
      for (const reader of hosts) {
        expect(serversOn(reader, RULE).includes(url)).toEqual(isServing);
        expect(refusalsOf(fileOn(reader))).toEqual([]);
      }
    };
    await startServer(host, port);
    await change(['start', name], true);
    for (let round = 0; round < 5; round += 1) {
      const [out, back] = random.pick([
        [
          ['stop', name],
          ['start', name],
        ],
        [
          ['kill', name],
          ['start', name],
        ],
        [
          ['pause', name],
          ['unpause', name],
        ],
        [
          ['exec', name, 'touch', '/tmp/ill'],
          ['exec', name, 'rm', '/tmp/ill'],
        ],
      ] as [string[], string[]][]);
      await change(out, false);
      await change(back, true);
    }
    await change(['stop', name], false);
  };
  await Promise.all(
    hosts.flatMap((host, index) => [0, 1].map((one) => churn(host, 9000 + 10 * index + one))),
  );
  const sorted = lagsMs.toSorted((a, b) => a - b).map(Math.round);
  console.log(
    `${String(sorted.length)} changes reached all files in ${String(sorted[sorted.length >> 1])} ms (median), ${String(sorted.at(-1))} ms at most`,
  );
});

it('a container in the network of another one gets the port that the other one publishes', async () => {
  const [one] = hosts;
  await one.ok('run', '-d', '--name', 'vpn', '-p', '9200:80', 'lab');
  await one.ok(
    'run',
    '-d',
    '--name',
    'inner',
    '--network',
    'container:vpn',
    ...labels.flatMap((label) => ['-l', `traefik.${label}`]),
    'lab',
  );
  await waitInAllFiles('it is a server', (servers) => servers.join() === urlOf(one, 9200));
  await one.ok('stop', 'vpn');
  await waitInAllFiles('it is no server', (servers) => servers.length === 0);
});

it('the files stay as they are while etcd is unavailable, and lose no route when it returns', async () => {
  for (const host of hosts) for (const port of [9100, 9101]) await startServer(host, port);
  await waitInAllFiles('all servers are there', (servers) => servers.length === 6);
  const before = hosts.map(fileOn);
  await cluster.stopEtcd();
  await hosts[0].ok('rm', '-f', 's9101');
  // Longer than a lease.
  await sleep(35_000);
  expect(hosts.map(fileOn)).toEqual(before);
  await cluster.startEtcd();
  let fewest = Infinity;
  const untilMs = performance.now() + 20_000;
  await waitInAllFiles('the removed server is gone', (servers) => {
    fewest = Math.min(fewest, servers.length);
    return servers.length === 5 && performance.now() > untilMs;
  });
  expect(fewest).toBe(5);
});

it('the servers of a dead host leave the files, and a host that restarts gets its file again', async () => {
  const [one, two] = hosts;
  await one.powerOff();
  await waitFor('its server is gone', () => !serversOn(two, RULE).includes(urlOf(one, 9100)));
  expect(serversOn(two, RULE)).toHaveLength(4);
  await one.powerOn();
  await waitInAllFiles('it has the servers of the others', (servers) => servers.length === 4);
});
