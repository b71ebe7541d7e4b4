/**
 * The cluster's socket does what one engine would, with the whole plugin: for updaters, Compose files,
 * images, lists and contexts. Clients run on host one. Each host has its own /var/lib, so the directories of
 * the tests are there.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { withCli } from '../../support/cli.js';
import { clusterSocket, onCluster, onClusterOk } from '../../support/cluster-api.js';
import { condaProgram, whyNoConda } from '../../support/conda.js';
import { waitFor } from '../../support/exec.js';
import { closeAll, GRACE, initCluster, joinCluster } from '../../support/forming.js';
import type { LabHost } from '../../support/lab.js';
import { repository } from '../../support/lab-seed.js';
import { blockOf } from '../../support/pages.js';
import { startProductHost } from '../../support/product.js';

const hosts: LabHost[] = [];
let one: LabHost;
let two: LabHost;

/** The hosts share the home directory of this machine. */
const OWN_CONFIG = 'export DOCKER_CONFIG=/var/lib/docker-config';

const docker = (script: string) => onClusterOk(one, `set -e\n${script}`);
const hostsOf = (filter: string) =>
  docker(`docker ps -a --filter ${filter} --format '{{.Label "openebs.host"}}'`);
const contextsOn = (host: LabHost) => host.shellOk(`${OWN_CONFIG}; docker context ls -q | sort | xargs`);
const untilContexts = (host: LabHost, names: string) =>
  waitFor(`the contexts ${names}`, async () => (await contextsOn(host)).trim() === names, {
    ignoreErrors: true,
  });

beforeAll(async () => {
  for (const name of ['one', 'two'])
    hosts.push(await startProductHost({ name, bootScript: withCli() }, { ...GRACE, CLUSTER_API: 'on' }));
  [one, two] = hosts as [LabHost, LabHost];
  const token = await initCluster(one);
  for (const host of hosts)
    await waitFor('the contexts', () => host.shellOk(`${OWN_CONFIG}; docker openebs context update`), {
      ignoreErrors: true,
    });
  await joinCluster(two, token);
  await two.ok('volume', 'create', '-d', 'openebs', '-o', 'size=200M', '--label', 'backup=daily', 'far');
  for (const host of hosts)
    await waitFor('both hosts answer', () => onClusterOk(host, 'docker volume inspect far@one far@two'), {
      ignoreErrors: true,
    });
});

afterAll(() => closeAll(hosts));

it('each host has a context for itself, and gets one for a host that joins', async () => {
  for (const host of hosts) {
    await untilContexts(host, 'default one openebs two');
    const names = 'for host in one two; do docker --context $host info --format {{.Name}}; done | xargs';
    expect((await host.shellOk(`${OWN_CONFIG}; ${names}`)).trim()).toBe('one two');
  }
});

