/**
 * Labels in the forms that people's files have them, on real engines, and with a real Traefik on another
 * host.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin } from '../../support/product.js';
import { webServer } from '../../support/web.js';

if (whyNoConda !== null) console.warn(`SKIPPED: ${whyNoConda}`);

let cluster: Cluster;
/** Traefik runs on `front`, the containers on `back`. */
let front: LabHost;
let back: LabHost;

const labelled = (...lines: string[]) =>
  ['enable=true', ...lines.map((line) => `http.${line}`)].flatMap((label) => ['-l', `traefik.${label}`]);
const routeOf = (name: string, port?: number) => [
  `routers.${name}.rule=Host(\`${name}\`)`,
  ...(port === undefined ? [] : [`services.${name}.loadbalancer.server.port=${String(port)}`]),
];

/**
 * Starts a container that answers with its name at one port. @param options of `docker run`, separated by
 * spaces
 */
function serve(name: string, port: number, options: string, labels: string[]): Promise<string> {
  const words = options.split(' ').filter(Boolean);
  return back.ok('run', '-d', '--name', name, ...words, ...labelled(...labels), ...webServer(name, port));
}

async function answerOf(site: string): Promise<string> {
  const curl = `curl -s --max-time 10 -w ' %{http_code}' -H 'Host: ${site}' http://127.0.0.1/`;
  return (await front.shellOk(curl)).replaceAll(/\s+/g, ' ').trim();
}

const untilAnswer = (site: string, expected: RegExp) =>
  expect.poll(() => answerOf(site), { timeout: 60_000, interval: 300 }).toMatch(expected);

interface Listed {
  readonly object: string;
  readonly problem: string;
  readonly expected: boolean;
}

/** The problems that the host with Traefik lists for an object of the other host. */
async function problemsOf(object: string, host = front): Promise<string> {
  const { problems } = JSON.parse(await askAdmin(host, '/v1/registry')) as { problems: Listed[] };
  const found = problems.filter((one) => !one.expected && `${one.object} `.startsWith(`${object} `));
  return found.map(({ problem }) => problem).join('\n');
}

const untilProblem = (object: string, expected: RegExp, host = front) =>
  expect.poll(() => problemsOf(object, host), { timeout: 60_000, interval: 300 }).toMatch(expected);

async function setVersion(version: string): Promise<void> {
  for (const host of cluster.hosts)
    await host.shellOk(
      `mkdir -p /var/lib/openebs/policies; echo '{"version":"${version}"}' >/var/lib/openebs/policies/traefik.json`,
    );
}

