/**
 * Follows Caddy, HAProxy and DNS in docs/proxies.md on two hosts, with the commands and configurations
 * of these pages. Caddy runs on the first host and HAProxy on the second. Lab hosts have no systemd, so the
 * test starts the programs itself.
 */
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { consulProgram, whyNoConsul } from '../../support/consul.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, type LabProcess, startLabHost } from '../../support/lab.js';
import { blockOf, exampleOf } from '../../support/pages.js';
import { webServer } from '../../support/web.js';

const CADDY = '/usr/bin/caddy';
const HAPROXY = '/usr/sbin/haproxy';
/**
 * Caddy chooses at random. With three containers, so many requests miss one of them less than once in 10^10
 * times.
 */
const REQUESTS = 60;

const whyNoProxies = [CADDY, HAPROXY].every((program) => existsSync(program))
  ? null
  : 'Caddy or HAProxy is missing: run "plugin/dev/setup.sh campaign"';
for (const reason of [whyNoProxies, whyNoConsul, whyNoConda])
  if (reason !== null) console.warn(`SKIPPED: ${reason}`);

const fileOf = (path: string) => fileURLToPath(new URL(`../../../${path}`, import.meta.url));

/** A host, and the configuration in docs/examples of the proxy that runs on it. */
interface Site {
  readonly host: LabHost;
  readonly example: string;
}

let caddy: Site;
let haproxy: Site;
let sites: Site[] = [];
let processes: LabProcess[] = [];

function start(host: LabHost, command: string, ...args: string[]): LabProcess {
  const started = host.spawn(command, args);
  processes.push(started);
  return started;
}

const writeFile = (host: LabHost, path: string, input: string) => host.shellOk(`cat >${path}`, { input });

/** A block of docs/proxies.md, with the address that etcd has in this test. */
const dnsBlock = (text: string) =>
  blockOf('proxies#services-in-dns', text).replaceAll('10.0.0.1', caddy.host.address);

/** Returns the DNS server of each host. */
async function startConsul(): Promise<LabProcess[]> {
  const agents = sites.map(({ host }) =>
    start(
      ...[host, consulProgram, 'agent', '-data-dir=/var/lib/consul', `-bind=${host.address}`],
      ...['-disable-host-node-id', '-log-level=warn', '-retry-interval=1s'],
      ...(host === caddy.host ? ['-server', '-bootstrap-expect=1'] : [`-retry-join=${caddy.host.address}`]),
      // An agent that leaves the cluster removes its services. The last test needs one that only fails.
      ...['-hcl', 'leave_on_terminate = false'],
    ),
  );
  await waitFor(
    'the second agent knows the leader',
    async () => /\d/.test(await haproxy.host.shellOk('curl -sf http://127.0.0.1:8500/v1/status/leader')),
    { ignoreErrors: true },
  );
  for (const { host } of sites) await host.shellOk(dnsBlock('--consul-address'));
  return agents;
}

/** Returns the DNS server of each host. */
async function startCoreDns(): Promise<LabProcess[]> {
  const program = await condaProgram('coredns', '1.8.4');
  const url = `http://${caddy.host.address}:2379`;
  const urls = ['--listen-client-urls', url, '--advertise-client-urls', url];
  start(caddy.host, 'etcd', '--data-dir', '/var/lib/etcd', ...urls);
  await waitFor('etcd answers', () => haproxy.host.shellOk(`curl -sf ${url}/health`), { ignoreErrors: true });
  for (const { host } of sites) {
    await host.shellOk(dnsBlock('--etcd-endpoints'));
    await writeFile(host, '/run/Corefile', exampleOf('Corefile').replaceAll('10.0.0.1', caddy.host.address));
  }
  return sites.map(({ host }) => start(host, program, '-conf', '/run/Corefile'));
}

async function startProxies(domain: string): Promise<void> {
  const configOf = ({ example }: Site) => exampleOf(example).replaceAll('service.consul', domain);
  await writeFile(caddy.host, '/run/Caddyfile', configOf(caddy));
  start(caddy.host, 'env', '-i', 'HOME=/var/lib/caddy', CADDY, 'run', '--config', '/run/Caddyfile');
  // The page adds its sections to Debian's file, which needs these folders.
  await haproxy.host.shellOk('mkdir -p /run/haproxy /var/lib/haproxy');
  await writeFile(haproxy.host, '/run/page.cfg', configOf(haproxy));
  start(haproxy.host, HAPROXY, '-db', '-f', '/etc/haproxy/haproxy.cfg', '-f', '/run/page.cfg');
}

/** Runs the page's `docker run`, with a web server that answers with its name instead of nginx. */
async function startReplica({ host }: Site, name: string, ...options: string[]): Promise<void> {
  const [docker, ...args] = blockOf('proxies#caddy-or-haproxy-for-all-hosts', 'docker run').trim().split(' ');
  expect(docker).toBe('docker');
  expect(args.pop()).toBe('nginx');
  await host.ok(...args, '--name', name, ...options, ...webServer(name));
}

