/** Faults of Docker's Swarm that the plugin repairs or reports (docs/decisions/networks.md). */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { importDebianImage } from '../../soak/image.js';
import { asks, createNetworkLab, until } from '../../support/network-lab.js';
import { type, typeOk } from '../../support/replicated-pool.js';
import { webServer } from '../../support/web.js';

const lab = createNetworkLab();

beforeAll(async () => {
  await lab.form();
  await typeOk(lab.host(1), 'docker openebs network create proxy --yes');
  await lab.addHost();
  await until(lab.host(1), 'docker openebs network ls', /^proxy +web1, web2, web3, web4 /m);
  await lab.host(4).ok('run', '-d', '--name', 'wiki', '--network', 'proxy', ...webServer('wiki'));
  await importDebianImage(lab.host(2), 'proxies', 'nginx,haproxy,base-files,dash,coreutils');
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

test('containers get their network back after a user has left the Swarm, but not one that was disconnected', async () => {
  const four = lab.host(4);
  await four.ok('run', '-d', '--name', 'blog', ...webServer('blog'));
  await four.ok('network', 'connect', '--alias', 'diary', 'proxy', 'blog');
  await four.ok('run', '-d', '--name', 'gone', '--network', 'proxy', 'lab');
  await until(four, 'cat /var/lib/openebs/networks.json', /diary/);
  await four.ok('network', 'disconnect', 'proxy', 'gone');
  await until(four, `grep -c $(docker inspect -f {{.Id}} gone) /var/lib/openebs/networks.json`, /^0/);
  const wiki = await four.ok('inspect', '-f', '{{.NetworkSettings.Networks.proxy.IPAddress}}', 'wiki');
  const inBlog = 'nsenter --net --target $(docker inspect -f {{.State.Pid}} blog)';
  const connections = `${inBlog} ss -Htn state established dst ${wiki} | wc -l`;
  await typeOk(four, `${inBlog} bash -c 'exec 3<>/dev/tcp/${wiki}/80; sleep 600' >/dev/null 2>&1 &`);
  await until(four, connections, /^1/);
  // A VPN client has such an address, with a peer instead of a prefix length.
  await four.shellOk(`${inBlog} ip address add 192.0.2.1 peer 192.0.2.2 dev lo`);
  const inTunnel = `${inBlog} ss -Htn state established dst 192.0.2.1:80 | wc -l`;
  await typeOk(four, `${inBlog} bash -c 'exec 3<>/dev/tcp/192.0.2.1/80; sleep 600' >/dev/null 2>&1 &`);
  await until(four, inTunnel, /^1/);
  await four.ok('swarm', 'leave', '--force');
  await until(lab.host(1), asks('wiki'), /^wiki$/);
  await until(lab.host(1), asks('diary'), /^blog$/);
  await until(four, connections, /^0/);
  expect(await four.shellOk(inTunnel)).toBe('1');
  expect(await four.ok('inspect', '-f', '{{len .NetworkSettings.Networks}}', 'gone')).toBe('0');
});

const NGINX = 'user user; daemon off; events {} http { server { location / { proxy_pass http://site; } } }';
const HAPROXY = `listen front
  mode http
  bind :80
  timeout connect 2s
  server site site:80`;

test.for([
  ['nginx', NGINX, 'nginx -c'],
  // These are the options of the official image.
  ['HAProxy', HAPROXY, 'haproxy -W -db -f'],
] as const)(
  '%s follows a container with failover to its new address, and is not restarted',
  async ([, config, proxy]) => {
    const [one, two] = [lab.host(1), lab.host(2)];
    const label = ['-l', 'openebs.failover=true'];
    await one.ok('run', '-d', '--name', 'site', '--network', 'proxy', ...label, ...webServer('site'));
    await until(two, asks('site'), /^site$/);
    const command = ['sh', '-c', `echo '${config}' >/tmp/config; ${proxy} /tmp/config; exit`];
    await two.ok('run', '-d', '--name', 'front', '--network', 'proxy', 'proxies', ...command);
    await until(two, asks('front'), /^site$/);
    const address = () => one.ok('inspect', '-f', '{{.NetworkSettings.Networks.proxy.IPAddress}}', 'site');
    const startOfProxy = () => two.ok('inspect', '-f', '{{.State.StartedAt}}', 'front');
    const before = [await address(), await startOfProxy()];
    await one.ok('restart', '-t', '0', 'site');
    expect(await address()).not.toBe(before[0]);
    await until(two, asks('front'), /^site$/);
    expect(await startOfProxy()).toBe(before[1]);
    await one.ok('rm', '-f', 'site');
    await two.ok('rm', '-f', 'front');
  },
);

test('a firewall or an MTU that loses packets is named, and its host is no standby', async () => {
  const [one, four] = [lab.host(1), lab.host(4)];
  const label = ['-l', 'openebs.failover=true', '-l', 'openebs.constraint=node==web4'];
  await one.ok('run', '-d', '--name', 'shop', '--network', 'proxy', ...label, 'lab');
  await until(one, 'docker openebs project ls', /^shop .* web1 +web4$/m);

  const closed = 'INPUT -p udp --dport 4789 -j DROP';
  await four.shellOk(`iptables -I ${closed}`);
  await until(one, 'docker openebs status', /no packets between host web1 and web4[^]*UDP 4789/);
  await until(one, 'docker openebs project ls', /^shop .* none .*host web4 is cut off/m);
  const created = await type(one, 'docker openebs network create second');
  expect(created.stdout).toMatch(/network second carries no packets between host web4 and web1, web2/);
  expect(created.code).toBe(1);
  await four.shellOk(`iptables -D ${closed}`);
  await typeOk(one, 'docker openebs network rm second');

  const small = 'INPUT -p udp --dport 4789 -m length --length 1400:65535 -j DROP';
  await four.shellOk(`iptables -I ${small}`);
  await until(one, 'docker openebs network ls', /large packets between host web1 and web4: .*1500 bytes/);
  await four.shellOk(`iptables -D ${small}`);
  await until(one, 'docker openebs project ls', /^shop .* web1 +web4$/m);
  await one.ok('rm', '-f', 'shop');
});

test('a failover also ends a silent connection to an address of the lost host that no record has', async () => {
  const [three, four] = [lab.host(3), lab.host(4)];
  await three.ok('run', '-d', '--name', 'unrecorded', '--network', 'proxy', ...webServer('unrecorded'));
  await three.ok('run', '-d', '--name', 'moving', '--network', 'proxy', '-l', 'openebs.failover=true', 'lab');
  await until(four, 'docker openebs project ls', /^moving .* web3 +web\d$/m);
  const address = await three.ok(
    'inspect',
    '-f',
    '{{.NetworkSettings.Networks.proxy.IPAddress}}',
    'unrecorded',
  );
  const inBlog = 'nsenter --net --target $(docker inspect -f {{.State.Pid}} blog)';
  const connections = `${inBlog} ss -Htn state established dst ${address} | wc -l`;
  const client = `exec 3<>/dev/tcp/${address}/80; while sleep 1; do printf x >&3; done`;
  await typeOk(four, `${inBlog} bash -c '${client}' >/dev/null 2>&1 &`);
  await until(four, connections, /^1/);
  await three.powerOff();
  await until(four, connections, /^0/).finally(() => three.powerOn());
  expect(four.log()).toContain('ended silent connections');
  await until(three, 'docker node ls --format {{.ManagerStatus}} | grep .', /^((Leader|Reachable)\n){3}$/);
});

test('a call that has gone to the dead leader of the Swarm gets its answer from the next one', async () => {
  const leader = await lab
    .host(1)
    .shellOk("docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | grep Leader");
  const lost = lab.hosts.find(({ name }) => leader.startsWith(`${name} `))!;
  const other = lab.hosts.find((host) => host !== lost)!;
  await lost.powerOff();
  // No election begins this early. Left alone, the call fails after the engine's 20 s.
  const asked = await type(other, 'sleep 7; docker node ls --format {{.ManagerStatus}}');
  await lost.powerOn();
  await until(lost, 'docker node ls --format {{.ManagerStatus}} | grep .', /^((Leader|Reachable)\n){3}$/);
  expect(asked.stdout).toContain('Leader');
  await until(lost, 'docker openebs status', /All is well/);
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
