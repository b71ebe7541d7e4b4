/** Two faults of Docker's Swarm that the plugin repairs (docs/decisions/networks.md). */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { asks, createNetworkLab, until } from '../../support/network-lab.js';
import { typeOk } from '../../support/replicated-pool.js';
import { webServer } from '../../support/web.js';

const lab = createNetworkLab();

beforeAll(async () => {
  await lab.form();
  await typeOk(lab.host(1), 'docker openebs network create proxy --yes');
  await lab.addHost();
  await until(lab.host(1), 'docker openebs network ls', /^proxy +web1, web2, web3, web4 /m);
  await lab.host(4).ok('run', '-d', '--name', 'wiki', '--network', 'proxy', ...webServer('wiki'));
});

afterAll(() => lab.close());

test('a container gets its address from the Swarm, also after a start that has timed out', async () => {
  const [one, four] = [lab.host(1), lab.host(4)];
  // The Swarm does not answer a paused node.
  await one.ok('node', 'update', '--availability', 'pause', 'web4');
  expect((await four.docker('restart', '-t', '0', 'wiki')).code).not.toBe(0);
  await one.ok('node', 'update', '--availability', 'active', 'web4');
  await four.ok('start', 'wiki');
  const assigned = '{{.NetworkSettings.Networks.proxy.IPAMConfig.IPv4Address}}';
  await until(four, `docker inspect --format ${assigned} wiki`, /^10\./);
  for (const host of lab.hosts) await until(host, asks('wiki'), /^wiki$/);
});

test('a worker replaces the lost manager through which it has joined', async () => {
  const joined = await lab.host(4).shellOk('cat /var/lib/docker/swarm/docker-state.json');
  const lost = lab.hosts.find(({ address }) => joined.includes(`"RemoteAddr":"${address}:`))!;
  const other = lab.hosts.find((host) => host !== lost)!;
  await lost.powerOff();
  await until(other, `docker openebs host rm ${lost.name} && echo done`, /done/);
  await until(other, 'docker node ls --format {{.ManagerStatus}}', /^((Leader|Reachable)\n){3}$/);
  await until(other, asks('wiki'), /^wiki$/);
});