describe('an updater', () => {
  /**
   * Creates a container again from its own inspection. Watchtower removes it first, Portainer renames it, and
   * others create first.
   */
  const update = (name: string, order: 'create' | 'remove' | 'rename') => {
    const program = `
import docker
api = docker.APIClient('${clusterSocket}', version='auto')
old = api.inspect_container('${name}')
inherited = api.inspect_image(old['Image'])['Config'].get('Labels') or {}
labels = {key: value for key, value in old['Config']['Labels'].items() if inherited.get(key) != value}
create = lambda name: api.create_container_from_config({**old['Config'], 'Labels': labels, 'HostConfig': old['HostConfig']}, name)
if '${order}' == 'create': new = create('temporary')
api.stop(old['Id'], timeout=0)
if '${order}' == 'rename': api.rename(old['Id'], old['Name'] + '-old')
else: api.remove_container(old['Id'])
if '${order}' == 'create': api.rename(new, '${name}')
else: new = create(old['Name'])
api.start(new)
if '${order}' == 'rename': api.remove_container(old['Id'])`;
    return onClusterOk(one, 'python3 -', { input: program });
  };

  beforeAll(async () => {
    await two.shellOk('mkdir /var/lib/notes; echo precious > /var/lib/notes/f');
  });

  it.each([
    ['remove', []],
    ['rename', []],
    ['remove', ['--label', 'openebs.node=two']],
    ['remove', ['--label', 'com.docker.compose.project=notes']],
  ] as const)('keeps a container with its directory: %s %j', async (order, options) => {
    await two.ok('run', '-d', '--name', 'notes', '-v', '/var/lib/notes:/data', ...options, 'lab');
    await update('notes', order);
    expect(await docker('docker exec notes cat /data/f; docker rm -f notes')).toBe('precious\nnotes');
  });

  describe('where both hosts have the directory', () => {
    const run = ['run', '-d', '--name', 'both', '-v', '/var/lib/both:/data'];
    const content = () => docker('docker exec both cat /data/f; docker rm -f both >/dev/null');

    beforeAll(async () => {
      for (const host of hosts)
        await host.shellOk(`mkdir /var/lib/both; echo ${host.name} > /var/lib/both/f`);
    });

    it('may leave out the labels of Compose that the image has too', async () => {
      await two.shellOk(`docker create --name maker lab
        docker commit -c 'LABEL com.docker.compose.project=built com.docker.compose.service=web' maker built; docker rm maker`);
      await two.ok(...run, '--label', 'com.docker.compose.config-hash=1', 'built');
      await update('both', 'remove');
      expect(await content()).toBe('two');
    });

    it('may create the new container first, also the second time', async () => {
      await two.ok(...run, 'lab');
      await update('both', 'create');
      await update('both', 'create');
      expect(await content()).toBe('two');
    });

    it('may prune the container, with a filter for hosts', async () => {
      await one.ok('create', '--name', 'stays', 'lab');
      await two.ok('create', '--name', 'pruned', '-v', '/var/lib/both:/data', 'lab');
      await docker(
        "docker container prune -f --filter 'label!=openebs.host=two' --filter 'label!=openebs.host=one'",
      );
      expect(await hostsOf('name=stays')).toBe('one');
      expect(await hostsOf('name=pruned')).toBe('two');
      await docker('docker container prune -f --filter label=openebs.host=two');
      expect(await docker('docker run --rm --name pruned -v /var/lib/both:/data lab cat /data/f')).toBe(
        'two',
      );
      await docker('docker rm stays');
    });
  });

  it('finds the directory of a container that was removed without the socket', async () => {
    expect(await docker('docker run --rm -v /var/lib/notes:/data lab cat /data/f')).toBe('precious');
  });

  it('may remove the container on one host, and create it on another', async () => {
    await one.shellOk('mkdir /var/lib/mine; echo here > /var/lib/mine/f');
    await docker('docker create --name mine -v /var/lib/mine:/data lab; docker rm mine');
    const run = 'docker run --rm --name mine -v /var/lib/mine:/data lab cat /data/f';
    expect(await onClusterOk(two, run)).toBe('here');
  });
});

