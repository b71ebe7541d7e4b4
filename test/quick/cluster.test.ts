/**
 * Three hosts form a cluster with the commands in README.md, share a volume, and keep working when one of
 * them fails.
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { openebs, tokenIn, withCli } from '../support/cli.js';
import { installCephClient } from '../support/ceph-client.js';
import { onClusterOk } from '../support/cluster-api.js';
import { ComposeProject } from '../support/compose-project.js';
import { LONG_WAIT_MS, waitFor } from '../support/exec.js';
import { furtherTest, isExhaustive } from '../support/exhaustive.js';
import { closeAll, GRACE, waitForVoters } from '../support/forming.js';
import type { LabHost } from '../support/lab.js';
import { repository } from '../support/lab-seed.js';
import { withPublishedPorts } from '../support/pages.js';
import { serversByRule, type TraefikDocument } from '../support/routes.js';
import {
  createVolume,
  inside,
  recordsOf,
  runOn,
  startIdle,
  startProductHost,
  statusOf,
  tryOn,
} from '../support/product.js';
import { commandsWith, typeOk, untilProblem } from '../support/replicated-pool.js';
import { mibIn } from '../support/resize.js';
import { createSequence } from '../support/sequence.js';
import { ASLEEP, targetsOf, untilAsleep } from '../support/sleep.js';

let hosts: LabHost[] = [];
let a: LabHost;
let b: LabHost;
let c: LabHost;

beforeAll(async () => {
  hosts = [];
  // Which volumes can be removed must not depend on what the registrator does.
  const settings = { ...GRACE, FAILOVER_AFTER: '20s', POLICIES: 'services' };
  const sleepy = { CLUSTER_API: 'off', VSM_IDLE: '1s', POLICIES: 'services,vsm' };
  for (const name of ['one', 'two', 'three'])
    hosts.push(
      await startProductHost(
        { name, bootScript: withCli() },
        { ...settings, ...(name === 'three' ? sleepy : { CLUSTER_API: 'on' }) },
      ),
    );
  [a, b, c] = hosts as [LabHost, LabHost, LabHost];
  // This volume is older than the cluster.
  await createVolume(a, 'db', { size: '200M' });
  const printed = await runOk(a, `cluster init --advertise ${a.address} --hosts 2`);
  for (const host of [b, c]) await runOk(host, 'cluster join -', `${tokenIn(printed)}\n`);
  for (const host of hosts) await waitForVoters(host, 3);
}, 900_000);

afterAll(() => closeAll(hosts));

async function runOk(host: LabHost, words: string, input = ''): Promise<string> {
  const { code, stdout, stderr } = await openebs(host, words, input);
  expect(code, `docker openebs ${words}\n${stdout}\n${stderr}`).toBe(0);
  return stdout.trim();
}

test('hosts join a cluster with the token that cluster init prints, and then use its volumes', async () => {
  expect(await runOk(b, 'status -v')).toMatch(/^All is well\.[^]*healthy, runs on 3 hosts/);
  expect((await runOk(c, 'host ls -q')).split('\n')).toHaveLength(3);
  // A purge on one host would remove the volumes of the whole cluster.
  const refused = await b.shell(`${repository}/plugin/release/uninstall.sh --purge`);
  expect(refused.code).toBe(1);
  expect(refused.stderr).toEqual(expect.stringContaining('with 2 other host(s)'));
  await runOn(c, 'db', 'echo word > /data/word');
  expect(await runOn(b, 'db', 'cat /data/word')).toBe('word');
});

test('a volume grows under its container on another host, and does not shrink', async () => {
  await createVolume(a, 'growing', { size: '300M', fs: 'xfs' });
  await startIdle(b, 'grows', 'growing');
  await inside(b, 'grows', 'echo kept > /data/note');
  expect(await runOk(c, 'volume resize growing 1G')).toBe('growing');
  expect(await mibIn(b, 'grows')).toBeGreaterThan(900);
  expect(await inside(b, 'grows', 'cat /data/note')).toBe('kept');
  const refused = await openebs(c, 'volume resize growing 500M');
  expect(refused.code).toBe(2);
  expect(refused.stderr).toEqual(expect.stringContaining('cannot shrink'));
  await b.ok('rm', '-f', 'grows');
});

furtherTest('a volume moves to another host with its snapshot, and its container runs again', async () => {
  await createVolume(a, 'moving', { size: '32M' });
  await startIdle(b, 'moves', 'moving', '--stop-timeout', '0');
  await runOk(c, 'snapshot create moving first --yes');
  await inside(b, 'moves', 'echo kept > /data/note');
  expect(await runOk(c, 'volume move moving two --restart')).toBe('moving');
  expect(await inside(b, 'moves', 'cat /data/note')).toBe('kept');
  const status = await statusOf(b, 'moving');
  expect(status).toMatchObject({ access: 'direct', lastSnapshot: 'first' });
  expect(await a.shellOk('ls /var/lib/openebs/pools/default')).not.toContain(status.id);
  await b.ok('rm', '-f', 'moves');
  await runOk(b, 'volume rm --now moving');
});

const untilRegistered = (state: string) =>
  waitFor(`the policy vsm says ${state}`, async () => {
    const [entry] = await recordsOf(b, '/openebs/vsms/one');
    return (entry?.value as { state: string } | undefined)?.state === state;
  });

const sleeping = createSequence();

sleeping('a VSM sleeps, also while its own host uses the volume, and all places say so', async () => {
  for (const name of ['one', 'two']) await createVolume(c, name, { size: '100M' });
  await startIdle(c, 'user', 'one');
  await untilAsleep(c, 'one', 'two');
  await inside(c, 'user', 'echo kept > /data/file');
  await c.ok('restart', '-t', '0', 'user');
  expect(await targetsOf(c, 'one')).toBe('openebs-target-asleep created');
  await waitFor('the other host knows it', async () => (await statusOf(b, 'one')).vsm === ASLEEP);
  expect((await openebs(c, 'status -v')).stdout).toMatch(/\d VSMs asleep until another host needs them/);
  await untilRegistered('asleep');
  await c.ok('rm', '-f', 'user');
});

sleeping('the mount of another host wakes it, also after a prune, and that is no repair', async () => {
  const binds = ['-v', 'one:/one', '-v', 'two:/two'];
  await b.ok('run', '-d', '--name', 'user', '--network', 'none', ...binds, 'lab');
  expect(await inside(b, 'user', 'cat /one/file')).toBe('kept');
  expect(await targetsOf(c, 'one')).toBe('openebs-target running');
  expect((await statusOf(b, 'one')).vsm).toBe('awake');
  await untilRegistered('ready');
  await b.ok('rm', '-f', 'user');
  await untilAsleep(c, 'one', 'two');
  await c.ok('container', 'prune', '-f');
  expect(await targetsOf(c, 'one')).toBe('');
  expect(await runOn(b, 'one', 'cat /data/file')).toBe('kept');
  expect(await statusOf(c, 'one')).toMatchObject({ repaired: '', error: '' });
  await c.ok('volume', 'rm', 'one', 'two');
});

test('docker commands on one host work for the containers of all hosts that allow it', async () => {
  // The hosts share the home directory of this machine.
  const shell = (command: string) => a.shell(`export DOCKER_CONFIG=/run/docker-config; ${command}`);
  const ok = async (command: string) => {
    const { code, stdout, stderr } = await shell(command);
    expect(code, `${command}\n${stderr}`).toBe(0);
    return stdout.trim();
  };
  await b.ok('run', '-d', '--name', 'web', 'lab', 'sh', '-c', 'echo said; exec sleep 1000');
  await createVolume(b, 'far', { size: '200M' });
  expect(await ok('docker openebs context update')).toMatch(/^one .*^three .*^two .*^openebs /ms);
  expect(await ok('echo typed | docker --context two exec -i web cat')).toBe('typed');
  expect((await shell('docker --context three ps')).stderr).toMatch(
    /host three: its setting CLUSTER_API is off/,
  );
  expect(await ok('docker openebs placement explain --container -v far:/data')).toMatch(
    /two +chosen +the data of volume far is there/,
  );
  await ok('docker --context openebs run -d --name beside -v far:/data lab sleep 1000');
  const listed = await ok(
    'docker --context openebs ps --format "{{.Names}} on {{.Label \\"openebs.host\\"}}"',
  );
  // Without the containers of the plugin.
  expect(listed).toBe('beside on two\nweb on two');
  expect(await ok('docker openebs logs web')).toBe('web@two | said');
  expect(await shell('docker openebs logs wep')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('no container has the name "wep"') as string,
  });
  await ok('docker --context openebs rm -f beside web');
  await ok('docker --context openebs volume rm far');
});

async function enableTraefik(): Promise<void> {
  for (const host of hosts) await host.shellOk(withPublishedPorts('traefik.json').replaceAll('sudo ', ''));
}

test('each host has a file for Traefik with the containers of all hosts, and the status names a wrong label', async () => {
  const run = (host: LabHost, name: string, port: number, label: string) =>
    host.ok(
      'run',
      '-d',
      '--name',
      name,
      '-p',
      `${String(port)}:80`,
      '-l',
      'traefik.enable=true',
      '-l',
      label,
      'lab',
    );
  const waitForServers = (...expected: LabHost[]) =>
    waitFor(
      'all files have the servers',
      () =>
        hosts.every((host) => {
          const document = JSON.parse(
            readFileSync(join(host.run, 'openebs/traefik/openebs.yml'), 'utf8'),
          ) as TraefikDocument;
          return (
            String(serversByRule(document)['Host(`shop`)'] ?? []) ===
            String(expected.map(({ address }) => `http://${address}:8080`).toSorted())
          );
        }),
      { ignoreErrors: true },
    );
  await enableTraefik();
  await Promise.all([
    ...[b, c].map((host) => run(host, 'shop', 8080, 'traefik.http.routers.shop.rule=Host(`shop`)')),
    run(c, 'wrong', 8081, 'traefik.http.routers.shop.rul=x'),
  ]);
  await waitForServers(b, c);
  const asUser = [
    'run',
    '--rm',
    '--user',
    '1234',
    '--group-add',
    '0',
    '-v',
    '/run/openebs/traefik:/routes:ro',
  ];
  expect(await a.ok(...asUser, 'lab', 'cat', '/routes/openebs.yml')).toContain('shop');
  await waitFor('the status names the label', async () =>
    /container wrong on three: .*routers.shop.rul/.test((await openebs(a, 'status')).stdout),
  );
  await Promise.all([b.ok('rm', '-f', 'shop'), c.ok('rm', '-f', 'shop', 'wrong')]);
  await waitForServers();
});

furtherTest('one Compose file works on every host, and Compose keeps the volume', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'compose-'));
  onTestFinished(() => {
    rmSync(folder, { recursive: true, force: true });
  });
  const command = ['sh', '-c', 'echo word >>/data/words; cat /data/words'];
  const service = { image: 'lab', network_mode: 'none', volumes: ['data:/data'], command };
  const file = {
    version: '3.7',
    services: { one: service },
    volumes: { data: { name: 'db', external: true } },
  };
  writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
  for (const host of [a, b]) {
    expect(await host.compose(folder, 'up')).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('word') as string,
    });
    expect(await host.compose(folder, 'down', '-v')).toMatchObject({ code: 0 });
  }
  expect(await runOn(c, 'db', 'cat /data/words')).toBe('word\nword');
});

test('a project moves to another host with its volume, and Compose then has nothing to do', async () => {
  const service = {
    image: 'lab',
    container_name: 'app',
    network_mode: 'none',
    stop_signal: 'SIGKILL',
    volumes: ['data:/data'],
  };
  const volumes = { data: { driver: 'openebs:latest', driver_opts: { size: '128M' } } };
  const project = new ComposeProject(a, 'moving');
  project.write('docker-compose.yml', { version: '3', services: { app: service }, volumes });
  const compose = (words: string) => onClusterOk(a, `cd ${project.directory}; compose ${words}`);
  await compose('up -d');
  await inside(a, 'app', 'echo kept > /data/note');
  await runOk(b, 'project move shop two');
  const id = await b.ok('inspect', '-f', '{{.Id}}', 'app');
  await compose('up -d');
  expect(await inside(b, id, 'cat /data/note')).toBe('kept');
  expect(await project.containers()).toBe('');
  await compose('down -v');
});

test('a volume of a stopped container cannot be removed on another host', async () => {
  await createVolume(a, 'kept', { size: '200M' });
  await c.ok('create', '--name', 'keeper', '-v', 'kept:/data', 'lab');
  expect((await b.docker('volume', 'rm', 'kept')).stderr).toMatch(/belongs to keeper on host three/);
  await c.ok('rm', 'keeper');
  await b.ok('volume', 'rm', 'kept');
});

const placed = createSequence();

placed('a constraint selects the host that stores a volume, no matter which host creates it', async () => {
  await runOk(a, 'host label two disk=ssd');
  const explained = await waitFor('the scheduler on host three knows the label', async () => {
    const { stdout } = await openebs(c, 'placement explain -o size=200M -o constraint=disk==ssd');
    return /two +chosen/.test(stdout) && stdout;
  });
  expect(explained).toMatch(/one +no +does not meet disk==ssd: it has no disk/);
  await createVolume(c, 'fast', { size: '200M', constraint: 'disk==ssd' });
  expect(await runOk(a, 'volume ls --filter host=two')).toContain('fast');
  expect(await runOn(a, 'fast', 'echo word > /data/word; cat /data/word')).toBe('word');
  const refused = await a.docker('volume', 'create', '-d', 'openebs', '-o', 'constraint=disk==tape', 'slow');
  expect(refused.stderr).toMatch(
    /no host can store volume slow.*two: does not meet disk==tape: its disk is ssd/s,
  );
});

placed('a removed volume is restored with its data, on any host', async () => {
  await a.ok('volume', 'rm', 'fast');
  await waitFor('the third host lists it', async () =>
    /^fast .* two /m.test(await runOk(c, 'volume ls --deleted')),
  );
  await runOk(c, 'volume restore fast');
  expect(await runOn(a, 'fast', 'cat /data/word')).toBe('word');
  await waitFor('the volume is released', async () => (await statusOf(a, 'fast')).attachedTo === '');
  await runOk(a, 'volume rm --now fast');
  expect(await runOk(a, 'volume ls --deleted -q -f name=fast')).toBe('');
});

test('a host that does not share its engine makes no network for all hosts', async () => {
  const { code, stderr } = await openebs(c, 'network create proxy --yes');
  expect(code).toBe(1);
  expect(stderr).toContain('the network needs the setting CLUSTER_API');
  expect(await c.ok('info', '--format', '{{.Swarm.LocalNodeState}}')).toBe('inactive');
});

// These come last, because host two does not return.
const losingHost = createSequence();

// The build and the start of Ceph take minutes.
const hasCeph = isExhaustive;
const volumesOfShop = hasCeph ? ['orders', 'ledger'] : ['orders'];
const orders = volumesOfShop.map((name) => `/${name}/order`).join(' ');

if (hasCeph)
  losingHost('three hosts get a replicated pool', async () => {
    await Promise.all(hosts.map(installCephClient));
    await typeOk(c, commandsWith('pool create').replace('=safe db', '=safe -o size=32M ledger'));
    expect(await runOk(a, 'pool ls')).toMatch(/^safe +\(all\) +replicated /m);
  });

losingHost('a project with the label for failover gets a standby', async () => {
  await enableTraefik();
  await createVolume(c, 'orders', { size: '32M' });
  const project = new ComposeProject(b, 'failover');
  const till = {
    image: 'lab',
    container_name: 'till',
    restart: 'always',
    stop_signal: 'SIGKILL',
    ports: ['8080:80'],
    volumes: [...volumesOfShop.map((name) => `${name}:/${name}`), './prices:/prices:ro'],
    labels: ['openebs.failover=true', 'traefik.enable=true', 'traefik.http.routers.shop.rule=Host(`shop`)'],
  };
  project.write('prices', 'tea');
  project.write('docker-compose.yml', {
    version: '3',
    services: { till },
    volumes: Object.fromEntries(volumesOfShop.map((name) => [name, { external: true }])),
  });
  expect(await b.compose(project.directory, 'up', '-d')).toMatchObject({ code: 0 });
  await inside(b, 'till', `for file in ${orders}; do echo paid >$file; sync $file; done`);
  await waitFor('project ls shows the standby', async () =>
    /^shop .* two +one$/m.test(await runOk(c, 'project ls')),
  );
});

losingHost(
  'another host can mount a volume only after the host that uses it has lost its power',
  async () => {
    await startIdle(b, 'user', 'db');
    await inside(b, 'user', 'echo b > /data/user; sync /data/user');
    expect((await tryOn(c, 'db', 'true')).stderr).toMatch(/in use on host two/);
    await b.powerOff();
    const startMs = performance.now();
    await waitFor(
      'another host has mounted the volume',
      async () => {
        const { code, stdout, stderr } = await tryOn(c, 'db', 'cat /data/user');
        if (code !== 0) expect.fail(stderr);
        return stdout.trim() === 'b';
      },
      { timeoutMs: LONG_WAIT_MS, everyMs: 1000 },
    );
    console.log(
      `failover took ${String(Math.round((performance.now() - startMs) / 1000))} s after the power failure`,
    );
    // Two of three voters are a majority.
    await createVolume(a, 'later', { size: '200M' });
    expect((await openebs(a, 'cluster status')).stdout).toMatch(/two.*(unavailable|not answer)/s);
  },
);

losingHost('the project of the host without power runs on its standby, and Traefik follows', async () => {
  const read = () => inside(a, 'till', `cat ${orders} /prices`);
  expect(await waitFor('it runs there', read, { ignoreErrors: true })).toBe(
    `${'paid\n'.repeat(volumesOfShop.length)}tea`,
  );
  // A failover does not wait for Ceph's next manager, which counts the copies.
  if (hasCeph) await untilProblem(a, /pool safe: has 2 of 3 copies: host two does not answer/);
  await waitFor('the file for Traefik names the standby', () =>
    readFileSync(join(c.run, 'openebs/traefik/openebs.yml'), 'utf8').includes(`http://${a.address}:8080`),
  );
});

if (isExhaustive)
  losingHost(
    'a volume of a container on a host without power can be removed only after that host has left the cluster',
    async () => {
      const remedy = /belongs to user on host two: .*"(docker openebs host rm two)"/;
      const { stderr } = await a.docker('volume', 'rm', 'db');
      expect(stderr).toMatch(remedy);
      // Created after the host had lost its power, so no container there can have it.
      await a.ok('volume', 'rm', 'later');
      await runOk(a, remedy.exec(stderr)![1]!.replace('docker openebs ', ''));
      await a.ok('volume', 'rm', 'db');
    },
  );
