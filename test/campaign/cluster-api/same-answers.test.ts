/**
 * The Docker API of the cluster in this process, in front of two real engines. `docker` and Compose get the
 * same answers as from one engine. The whole plugin is tested in quick/cluster.test.ts.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { stub } from '../../support/stub.js';
import { serveClusterApi } from '../../../src/cluster/docker-api/server.js';
import type { EngineHost, EngineHosts } from '../../../src/cluster/engines/engines.js';
import { createLog } from '../../../src/log.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { exec, waitFor } from '../../support/exec.js';
import { type LabHost, startLabHost } from '../../support/lab.js';
import { registryPort, startRegistry } from '../../support/lab-seed.js';
import { createSequence } from '../../support/sequence.js';

const directory = mkdtempSync(join(tmpdir(), 'api-'));
const socketPath = join(directory, 'docker.sock');
const stopping = new AbortController();
const names = ['one', 'two'];
/** In the format of htpasswd. The password is `secret`. */
const USER_WITH_PASSWORD = 'user:$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a';
let hosts: LabHost[];
/** An engine that is not in the cluster. */
let alone: LabHost;
/** The connections to the engine of the second host, with the time when they were opened. */
const toSecond = new Map<Socket, number>();

const run = async (socket: string, args: readonly string[], input = '') => {
  const { code, stdout, stderr } = await exec('docker', ['-H', `unix://${socket}`, ...args], { input });
  return { code, out: stdout.trim(), err: stderr.trim() };
};

beforeAll(async () => {
  [alone, ...hosts] = (await Promise.all(['alone', ...names].map((name) => startLabHost({ name })))) as [
    LabHost,
    ...LabHost[],
  ];
  const engineHosts = names.map((name, index): EngineHost => ({
    node: `n${String(index)}`,
    name,
    // The cast: the code only asks whether a host has a peer.
    peer: index === 0 ? null : ({} as never),
  }));
  const engines = {
    hosts: (): EngineHosts => [engineHosts[0]!, ...engineHosts.slice(1)],
    async open(_ctx: unknown, { name }: EngineHost) {
      const socket = connect({ path: hosts[names.indexOf(name)]!.socket, allowHalfOpen: true });
      await once(socket, 'connect');
      if (name === 'two') toSecond.set(socket, performance.now());
      socket.once('close', () => toSecond.delete(socket));
      return socket;
    },
  };
  void serveClusterApi(
    { log: createLog('silent'), signal: stopping.signal, requestId: 'test' },
    {
      engines,
      socketPath,
      inventory: stub({ read: () => Promise.resolve(null) }),
      nodes: () => engineHosts.map(({ node }) => node),
      state: createMemoryState(),
      unavailableMs: () => 0,
      isEmpty: async (directory) => (await hosts[0]!.shellOk(`ls -A ${directory}`)).trim() === '',
      storedOn: (volume) => (volume === 'far' ? 'n1' : null),
      scheduling: {
        rankForContainer: (_ctx, { needs, node }, ports) =>
          Promise.resolve(
            engineHosts.map(({ node: host, name }) => {
              const isFree = needs.ports?.some((port) => ports.get(host)?.includes(port)) !== true;
              return {
                host,
                hostname: name,
                isPossible: name === node && isFree,
                reason: 'its port is used',
              };
            }),
          ),
      },
      reserveName: (_ctx, _name, action) => action(),
    },
  );
  await waitFor('the socket', () => existsSync(socketPath));
});

afterAll(async () => {
  stopping.abort();
  await Promise.all([alone, ...hosts].map((host) => host.close()));
  rmSync(directory, { recursive: true });
});

/**
 * Each line is a command of `docker`; after `<`, its input. The volume `far` is on the second host, and so
 * are containers with it.
 */
