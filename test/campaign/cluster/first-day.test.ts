/** What a new user types and reads on three hosts, from the release archive to the loss of a host. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { tokenIn } from '../../support/cli.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, waitForVoters } from '../../support/forming.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { blockOf } from '../../support/pages.js';
import { statusOf } from '../../support/product.js';

const hosts: LabHost[] = [];
let web1: LabHost;
let web2: LabHost;
let web3: LabHost;
let nodeIds: string[];

const LIKE_AN_ERROR = /error|cannot|fail|refused|\bnot\b|spare/i;

beforeAll(async () => {
  const releases = join(repository, 'build/release');
  const [release = ''] = readdirSync(releases);
  const bootScript = `
    mkdir -p /var/lib/release
    mount --bind ${join(releases, release)} /var/lib/release`;
  for (const name of ['web1', 'web2', 'web3']) hosts.push(await startLabHost({ name, bootScript }));
  [web1, web2, web3] = hosts as [LabHost, LabHost, LabHost];
  nodeIds = await Promise.all(hosts.map((host) => host.ok('info', '--format', '{{.ID}}')));
});

afterAll(() => closeAll(hosts));

/**
 * Returns what the terminal shows, which never has a node ID. The hosts share the home directory of this
 * machine.
 */
async function type(host: LabHost, command: string, { code = 0, input = '' } = {}): Promise<string> {
  const script = `export DOCKER_CONFIG=/run/docker-config; exec 2>&1\n${command}`;
  const result = await host.shell(script, { timeoutMs: 300_000, input });
  console.log(`${host.name}# ${command}\n${result.stdout}`);
  expect(result.code, result.stdout).toBe(code);
  for (const id of nodeIds) expect(result.stdout).not.toContain(id);
  return result.stdout;
}

async function typeWell(host: LabHost, command: string, input = ''): Promise<string> {
  const shown = await type(host, command, { input });
  // A token is random text.
  expect(shown.replace(/^openebs-join-.*/m, '')).not.toMatch(LIKE_AN_ERROR);
  return shown;
}

/** Waits until the hosts have this state of the volume, and checks that they list it alike. */
async function untilAllShow(some: readonly LabHost[], state: string, row: RegExp): Promise<void> {
  const lists = [];
  for (const host of some) {
    const hasState = async () => (await statusOf(host, 'shopdata')).state === state;
    await waitFor(`${host.name} calls the volume ${state}`, hasState, { everyMs: 1000, ignoreErrors: true });
    lists.push(await type(host, 'docker openebs volume ls --filter name=shopdata'));
  }
  expect([...new Set(lists)]).toEqual([expect.stringMatching(row)]);
}

test('install, init and join show nothing that looks like an error', { timeout: 600_000 }, async () => {
  await Promise.all(hosts.map((host) => typeWell(host, '/var/lib/release/install.sh CLUSTER_API=on')));
  const invitation = await typeWell(
    web1,
    `docker openebs cluster init --advertise ${web1.address} --hosts 2`,
  );
  expect(invitation).toMatch(/secret token:\n\ndocker openebs cluster join -\n/);
  for (const host of [web2, web3])
    expect(await typeWell(host, 'docker openebs cluster join -', `${tokenIn(invitation)}\n`)).toContain(
      `host ${host.name} has joined`,
    );
  await waitForVoters(web1, 3);
  expect(await type(web1, 'docker openebs status')).toMatch(/^All is well\./);
  for (const words of ['host ls', 'version', 'status --verbose']) await type(web1, `docker openebs ${words}`);
});

test('the page imports a local volume and a directory with their owners', async () => {
  await type(
    web1,
    'docker run --rm -v pgdata:/data lab sh -c "echo kept >/data/file; chown -R 70:71 /data; chmod 700 /data"',
  );
  await type(web1, 'mkdir -p /var/lib/uploads; echo photo >/var/lib/uploads/file');
  for (const words of ['import pgdata', '--from', 'volume rm'])
    await type(
      web1,
      blockOf('volumes#bring-your-data', words).replace('sudo ', '').replace('/srv/', '/var/lib/'),
    );
  const read =
    'docker run --rm -v pgdata:/db -v uploads:/up lab sh -c "stat -c %u:%g:%a /db; cat /db/file /up/file"';
  expect(await type(web3, read)).toBe('70:71:700\nkept\nphoto\n');
});

