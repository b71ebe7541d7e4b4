/**
 * Compares figures of Docker's API for all hosts with limits, as main.bench.ts does for volumes. All hosts
 * are on this machine, so this process does the work of the nine other ones.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { type IncomingMessage, request } from 'node:http';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, onTestFinished, test } from 'vitest';
import { type Certificates, ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { asObject, type JsonObject } from '../../src/lib/json.js';
import { createLog } from '../../src/log.js';
import { containerEvent, type FakeEngine, startFakeEngine } from '../fakes/engine-server.js';
import { execOk, sleep, waitFor } from '../support/exec.js';
import { freePort } from '../support/free-ports.js';
import { startLabHost } from '../support/lab.js';
import type { AskingHost } from './cluster-api-process.js';
import { inspectionOf } from './fake-containers.js';
import { rssMb } from './registrator-process.js';
import { atLeast, atMost, hasLongFigures, median, pairedMedian, report, sized, timedMs } from './table.js';
import { nodeOptions } from './node-options.js';
import { startAuthorityLink } from '../support/link.js';
import { serveEngine } from '../../src/cluster/engines/own-engine.js';

const HOSTS = 10;
/** On each host. */
const CONTAINERS = 100;
const CALLS = sized(1000, 20);
/** Time until the memory use is stable. */
const REST_MS = sized(5000, 100);
const BYTES = sized(200, 1) * 1e6;
const folder = mkdtempSync(join(tmpdir(), 'cluster-api-'));
const certificatesFolder = join(folder, 'certificates');
const stopping = new AbortController();
const ctx = { log: createLog('silent'), signal: stopping.signal, requestId: 'bench' };
const asking: ChildProcess[] = [];
let certificates: Certificates;

beforeAll(async () => {
  certificates = await ensureCertificates(certificatesFolder, { addresses: [] });
});

afterAll(() => {
  stopping.abort();
  for (const child of asking) child.kill('SIGKILL');
  rmSync(folder, { recursive: true });
  report('clusterApi');
});

/** Lets other hosts use an engine. Returns the port. */
async function share(node: string, engineSocket: string): Promise<number> {
  const port = await freePort();
  serveEngine(ctx, await startAuthorityLink(ctx, { node, port, certificates: () => certificates }), {
    engineSocket,
  });
  return port;
}

/** Starts the process of the first host. The others share their engines. */
async function startCluster(engines: readonly string[]) {
  const directory = mkdtempSync(join(folder, 'host-'));
  const [socketPath, hostSockets] = [join(directory, 'docker.sock'), join(directory, 'hosts')];
  const ports = await Promise.all(engines.map((engine, index) => share(`n${String(index)}`, engine)));
  const settings: AskingHost = {
    certificates: certificatesFolder,
    engineSocket: engines[0] ?? '',
    hostSockets,
    ports,
    socketPath,
  };
  const program = ['--import', import.meta.resolve('tsx'), resolve('test/bench/cluster-api-process.ts')];
  const child = spawn(process.execPath, [...nodeOptions, ...program, JSON.stringify(settings)], {
    stdio: ['ignore', 'inherit', 'inherit'],
    env: { ...process.env, MALLOC_ARENA_MAX: '2' },
  });
  asking.push(child);
  await waitFor(
    'the sockets exist',
    () => existsSync(socketPath) && existsSync(join(hostSockets, 'host1.sock')),
    { giveUp: () => child.exitCode !== null },
  );
  return { hostSockets, pid: child.pid ?? 0, socketPath };
}

const idOf = (number: number) => number.toString(16).padStart(8, '0').repeat(8);

/** A fake engine with a part of the containers of the cluster. */
async function startEngine(first: number, count: number): Promise<FakeEngine> {
  const engine = await startFakeEngine();
  const containers = Array.from({ length: count }, (_, index) => {
    const number = first + index;
    return inspectionOf(idOf(number), { number, version: 0 });
  });
  const list = JSON.stringify(containers.map(listed));
  engine.handle('HEAD', '/_ping', (_request, response) => response.setHeader('Api-Version', '1.41').end());
  engine.handle('GET', '/containers/json', (_request, response) => response.end(list));
  for (const container of containers) {
    const text = JSON.stringify(container);
    engine.handle('GET', `/containers/${String(container['Id'])}/json`, (_request, response) =>
      response.end(text),
    );
  }
  return engine;
}

/** The entry of a container in the list for `docker ps`. */
function listed(inspection: JsonObject) {
  const { Id, Image: ImageID, Mounts, Name } = inspection;
  const { Image, Labels } = asObject(inspection['Config']);
  const { Networks } = asObject(inspection['NetworkSettings']);
  return {
    Id,
    Names: [Name],
    Image,
    ImageID,
    Command: 'docker-entrypoint.sh serve',
    Created: 1_790_000_000,
    Labels,
    Mounts,
    State: 'running',
    Status: 'Up 2 days',
    HostConfig: { NetworkMode: 'bridge' },
    NetworkSettings: { Networks },
    Ports: [{ PrivatePort: 8080, PublicPort: 20_000, Type: 'tcp' }],
  };
}