/**
 * Runs the page's `curl` for many requests. Returns the different answers; for a failed request, its status.
 */
async function answersOf({ host }: Site): Promise<string[]> {
  const curl = `${blockOf('proxies#caddy-or-haproxy-for-all-hosts', 'curl ').trim()}'?[1-${String(REQUESTS)}]'`;
  const { stdout } = await host.shell(`${curl} --silent --fail --fail-early --write-out ' %{http_code}\\n'`);
  const lines = stdout.trim().split('\n');
  return [...new Set(lines.map((line) => line.replace(/ 200$/, '').trim()))].toSorted();
}

async function waitAt(site: Site, expected: readonly string[]): Promise<void> {
  await waitFor(
    `${site.host.name} answers with ${expected.join(', ')}`,
    async () => {
      expect(await answersOf(site)).toEqual(expected);
      return true;
    },
    { ignoreErrors: true },
  ).catch((reason: unknown) => {
    const outputs = processes.map((one) => one.output().slice(-1500));
    throw new Error([String(reason), ...outputs].join('\n\n'));
  });
}

const waitForAnswers = (...expected: string[]) => Promise.all(sites.map((site) => waitAt(site, expected)));

describe.skipIf(whyNoProxies !== null).each([
  { name: 'Consul', domain: 'service.consul', startDns: startConsul, whyNot: whyNoConsul },
  { name: 'CoreDNS', domain: 'skydns.local', startDns: startCoreDns, whyNot: whyNoConda },
])('with $name,', ({ domain, startDns, whyNot }) => {
  // Each test continues with the containers of the one before it.
  describe.skipIf(whyNot !== null)('Caddy and HAProxy', () => {
    let dnsServers: LabProcess[];

    beforeAll(async () => {
      caddy = { host: await startLabHost({ name: 'caddy' }), example: 'Caddyfile' };
      sites.push(caddy);
      haproxy = { host: await startLabHost({ name: 'haproxy' }), example: 'haproxy.cfg' };
      sites.push(haproxy);
      for (const { host } of sites) await host.ok('load', '--input', fileOf('build/registrator.tar.gz'));
      dnsServers = await startDns();
      await startProxies(domain);
    });

    afterAll(async () => {
      for (const { host } of sites) await host.close();
      sites = [];
      processes = [];
    });

    const setHealthy = async (isHealthy: boolean) =>
      haproxy.host.ok('exec', 'web3', isHealthy ? 'rm' : 'touch', '/sick');

    it('start before the service has a container', async () => {
      await waitForAnswers('503');
    });

    it('balance requests over the containers of both hosts', async () => {
      await startReplica(caddy, 'web1');
      await startReplica(haproxy, 'web2');
      await waitForAnswers('web1', 'web2');
    });

    it('send requests to a new container on a host that already has one', async () => {
      const check = ['--health-cmd', 'test ! -e /sick', '--health-interval', '1s', '--health-retries', '1'];
      await startReplica(haproxy, 'web3', ...check);
      await waitForAnswers('web1', 'web2', 'web3');
    });

    // This container still answers, so only DNS can keep the requests away from it.
    it('send no requests to a container while it is unhealthy', async () => {
      await setHealthy(false);
      await waitForAnswers('web1', 'web2');
      await setHealthy(true);
      await waitForAnswers('web1', 'web2', 'web3');
    });

    it('answer all requests right after a container has stopped', async () => {
      await haproxy.host.ok('stop', 'web2');
      expect(await Promise.all(sites.map((site) => answersOf(site)))).toEqual(
        sites.map(() => ['web1', 'web3']),
      );
    });

    it('find a container that starts again at another port', async () => {
      await haproxy.host.ok('start', 'web2');
      await waitForAnswers('web1', 'web2', 'web3');
    });

    it('use only the containers of their own host while the other host is unreachable', async () => {
      await haproxy.host.cut();
      await Promise.all([waitAt(caddy, ['web1']), waitAt(haproxy, ['web2', 'web3'])]);
      await haproxy.host.mend();
      await waitForAnswers('web1', 'web2', 'web3');
    });

    it('answer with status 503 while the last container is unhealthy', async () => {
      await Promise.all([caddy.host.ok('stop', 'web1'), haproxy.host.ok('stop', 'web2')]);
      await setHealthy(false);
      await waitForAnswers('503');
      await setHealthy(true);
      await waitForAnswers('web3');
    });

    it('differ without DNS: Caddy fails, and HAProxy keeps its containers', async () => {
      for (const server of dnsServers) await server.stop();
      await waitFor('Caddy fails', async () => (await answersOf(caddy)).includes('503'), {
        ignoreErrors: true,
      });
      expect(await answersOf(haproxy)).toEqual(['web3']);
    });
  });
});