describe.each(['1', '2.40.1', '5.5.1'])('Compose %s', (version) => {
  const project = `blog${version.charAt(0)}`;
  const label = `label=com.docker.compose.project=${project}`;
  const compose = async (host: LabHost, words: string) => {
    const program = version === '1' ? 'docker-compose' : await condaProgram('docker-compose', version);
    return onCluster(host, `cd /var/lib/${project}; ${program} ${words}`);
  };
  const ok = async (words: string, host = one) => {
    const { code, stdout, stderr } = await compose(host, words);
    expect(code, stderr).toBe(0);
    return stdout.trim();
  };
  const write = (host: LabHost, services: object, volumes: object = {}) =>
    host.shellOk(`mkdir -p /var/lib/${project}; cat > /var/lib/${project}/docker-compose.yml <<'END'
${JSON.stringify({ version: '3.7', services, volumes })}
END`);
  const db = { image: 'lab', volumes: ['far:/data'] };
  const web = { image: 'lab', depends_on: ['db'], volumes: ['./app.conf:/etc/app.conf:ro'] };
  const far = { far: { external: true } };
  const test = it.skipIf(version !== '1' && whyNoConda !== null);

  test('starts nothing if the host that a label names lacks a file', async () => {
    await write(one, { db: { ...db, labels: { 'openebs.node': 'two' } }, web }, far);
    await one.shellOk(`echo of one > /var/lib/${project}/app.conf`);
    const { code, stderr } = await compose(one, 'up -d');
    expect(code).toBe(1);
    expect(stderr).toEqual(expect.stringMatching(/host one has the file \S+app.conf/));
    expect(await docker(`docker ps -aq --filter ${label}; docker network ls -q --filter ${label}`)).toBe('');
  });

  test('starts a project with a volume of another host and a file of this one', async () => {
    await write(one, { db, web }, far);
    await ok('up -d');
    expect(await ok('exec -T web cat /etc/app.conf')).toBe('of one');
    await ok('down -t 0');
  });

  test('uses the files of the host that has the project, also after down', async () => {
    await two.shellOk(`mkdir /var/lib/${project}; echo of two > /var/lib/${project}/app.conf`);
    await write(one, { db: { ...db, labels: { 'openebs.node': 'two' } }, web }, far);
    await ok('up -d');
    expect(await ok('run --rm -T web cat /etc/app.conf')).toContain('of two');
    await ok('down -t 0');
    await write(one, { db, web }, far);
    await ok('up -d');
    expect(await ok('exec -T web cat /etc/app.conf')).toBe('of two');
    await ok('down -t 0');
  });

  test('goes to the data if no service needs this host, and removes a volume that it has created', async () => {
    const data = { driver: 'openebs:latest', driver_opts: { node: 'two', size: '200M' } };
    await write(one, { store: { image: 'lab', volumes: ['data:/data'] } }, { data });
    await ok('up -d');
    expect(await hostsOf(label)).toBe('two');
    if (version !== '1') expect(await ok('volumes -q')).toBe(`${project}_data`);
    // Compose 1 always needs the file.
    if (version !== '1') await one.shellOk(`rm /var/lib/${project}/docker-compose.yml`);
    await ok(`-p ${project} down -v -t 0`);
    expect(await docker('docker volume ls -q')).not.toContain(project);
  });

  test('replaces an image with an older one only after that was tagged', async () => {
    const image = `${project}:latest`;
    const make = (host: LabHost, word: string) =>
      host.shellOk(`docker run --name maker lab sh -c "echo ${word} > /version"
        docker commit -c 'CMD ["sleep", "1000"]' maker ${image}; docker rm maker`);
    const app = { image, labels: { 'openebs.node': 'two' }, stop_grace_period: '0s' };
    for (const host of hosts) await write(host, { app });
    await make(one, 'old');
    await make(two, 'new');
    await ok('up -d', two);
    const { stderr } = await compose(one, 'up -d');
    // Compose 1 prints no warnings of the engine.
    if (version !== '1') expect(stderr).toContain('that of host one is older');
    expect(await ok('exec -T app cat /version')).toBe('new');
    await one.ok('tag', image, image);
    await ok('up -d');
    expect(await ok('exec -T app cat /version')).toBe('old');
    await ok('down -t 0');
  });
});