async function get(socketPath: string, path: string): Promise<void> {
  const sent = request({ socketPath, path, agent: false }).end();
  const [answer] = (await once(sent, 'response')) as [IncomingMessage];
  if (answer.statusCode !== 200) throw new Error(`${path} answers ${String(answer.statusCode)}`);
  await once(answer.resume(), 'end');
}

test('measures "docker ps" for ten hosts, and the memory', async () => {
  const engines = await Promise.all(
    Array.from({ length: HOSTS }, (_, host) => startEngine(host * CONTAINERS, CONTAINERS)),
  );
  const single = await startEngine(0, HOSTS * CONTAINERS);
  onTestFinished(async () => {
    for (const engine of [single, ...engines]) await engine.close();
  });
  const { pid, socketPath } = await startCluster(engines.map((engine) => engine.socketPath));
  const ps = async (socket: string) => {
    const output = await execOk('docker', ['-H', `unix://${socket}`, 'ps', '-q']);
    if (output.split('\n').length !== HOSTS * CONTAINERS)
      throw new Error('"docker ps" shows too few containers');
  };
  // The first call opens a connection to each host, and leaves out those for which that takes too long.
  await waitFor('all hosts are connected', () => ps(socketPath).then(() => true), { ignoreErrors: true });
  const [merged, alone]: [number[], number[]] = [[], []];
  for (let round = 0; round < sized(15, 1); round += 1) {
    merged.push(await timedMs(() => ps(socketPath)));
    alone.push(await timedMs(() => ps(single.socketPath)));
  }
  atMost('docker ps, 1,000 containers on 10 hosts', median(merged), {
    goal: 2 * median(alone),
    unit: 'ms',
    yardstick: `2 x one engine with 1,000 containers: ${median(alone).toFixed(0)} ms`,
  });

  if (!hasLongFigures) return;
  const following = request({ socketPath, path: '/events', agent: false }).end();
  const [events] = (await once(following, 'response')) as [IncomingMessage];
  let bytes = 0;
  events.on('data', (chunk: Buffer) => (bytes += chunk.length));
  await waitFor('the events of all hosts arrive', () => engines.every(({ streams }) => streams > 0));
  let calls = 0;
  const callUpTo = async (count: number) => {
    for (; calls < count; calls += 1) {
      const host = calls % HOSTS;
      const id = idOf(host * CONTAINERS + (calls % CONTAINERS));
      for (let event = 0; event < 10; event += 1) engines[host]?.emit(containerEvent('pause', id));
      await get(socketPath, calls % 20 === 0 ? '/containers/json' : `/containers/${id}/json`);
    }
    await sleep(REST_MS);
    return rssMb(pid);
  };
  const early = await callUpTo(CALLS);
  const late = await callUpTo(3 * CALLS);
  atMost('memory after 2,000 more calls and 20,000 events', late, {
    goal: early * 1.1,
    unit: 'MB',
    of: bytes,
    yardstick: `1.1 x the memory after the first 1,000 calls (${early.toFixed(0)} MB)`,
  });
  following.destroy();
});

test('measures "docker exec" and "docker cp" on another host', async () => {
  const certificate = (name: string) =>
    ['tlscacert', 'tlscert', 'tlskey'].map(
      (flag, index) =>
        `--${flag}=${join(certificatesFolder, ['ca.crt', `${name}.crt`, `${name}.key`][index]!)}`,
    );
  const address = 'tcp://127.0.0.1:2376';
  const host = await startLabHost({
    name: 'channel',
    engineArgs: ['-H', 'unix:///run/docker.sock', '-H', address, '--tlsverify', ...certificate('server')],
  });
  const { hostSockets } = await startCluster([host.socket, host.socket]);
  await host.ok('run', '-d', '--name', 'web', '--network', 'none', 'lab', 'sleep', 'infinity');
  await host.ok('exec', 'web', 'sh', '-c', `head -c ${String(BYTES)} /dev/zero > /file`);
  const commands = {
    'docker exec -i, 200 MB to another host': (docker: string) =>
      `head -c ${String(BYTES)} /dev/zero | ${docker} exec -i web wc -c`,
    'docker cp, 200 MB from another host': (docker: string) => `${docker} cp web:/file - | tar -xO | wc -c`,
  };
  const channel = `docker -H unix://${join(hostSockets, 'host1.sock')}`;
  const plain = `docker -H ${address} --tlsverify ${certificate('host').join(' ')}`;
  for (const [name, command] of Object.entries(commands)) {
    const rate = async (docker: string) => {
      const ms = await timedMs(async () => {
        const output = await host.shellOk(command(docker));
        if (Number(output) !== BYTES) throw new Error(`${name}: ${output} bytes arrived`);
      });
      return BYTES / 1e3 / ms;
    };
    const [ours, yardstick]: [number[], number[]] = [[], []];
    for (let round = 0; round < sized(9, 1); round += 1) {
      ours.push(await rate(channel));
      yardstick.push(await rate(plain));
    }
    const theirs = pairedMedian(ours, yardstick);
    atLeast(name, median(ours), {
      goal: theirs / 2,
      unit: 'MB/s',
      yardstick: `half of Docker's own TLS port (${theirs.toFixed(0)})`,
    });
  }
  await host.close();
});