const script = `
run --name aa -d -v far:/far lab sh -c "echo said; echo wrong >&2; exec sleep 1000"
exec aa echo hello
exec -i aa cat < typed
exec aa sh -c "exit 3"
logs aa
top aa -o comm
port aa
inspect --format {{.Name}}{{.State.Status}} aa
diff aa
rename aa bb
pause bb
unpause bb
update --memory 64m --memory-swap 64m bb
kill -s STOP bb
kill -s CONT bb
restart -t 0 bb
stop -t 0 bb
start bb
commit bb made:1
history --format {{.Comment}} made:1
images --format {{.Repository}}:{{.Tag}}
tag made:1 made:2
run --rm made:2 echo from made
rmi made:1 made:2
cp bb:/etc/passwd -
export bb -o /dev/null
rm bb
rm -f bb
wait bb
run --rm lab sh -c "exit 4"
run -i --rm lab cat < more
run --rm lab no-such-program
run --name cc lab true
start -a cc
ps -l --format {{.Names}}
ps -a --filter since=nothing
ps -a --filter name=cc --format {{.Names}}{{.Command}}
container prune -f
volume create v
volume inspect --format {{.Driver}} v
volume ls -q --filter dangling=true --filter name=v
volume ls --filter dangling=perhaps
run --rm -v v:/v lab sh -c "echo kept > /v/file"
run --rm -v v:/v lab cat /v/file
volume rm v
volume rm v
network create n
run --rm --network n lab true
network inspect --format {{.Driver}} n
network rm n
network inspect n
run --rm -v /etc/hostname:/x:ro lab sh -c "test -s /x"
ps --filter nonsense=1
inspect nothing
stop nothing
run --name "a b" lab true
pull 127.0.0.1:1/nothing
system df --format {{.Type}}
version --format {{.Server.Version}}
save lab -o /dev/null
events --since 10s --until 0s --filter event=nothing
`
  .trim()
  .split('\n');

/** IDs, times and host names differ. */
const plain = (text: string) =>
  text
    .replaceAll(/[0-9a-f]{12,64}/g, 'ID')
    .replaceAll(/\d+(\.\d+)? ?[kM]?B/g, 'SIZE')
    .replaceAll(/[A-Za-z]+_[a-z]+/g, 'NAME')
    .replaceAll(/\d+:\d+(:\d+)?/g, 'TIME')
    .replaceAll(/unix:\S+/g, 'SOCKET');