describe.skipIf(whyNoConda !== null)('Traefik on another host', () => {
  beforeAll(async () => {
    cluster = await startCluster(['front', 'back']);
    [front, back] = cluster.hosts as [LabHost, LabHost];
    await setVersion('3.6');
    await waitFor('the file exists', () => front.shellOk('cat /run/openebs/traefik/openebs.yml'), {
      ignoreErrors: true,
    });
    const flags = ['--providers.file.directory=/routes', '--providers.providersThrottleDuration=200ms'];
    await front.ok(
      ...['run', '-d', '--name', 'traefik', '-p', '80:80', '-v', '/run/openebs/traefik:/routes:ro'],
      ...['-v', `${await condaProgram('traefik', '3.6.12')}:/traefik:ro`, 'lab', '/traefik'],
      ...[...flags, '--entrypoints.web.address=:80', '--global.checkNewVersion=false'],
    );
    await back.ok('network', 'create', 'proxy');
  });

  afterAll(() => cluster.close());

  it('never gets another port than the label means', async () => {
    await serve('git', 22, '-p 3000:22', routeOf('git', 3000));
    await serve('jenkins', 50_000, '--expose 8080 -p 50000', routeOf('jenkins'));
    await serve('six', 80, '-p [::]:8086:80', routeOf('six', 80));
    await back.ok('run', '-d', '--name', 'vpn', '-p', '8080:8085', '-p', '8090', 'lab');
    await serve('torrent', 8085, '--network container:vpn', routeOf('torrent', 8085));
    await serve('news', 8080, '--network container:vpn', routeOf('news', 8080));
    await serve('chained', 8090, '--network container:news', routeOf('chained', 8090));
    await untilAnswer('torrent', /^torrent 200/);
    await untilAnswer('chained', /^chained 200/);
    for (const [name, port] of Object.entries({ git: 3000, jenkins: 8080, six: 80, news: 8080 })) {
      await untilProblem(`container ${name}`, new RegExp(`port ${String(port)}/tcp is not published`));
      expect(await answerOf(name)).toMatch(/404$/);
    }
    // The engine really has not opened that port for IPv4.
    expect(await front.shell(`curl -s --max-time 10 http://${back.address}:8086/`)).toMatchObject({
      code: 7,
    });
  });

  it('asks a login that a label names by its container, also with an option of a patch release', async () => {
    const login = ['address=http://sso:9091/auth', 'maxResponseBodySize=2'];
    await serve(
      'gate',
      9091,
      '--network proxy --network-alias sso -p 9091',
      login.map((one) => `middlewares.sso.forwardauth.${one}`),
    );
    // Traefik would give the requests to the second router if it dropped the first one.
    const wider = ['routers.wider.rule=Host(`app`)', 'routers.wider.priority=1'];
    await serve('app', 80, '-p 80', [...routeOf('app'), 'routers.app.middlewares=sso', ...wider]);
    await untilAnswer('app', /^app 200/);
    await untilProblem('container gate', /has no effect.*full version/);
    // The login's answer is longer than the limit.
    await setVersion('3.6.12');
    await untilAnswer('app', /401$/);
    expect(await problemsOf('container gate')).toBe('');
    await back.ok('stop', 'gate');
    await untilAnswer('app', /404$/);
  });

  it('asks no container that has the address of a login on its own host', async () => {
    for (const host of cluster.hosts) await host.ok('network', 'create', '--subnet', '10.5.0.0/24', 'twin');
    // Traefik reaches this container, which lets everybody in.
    await front.ok('network', 'connect', 'twin', 'traefik');
    await front.ok('run', '-d', '--network', 'twin', '--ip', '10.5.0.7', ...webServer('stranger'));
    const asking = (name: string, host: string) => [
      ...routeOf(name, 80),
      `routers.${name}.middlewares=${name}`,
      `middlewares.${name}.forwardauth.address=http://${host}/auth`,
    ];
    await serve('byip', 80, '--network twin --ip 10.5.0.50 -p 80', asking('byip', '10.5.0.50'));
    await serve('dotted', 80, '--network twin -p 80', asking('dotted', 'dotted.twin'));
    await serve('guarded', 80, '--network twin -p 80', asking('guarded', '10.5.0.7'));
    await serve('named', 80, '--network twin -p 80', asking('named', 'byip.twin'));
    await untilAnswer('byip', /^byip 200/);
    await untilAnswer('dotted', /^dotted 200/);
    await untilProblem('container named', new RegExp(`write "${back.address}:8080" in place of "byip.twin"`));
    await untilProblem('container guarded', /"10.5.0.7" is on a Docker network/);
    await untilAnswer('guarded', /^Not Found 404$/);
  });

  it('gets no port at the gateway of a Docker network', async () => {
    const gateway = await back.ok('network', 'inspect', '-f', '{{(index .IPAM.Config 0).Gateway}}', 'bridge');
    const binding = `--network proxy -p ${gateway.trim()}::80`;
    await serve('bridged', 80, binding, routeOf('bridged', 80));
    await serve('both', 80, `${binding} -p ${back.address}::80`, routeOf('both', 80));
    await untilProblem('container bridged', /publish it at the address of the host/);
    await untilAnswer('both', /^both 200/);
  });

  it('lets no middleware of another type replace a password', async () => {
    await front.ok('run', '-d', ...labelled('middlewares.lock.basicauth.users=a:b'), 'lab');
    await serve('locked', 80, '-p 80', [...routeOf('locked'), 'routers.locked.middlewares=lock']);
    await untilAnswer('locked', /401$/);
    const own = ['routers.open.middlewares=lock', 'middlewares.lock.compress=true'];
    await serve('open', 80, '-p 80', [...routeOf('open'), ...own]);
    await untilAnswer('open', /^open 200/);
    expect(await answerOf('locked')).toBe('Not Found 404');
    await untilProblem('container locked', /"lock", and it differs between/);
  });

  it('keeps routes whose unpublished port gets no requests', async () => {
    const check = ['port=9300', 'path=/ping'].map(
      (one) => `services.outpost.loadbalancer.healthcheck.${one}`,
    );
    await serve('outpost', 9000, '-p 9000', [...routeOf('outpost', 9000), ...check]);
    const redirect = ['routers.www.middlewares=secure', 'middlewares.secure.redirectscheme.scheme=https'];
    await serve('www', 80, '', [...routeOf('www', 9999), ...redirect]);
    await untilAnswer('outpost', /^outpost 200/);
    await untilAnswer('www', /302$/);
    expect(await problemsOf('container www')).toBe('');
    expect(await problemsOf('container www', back)).toBe('');
  });

  it('says why a container on an internal network has no route', async () => {
    await back.ok('network', 'create', '--internal', 'closed');
    await serve('hidden', 80, '--network closed -p 80', routeOf('hidden', 80));
    await untilProblem('container hidden', /Docker publishes no ports on an internal/);
    await back.ok('network', 'connect', 'proxy', 'hidden');
    await untilAnswer('hidden', /^hidden 200/);
  });

  it('has asked engines without Swarm for none of its objects', () => {
    for (const host of cluster.hosts) expect(host.log()).not.toMatch(/not a swarm manager/i);
  });

  it('says that the labels of a service of Swarm have no effect', async () => {
    await back.ok('swarm', 'init', '--advertise-addr', back.address);
    await back.ok(
      'service',
      'create',
      '-d',
      '--no-resolve-image',
      '--replicas',
      '0',
      '--name',
      'stack',
      ...labelled(),
      'lab',
    );
    await untilProblem('service stack', /deploy\.labels/, back);
  });
});