test('the list of dangling volumes has those of other hosts, and the safe ways spare them', async () => {
  await type(web2, 'docker volume prune -f');
  expect(await type(web2, 'docker volume ls -qf dangling=true -f driver=local')).toBe('');
  expect(await type(web2, 'docker volume rm $(docker volume ls -qf dangling=true)')).toBe(
    'pgdata\nuploads\n',
  );
});

test('all hosts show that a container has filled a volume, also after it has ended', async () => {
  await type(web1, 'docker volume create -d openebs -o size=100M -o node=web2 shopdata');
  await type(web3, 'docker run --rm -v shopdata:/data lab dd if=/dev/zero of=/data/all bs=64k', { code: 1 });
  await untilAllShow(
    hosts,
    'full',
    /^shopdata +full +100 MiB +[\d.]+ MiB +ext4 +web2 +none +volume shopdata is full/m,
  );
  await type(
    web1,
    'docker --context openebs run -d --name db -v shopdata:/data lab sh -c "rm /data/all; sync /data; exec sleep 1000"',
  );
  await untilAllShow(hosts, 'ready', /^shopdata +ready +100 MiB +[\d.]+ [KM]iB +ext4 +web2 +web2 +none$/m);
  expect(await statusOf(web1, 'shopdata')).toMatchObject({ host: 'web2', attachedHost: 'web2' });
  await type(web1, 'docker openebs volume inspect --pretty shopdata');
  await type(web3, 'docker run -d --name shop lab sleep 1000');
  const ps = `docker --context openebs ps --format 'table {{.Names}}\\t{{.Label "openebs.host"}}\\t{{.Status}}'`;
  expect(await type(web1, ps)).toMatch(/^db +web2 /m);
  expect(await type(web1, 'docker run --rm -v shopdata:/data lab true', { code: 125 })).toContain(
    'in use on host web2:',
  );
  expect(await type(web2, 'docker openebs cluster leave --yes', { code: 1 })).toContain(
    'host web2 is still needed',
  );
});

test(
  'a volume is unavailable while its host is off, and lost after that host was removed',
  { timeout: 600_000 },
  async () => {
    await web2.powerOff();
    await untilAllShow(
      [web1, web3],
      'unavailable',
      /^shopdata +unavailable .* web2 +web2 +none +its data is on host web2/m,
    );
    expect(await type(web1, 'docker openebs status', { code: 1 })).toMatch(/^1 problem:\n {2}db is down\n/);
    expect(await type(web1, 'docker openebs host rm web2', { code: 1 })).toContain(
      'host web2 is still needed',
    );
    await typeWell(web1, 'docker openebs host rm --force web2');
    await untilAllShow(
      [web1, web3],
      'lost',
      /^shopdata +lost .* web2 +web2 +none +its data is on host web2/m,
    );
    expect(await type(web1, 'docker openebs status', { code: 1 })).toContain(
      'host web2: is not in the cluster',
    );
  },
);

test('a host that is cut off does not call the volume of another host ready', async () => {
  await type(web1, 'docker volume create -d openebs -o size=100M notes');
  const stateThere = async () => (await statusOf(web3, 'notes')).state;
  await expect.poll(stateThere, { timeout: 60_000 }).toBe('ready');
  await web3.cut();
  await expect.poll(stateThere, { timeout: 60_000, interval: 1000 }).toBe('unknown');
  expect(await type(web3, 'docker openebs volume ls')).toContain('unknown or outdated: etcd');
  await web3.mend();
  await expect.poll(stateThere, { timeout: 90_000, interval: 1000 }).toBe('ready');
});

test(
  'a change of settings, drain and leave show nothing that looks like an error',
  { timeout: 600_000 },
  async () => {
    await typeWell(web3, '/var/lib/release/install.sh DEFAULT_SIZE=2G');
    await typeWell(web1, 'docker openebs host drain web3');
    expect(await typeWell(web3, 'docker openebs cluster leave --yes')).toContain('host web3 has left');
  },
);