async function expectSameAnswer(line: string): Promise<void> {
  const [command = '', input = ''] = line.split(' < ');
  const args = (command.match(/"[^"]*"|\S+/g) ?? []).map((arg) => arg.replaceAll('"', ''));
  const [wanted, found] = await Promise.all([run(alone.socket, args, input), run(socketPath, args, input)]);
  expect({ ...found, out: plain(found.out), err: plain(found.err) }).toEqual({
    code: wanted.code,
    out: plain(wanted.out),
    err: plain(wanted.err),
  });
}

const step = createSequence();
for (const line of script) step(`docker ${line}`, () => expectSameAnswer(line));

const ok = async (host: LabHost | null, ...args: string[]) => {
  const { code, out, err } = await run(host?.socket ?? socketPath, args);
  expect(code, `docker ${args.join(' ')}: ${err}`).toBe(0);
  return out;
};

describe('Compose', () => {
  const folder = mkdtempSync(join(tmpdir(), 'shop-'));
  const compose = async (...args: string[]) => {
    const env = { DOCKER_HOST: `unix://${socketPath}`, COMPOSE_PROJECT_NAME: 'shop' };
    const { code, stdout, stderr } = await exec('docker-compose', args, { cwd: folder, env });
    return { code, text: `${stdout}${stderr}` };
  };
  const up = async (services: object, more: object = {}) => {
    writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify({ version: '3.7', services, ...more }));
    const { code, text } = await compose('up', '-d', '-t', '0');
    expect(code, text).toBe(0);
  };
  const down = async () => {
    const { code, text } = await compose('down', '-t', '0');
    expect(code, text).toBe(0);
  };
  const service = { image: 'lab', command: 'sleep 1000' };
  const withData = { ...service, volumes: ['far:/far'], ports: ['8080:80'] };
  const far = { volumes: { far: { external: true } } };
  const hostsOfContainers = () => ok(null, 'ps', '--format', '{{.Command}} {{.Label "openebs.host"}}');

  beforeAll(async () => {
    for (const host of hosts) await host.ok('volume', 'create', 'far');
  });

  afterAll(() => {
    rmSync(folder, { recursive: true });
  });

  it('keeps a project on the host with the data of its volume, and replaces its containers there', async () => {
    await up({ web: withData, other: service }, far);
    await up({ web: { ...withData, command: 'sleep 2000' }, other: service }, far);
    expect((await hostsOfContainers()).split('\n').sort()).toEqual(['"sleep 1000" two', '"sleep 2000" two']);
    await down();
    expect(await ok(null, 'network', 'ls', '-q', '--filter', 'type=custom')).toBe('');
    await up({ web: withData }, far);
    await down();
  });

  it('begins a project on the host that its labels demand, also with a volume and a port', async () => {
    const labels = { 'openebs.node': 'two' };
    const web = { ...service, labels, volumes: ['data:/data'], ports: ['8081:80'] };
    await up({ web }, { volumes: { data: {} } });
    await up({ web: { ...web, command: 'sleep 2000' } }, { volumes: { data: {} } });
    expect(await hostsOfContainers()).toBe('"sleep 2000" two');
    expect(await hosts[0]!.ok('volume', 'ls', '-q')).not.toContain('shop_data');
    expect(await compose('down', '-v', '-t', '0')).toMatchObject({ code: 0 });
    for (const host of hosts) expect(await host.ok('volume', 'ls', '-q')).not.toContain('shop_data');
  });

  it('runs an image that only another host has, without a registry', async () => {
    await hosts[1]!.ok('tag', 'lab-content', 'team/elsewhere:1');
    await up({ web: { ...service, image: 'team/elsewhere:1', network_mode: 'none' } });
    expect(await hostsOfContainers()).toBe('"sleep 1000" one');
    await down();
    for (const host of hosts) await host.ok('rmi', 'team/elsewhere:1');
  });

  it('mounts a directory beside the Compose file', async () => {
    mkdirSync(join(folder, 'conf'));
    writeFileSync(join(folder, 'conf/word'), 'hello');
    const reader = {
      image: 'lab',
      command: 'cat /conf/word',
      volumes: ['./conf:/conf'],
      network_mode: 'none',
    };
    const file = { version: '3.7', services: { reader } };
    writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
    expect(await compose('run', '--rm', 'reader')).toMatchObject({
      code: 0,
      text: expect.stringContaining('hello') as string,
    });
  });

  it('finds an external network that each host has', async () => {
    for (const host of hosts) await host.ok('network', 'create', 'proxy');
    await up(
      { web: { ...withData, networks: ['proxy'] } },
      { ...far, networks: { proxy: { external: true } } },
    );
    expect(await hostsOfContainers()).toBe('"sleep 1000" two');
    await down();
    for (const host of hosts) await host.ok('network', 'rm', 'proxy');
  });

  it('changes nothing if several hosts have a project with this name', async () => {
    const file = { version: '3.7', services: { web: service } };
    writeFileSync(join(folder, 'docker-compose.yml'), JSON.stringify(file));
    for (const host of hosts)
      await host.ok(
        'run',
        '-d',
        '--name',
        'shop_web_1',
        '--label',
        'com.docker.compose.project=shop',
        'lab',
        'sleep',
        '9',
      );
    expect(await compose('down', '-t', '0')).toMatchObject({
      code: 1,
      text: expect.stringContaining('project shop exists on the hosts one, two') as string,
    });
    for (const host of hosts) await host.ok('rm', '-f', 'shop_web_1');
  });
});

it('a container gets the image that this host has, even if its own host has an older one with the same tag', async () => {
  for (const [index, host] of hosts.toReversed().entries()) {
    await host.ok('run', '--name', 'maker', 'lab', 'sh', '-c', `echo ${['old', 'new'][index]!} > /age`);
    await host.ok('commit', 'maker', 'aged');
    await host.ok('rm', 'maker');
  }
  expect(await ok(null, 'run', '--rm', '-v', 'far:/far', 'aged', 'cat', '/age')).toBe('new');
});

it('a name is used once in the cluster, and a local volume is not created a second time', async () => {
  const [one, two] = hosts as [LabHost, LabHost];
  await one.ok('run', '-d', '--name', 'taken', 'lab', 'sleep', '1000');
  const { err } = await run(socketPath, ['run', '--name', 'taken', '-v', 'far:/far', 'lab', 'true']);
  expect(err).toMatch(/The container name "\/taken" is already in use .* on host one/);
  await one.ok('rm', '-f', 'taken');
  await two.ok('volume', 'create', 'pgdata');
  await ok(null, 'volume', 'create', 'pgdata');
  expect((await one.docker('volume', 'inspect', 'pgdata')).code).toBe(1);
  await one.ok('volume', 'create', 'pgdata');
  expect((await run(socketPath, ['volume', 'rm', 'pgdata'])).err).toMatch(
    /use one of: pgdata@one, pgdata@two/,
  );
  await ok(null, 'volume', 'rm', 'pgdata@two');
  await ok(null, 'volume', 'rm', 'pgdata');
});

