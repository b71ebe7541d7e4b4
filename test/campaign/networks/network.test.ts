/** Follows docs/networks.md and parts of docs/failover.md, on three and four hosts. */
import { afterAll, beforeAll, expect } from 'vitest';
import { Application } from '../../support/applications.js';
import { waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { asks, blockInLab, createNetworkLab, until } from '../../support/network-lab.js';
import { blockOf } from '../../support/pages.js';
import { refusal, type, typeOk } from '../../support/replicated-pool.js';
import { createSequence } from '../../support/sequence.js';
import { webServer } from '../../support/web.js';

const lab = createNetworkLab({ FAILOVER_AFTER: '20s' });
let one: LabHost;
let two: LabHost;
let three: LabHost;
/** It is in no cluster. */
let client: LabHost;

beforeAll(async () => {
  [client] = await Promise.all([startLabHost({ name: 'client' }), lab.form()]);
  [one, two, three] = [lab.host(1), lab.host(2), lab.host(3)];
});

afterAll(() => Promise.all([lab.close(), client.close()]));

/** Gives the service of a page a web server that answers with this text. */
function serving(file: string, text: string): string {
  const [, volume, image, ...command] = webServer(text);
  const lines = [
    `image: ${image!}`,
    `volumes: ['${volume!}']`,
    `command: ${JSON.stringify(command).replaceAll('$', '$$$$')}`,
  ];
  return file.replace(/image: \S+/, () => lines.join('\n    '));
}

const step = createSequence();

step(
  'projects that share a bridge fail over together, a macvlan address follows, and the webhook hears of it',
  async () => {
    const hook = String.raw`require('http').createServer((request, answer) => request.on('data', (body) => console.log(String(body))).on('end', () => answer.end())).listen(80)`;
    const receiver = client.spawn(process.execPath, ['-e', hook]);
    await until(
      two,
      `cd /run; echo http://${client.address}/ >webhook-url; ${blockOf('failover#an-address-that-survives', 'notify add')}`,
      /has accepted a test/,
    );
    for (const host of lab.hosts)
      await typeOk(host, blockInLab('failover#an-address-that-survives', 'macvlan'));
    const site = new Application(three, 'site');
    await site.write({
      'compose.yaml': serving(blockInLab('failover#an-address-that-survives', 'ipv4_address'), 'site'),
    });
    await site.run('docker compose up -d; docker network create backend');
    const run = (name: string, ...options: string[]) =>
      three.ok(
        'run',
        '-d',
        '--name',
        name,
        '--network',
        'backend',
        '--restart',
        'always',
        ...options,
        ...webServer(name),
      );
    await Promise.all([run('app', '-l', 'openebs.failover=true'), run('store')]);
    await until(one, 'docker openebs status', /app: .*store in its network backend would stay behind/);
    await three.ok('rm', '-f', 'store');
    // Only web2 fits it, and web1 would be the first choice of the other.
    await one.ok('run', '-d', '--name', 'taken', '-p', '8080:80', 'lab');
    await run('store', '-l', 'openebs.failover=true', '-p', '8080:80');
    await until(
      one,
      'docker openebs project ls',
      /^(?=[^]*^app .* web2$)(?=[^]*^store .* web2$)(?=[^]*^site .* web[12]$)/m,
    );
    await until(client, 'curl -sS --max-time 2 http://10.99.0.200/', /^site$/);

    await three.cut();
    await until(two, 'docker exec app curl -sS --max-time 2 http://store/', /^store$/);
    await until(client, 'curl -sS --max-time 2 http://10.99.0.200/', /^site$/);
    const call = `{"event":"failover","container":"store","from":"web3","host":"web2","address":"${two.address}",`;
    await waitFor('the webhook has the new address', () => receiver.output().includes(call));
    await three.mend();
    await until(three, 'docker ps -aq --filter name=site --filter name=app --filter name=store', /^$/);
    await Promise.all([one.ok('rm', '-f', 'taken'), two.ok('rm', '-f', 'app', 'store')]);
    await Promise.all([one, two].map((host) => host.docker('rm', '-f', 'site-web-1')));
  },
);

step(
  'network create names a blocker, asks, and converts the bridges of the hosts with their containers',
  async () => {
    const create = blockOf('networks', 'network create').trim();
    await Promise.all([
      one.ok('network', 'create', 'proxy'),
      two.ok('network', 'create', '--subnet', '172.30.0.0/24', 'proxy'),
    ]);
    await one.ok(
      'run',
      '-d',
      '--name',
      'old',
      '--network',
      'proxy',
      '--network-alias',
      'wiki',
      '--restart',
      'always',
      '-p',
      '8080:80',
      ...webServer('wiki'),
    );
    await two.ok('create', '--name', 'stopped', '--network', 'proxy', ...webServer('stopped'));
    await two.ok('run', '-d', '--name', 'fixed', '--network', 'proxy', '--ip', '172.30.0.9', 'lab');
    expect(await refusal(three, 'network create proxy --yes')).toContain(
      'host web2: container fixed has a fixed address',
    );
    await two.ok('rm', '-f', 'fixed');
    expect((await type(three, create)).stdout).toMatch(
      /TCP 2377[^]*live-restore[^]*new addresses: old[^]*nothing was changed/,
    );
    expect(await one.ok('info', '--format', '{{.Swarm.LocalNodeState}}')).toBe('inactive');
    const started = await one.ok('inspect', '--format', '{{.State.StartedAt}}', 'old');

    await typeOk(three, `${create} --yes`);
    await two.ok('start', 'stopped');
    await until(three, `${asks('wiki')}; ${asks('stopped')}`, /^wikistopped$/);
    expect(await client.shellOk(`curl -sS http://${one.address}:8080/`)).toBe('wiki');
    expect(await one.ok('inspect', '--format', '{{.State.StartedAt}}', 'old')).toBe(started);
    expect((await one.ok('node', 'ls', '--filter', 'role=manager', '-q')).split('\n')).toHaveLength(3);
    await two.ok('rm', '-f', 'stopped');
    await typeOk(two, create);
  },
);

step('a host that joins gets the network, and a project moves to it after a prune', async () => {
  const four = await lab.addHost();
  await until(one, 'docker openebs network ls', /^proxy +web1, web2, web3, web4 +1$/m);
  const shop = new Application(two, 'shop');
  await shop.write({ 'compose.yaml': serving(blockOf('networks', 'POSTGRES'), 'db') });
  await shop.run('docker compose up -d');
  await Promise.all(lab.hosts.map((host) => host.ok('network', 'prune', '--force')));
  // The web server has the programs of its host, which a move does not compare.
  await shop.run('docker openebs project move --force shop web4');
  await until(one, asks('db'), /^db$/);
  await new Application(four, 'shop').run('docker compose up -d --force-recreate');
  await until(one, asks('db'), /^db$/);
});

step('a container that cannot attach waits, and starts when the managers are back', async () => {
  await Promise.all([two.cut(), three.cut()]);
  await until(one, 'docker node ls', /does not have a leader/);
  expect((await one.docker('restart', '-t', '0', 'old')).code).not.toBe(0);
  await until(one, 'docker openebs status', /container old: waits for network proxy/);
  await Promise.all([two.mend(), three.mend()]);
  await until(three, asks('wiki'), /^wiki$/);
});

step('a manager that leaves the cluster keeps its containers, and another host takes its place', async () => {
  await three.ok('run', '-d', '--name', 'leaver', '--network', 'proxy', ...webServer('leaver'));
  await until(three, 'docker openebs cluster leave --yes', /left/);
  await until(
    three,
    'docker network inspect --format {{.Driver}} proxy; docker info --format {{.Swarm.LocalNodeState}}',
    /^bridge\ninactive/,
  );
  await until(three, asks('leaver'), /^leaver$/);
  await until(
    one,
    'docker node ls --format "{{.Hostname}} {{.ManagerStatus}}"',
    /^(web[124] (Leader|Reachable)\n){3}$/,
  );
  await three.close();
});

step('the removal of the last network leaves no Swarm', async () => {
  const hosts = [one, two, lab.host(4)];
  expect(await refusal(two, 'network rm proxy')).toContain('has containers: old on web1');
  await Promise.all([one.ok('rm', '-f', 'old'), lab.host(4).ok('rm', '-f', 'shop-db-1')]);
  await typeOk(two, 'docker openebs network create second --internal; docker openebs network rm second');
  expect(await one.ok('network', 'ls', '--format', '{{.Name}}')).not.toContain('second');
  expect(await typeOk(two, blockOf('networks', 'network rm'))).toContain('the hosts have left the Swarm');
  for (const host of hosts) {
    expect(await host.ok('info', '--format', '{{.Swarm.LocalNodeState}}')).toBe('inactive');
    expect(await host.shellOk('docker network ls; docker ps -a; ls /var/lib/openebs')).not.toMatch(
      /proxy|gwbridge|networks.json/,
    );
  }
});

step('a host that turns CLUSTER_API off leaves, and a secret of the user keeps the Swarm', async () => {
  const four = lab.host(4);
  await typeOk(two, 'docker openebs network create inner --internal --yes');
  await four.ok('run', '-d', '--name', 'inner', '--network', 'inner', ...webServer('inner'));
  await typeOk(four, 'docker openebs set CLUSTER_API=off');
  await until(four, 'docker network inspect --format "{{.Driver}} {{.Internal}}" inner', /^bridge true$/m);
  await typeOk(four, 'docker rm -f inner; docker network rm inner; docker openebs set CLUSTER_API=on');
  await until(one, 'docker openebs network ls', /^inner +web1, web2, web4 /m);
  await until(one, 'docker node ls --format {{.ManagerStatus}}', /^((Leader|Reachable)\n){3}$/);
  await typeOk(one, 'echo word | docker secret create own -');
  expect(await typeOk(two, 'docker openebs network rm inner')).toContain('the Swarm stays');
  expect(await one.ok('secret', 'ls', '--format', '{{.Name}}')).toBe('own');
  for (const host of [one, two, four]) await host.ok('swarm', 'leave', '--force');
});

step("it uses the user's Swarm, and leaves it as it is", async () => {
  await one.ok('swarm', 'init', '--advertise-addr', one.address, '--default-addr-pool', '10.230.0.0/16');
  expect(await refusal(two, 'network create proxy')).toContain('host web1 has a Swarm without web2');
  const token = await one.ok('swarm', 'join-token', '-q', 'worker');
  for (const host of [two, lab.host(4)]) await host.ok('swarm', 'join', '--token', token, one.address);
  expect(await typeOk(two, 'docker openebs network create proxy')).toContain(
    'the Swarm has 1 of three managers',
  );
  await two.ok('run', '--rm', '--network', 'proxy', 'lab', 'true');
  await until(two, 'docker openebs network rm proxy', /^proxy\n$/);
  expect(await one.ok('node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')).toMatch(
    /^Ready Leader\nReady \nReady$/,
  );
});