describe('a local volume that a program has just created for a new project', () => {
  const start = (project: string, meanwhile: string, options = 'None') => {
    const label = `com.docker.compose.project=${project}`;
    const create = `docker.APIClient('${clusterSocket}', version='auto').create_volume('${project}', driver_opts=${options}, labels=dict(['${label}'.split('=')]))`;
    return onCluster(
      one,
      `set -e
      python3 -c "import docker; ${create}"
      ${meanwhile}
      docker run --rm --label ${label} --label openebs.node=two -v ${project}:/data lab true`,
    );
  };
  const having = (name: string) =>
    Promise.all(hosts.map((host) => host.ok('volume', 'ls', '-q', '--filter', `name=${name}`)));

  it('moves with the project while it is empty', async () => {
    const { code, stderr } = await start('unused', 'docker run --rm -v unused:/data lab true');
    expect(code, stderr).toBe(0);
    expect(await having('unused')).toEqual(['', 'unused']);
    await docker('docker volume rm unused');
  });

  it('keeps its options when it moves', async () => {
    const { code, stderr } = await start('memory', '', `dict(type='tmpfs', device='tmpfs', o='size=1m')`);
    expect(code, stderr).toBe(0);
    expect(await having('memory')).toEqual(['', 'memory']);
    expect(await two.ok('volume', 'inspect', '--format', '{{.Options.o}}', 'memory')).toBe('size=1m');
    await docker('docker volume rm memory');
  });

  it('keeps its data, and the project does not get an empty one', async () => {
    const { stderr } = await start(
      'filled',
      `docker run --rm -v filled:/data lab sh -c 'echo precious > /data/f'`,
    );
    expect(await having('filled')).toEqual(['filled', '']);
    expect(stderr).toContain('local volume filled on host one is in use or may have data');
    expect(await docker('docker run --rm -v filled:/data lab cat /data/f')).toBe('precious');
    await docker('docker volume rm filled');
  });

  it('stays if the user has replaced it with a directory of the host', async () => {
    const bind = '-o type=none -o o=bind -o device=/var/lib/replaced';
    const { stderr } = await start(
      'replaced',
      `mkdir /var/lib/replaced; echo precious > /var/lib/replaced/f
      docker volume rm replaced; docker volume create ${bind} replaced`,
    );
    expect(await having('replaced')).toEqual(['replaced', '']);
    expect(stderr).toContain('local volume replaced on host one is in use or may have data');
    expect(await docker('docker run --rm -v replaced:/data lab cat /data/f')).toBe('precious');
    await docker('docker volume rm replaced');
  });
});

it('lists show the containers and volumes of both hosts as those of one engine', async () => {
  await docker('docker create --name older lab; docker run -d --name newest -v far:/data lab');
  await two.ok('volume', 'create', '-d', 'openebs', '-o', 'size=200M', 'unused');
  const names = (options: string) => docker(`docker ps ${options} --format {{.Names}} | xargs`);
  expect(await names('-l')).toBe('newest');
  expect(await names('-a -f since=older')).toBe('newest');
  expect(await names('-n 1 -f before=newest')).toBe('older');
  expect(await names('-f volume=far -f label=openebs.host=two')).toBe('newest');
  const shown = blockOf('docker-api', '.Label').replaceAll('sudo ', '');
  expect(await one.shellOk(`${OWN_CONFIG}; unset DOCKER_HOST; ${shown}`)).toMatch(/newest +two/);
  const volumes = (options: string) => docker(`docker volume ls -q -f driver=openebs:latest ${options}`);
  expect(await volumes('-f dangling=true')).toBe('unused');
  expect(await volumes('-f dangling=false -f label=backup')).toBe('far');
  expect(await docker('docker volume inspect -f "{{.Labels}} {{.Options}}" far')).toBe(
    'map[backup:daily] map[size:200M]',
  );
  await docker('docker stop -t 0 newest; docker container prune -f');
  expect(await names('-a')).toBe('');
});

it('docker openebs and uninstall.sh refuse the context of another host, and change nothing', async () => {
  const inContext = (context: string, words: string) =>
    one.shell(`${OWN_CONFIG}; unset DOCKER_HOST; DOCKER_CONTEXT=${context} ${words}`);
  const create = await inContext('two', 'docker openebs pool create fast --size 512M');
  expect(create).toMatchObject({
    code: 3,
    stderr: expect.stringContaining('run the command on two') as string,
  });
  const uninstall = await inContext('two', `${repository}/plugin/release/uninstall.sh --force`);
  expect(uninstall.stderr).toContain('not the one on this host');
  for (const context of ['one', 'openebs', 'default']) {
    const pools = await inContext(context, 'docker openebs pool ls');
    expect(pools).toMatchObject({ code: 0, stdout: expect.not.stringContaining('fast') as string });
  }
});

it('a new volume does not get the labels of a removed one', async () => {
  const again = 'docker volume rm far unused; docker volume create -d openebs -o size=200M far';
  await docker(again);
  expect(await docker('docker volume ls -q -f label=backup; docker volume rm far')).toBe('far');
});

it('the context of a host that leaves disappears', async () => {
  await two.shellOk(`${OWN_CONFIG}; docker openebs cluster leave --yes`, { timeoutMs: 180_000 });
  await untilContexts(one, 'default one openebs');
  await untilContexts(two, 'default openebs two');
});