it('two containers with the same name are shown and used with the name of their host', async () => {
  for (const host of hosts) await host.ok('run', '-d', '--name', 'same', 'lab', 'sleep', '1000');
  const shown = await ok(null, 'ps', '--filter', 'name=same', '--format', '{{.Names}}');
  expect(shown.split('\n').sort()).toEqual(['same@one', 'same@two']);
  expect((await run(socketPath, ['stop', 'same'])).err).toContain('use one of: same@one, same@two');
  await ok(null, 'rm', '-f', 'same@two');
  expect(await ok(null, 'rm', '-f', 'same')).toBe('same');
});

it('an image that was built here, or comes from a registry with a password, runs on another host', async () => {
  const [one, two] = hosts as [LabHost, LabHost];
  const users = join(one.dir, 'users');
  writeFileSync(users, USER_WITH_PASSWORD);
  const auth = { htpasswd: { realm: 'lab', path: users } };
  const registry = await startRegistry(one, join(one.dir, 'registry'), { auth });
  const address = `127.0.0.1:${String(registryPort)}`;
  const image = `${address}/private:1`;
  const env = { DOCKER_CONFIG: join(directory, 'config'), DOCKER_HOST: `unix://${socketPath}` };
  const shell = async (script: string) => {
    const { code, stdout, stderr } = await exec('sh', ['-exc', script], { cwd: one.dir, env });
    expect(code, stdout + stderr).toBe(0);
  };
  await shell(`
    tar -c users | docker import - base
    echo 'FROM base\nCMD x' | DOCKER_BUILDKIT=0 docker build -t ${image} -
    docker create --name built -v far:/far ${image}
    docker rm built
    echo secret | docker login -u user --password-stdin ${address}
    docker push ${image}`);
  for (const host of [one, two]) await host.ok('rmi', image);
  await shell(`docker create --name pulled -v far:/far ${image}`);
  await two.ok('rm', 'pulled');
  await registry.stop();
});

it('clients of a host that is lost fail, exec with its name, and leave no connection when they end', async () => {
  await ok(
    null,
    'run',
    '-d',
    '--name',
    'lost',
    '-v',
    'far:/far',
    'lab',
    'sh',
    '-c',
    'echo said; exec sleep 1000',
  );
  /** Those of searches are short. */
  const lasting = () => [...toSecond].filter(([, openedAt]) => performance.now() - openedAt > 1000);
  const start = (...args: string[]) => run(socketPath, args);
  const commands = [
    ...[start('logs', '-f', 'lost'), start('wait', 'lost'), start('attach', '--no-stdin', 'lost')],
    start('exec', 'lost', 'sleep', '1000'),
  ];
  const cutting = setInterval(() => {
    for (const [socket] of lasting()) socket.destroy();
  }, 500);
  const results = await Promise.all(commands);
  clearInterval(cutting);
  expect(results.map(({ code }) => code)).toEqual([1, 1, 1, 1]);
  // The others notice that their answer is incomplete.
  expect(results.at(-1)?.err).toContain('host two does not answer');
  const readers = Array.from({ length: 10 }, () =>
    spawn('docker', ['-H', `unix://${socketPath}`, 'logs', '-f', 'lost'], { stdio: 'ignore' }),
  );
  await waitFor('ten commands read the log', () => lasting().length >= 10);
  for (const reader of readers) reader.kill('SIGINT');
  // The plugin keeps some for its own requests.
  await waitFor('their connections are closed', () => toSecond.size < 5);
  await ok(null, 'rm', '-f', 'lost');
});

it('programs that use docker-py can run and list containers', async () => {
  const program = `
import docker, sys
client = docker.DockerClient('unix://${socketPath}')
print(client.containers.run('lab', ['echo', 'hello'], remove=True).decode().strip())
far = client.containers.run('lab', ['sleep', '1000'], detach=True, volumes=['far:/far'], name='from-python')
print([one.name for one in client.containers.list()], far.exec_run('echo there').output.decode().strip())
far.remove(force=True)
print(client.api.version()['ApiVersion'] != '', len(client.networks.list()))
`;
  const { code, stdout, stderr } = await exec('python3', ['-c', program], {});
  expect(stderr).toBe('');
  expect(code).toBe(0);
  expect(stdout.trim().split('\n')).toEqual(['hello', "['from-python'] there", 'True 3']);
});
