/**
 * A container comes back as it was, whichever attributes of Compose it has. The tests build on each other.
 * The part `new-engine` runs them with Docker 28.5.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { asList, asObject, type JsonObject } from '../../../src/lib/json.js';
import { Application, startApplicationHost } from '../../support/applications.js';
import { whyNoConda } from '../../support/conda.js';
import { arm, disarm, hasFired, startCrashHost } from '../../support/crash.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { closeAll, initCluster, joinCluster } from '../../support/forming.js';
import { removeCgroups } from '../../support/lab-leftovers.js';
import type { LabHost } from '../../support/lab.js';
import { recordsOf } from '../../support/product.js';
import { say } from '../../support/say.js';
import {
  CGROUP,
  CHOSEN_MAC,
  composeFile,
  DEVICE,
  FILES,
  FILES_OF_MAIN,
  leftOut,
  PORT,
  PREPARE_HOST,
  SPECIFIED,
  SUBNET,
} from './attributes.js';

const settingsOf = (NODE_ID: string) => ({ NODE_ID, CLUSTER_API: 'on', FAILOVER_AFTER: '20s' });
const OF_SHOP = '--filter label=com.docker.compose.project=shop';
const ROLLBACK = 'docker openebs snapshot rollback -p shop --at good --yes';
const CONTAINERS = 7;

const hosts: LabHost[] = [];
/** It has the only member of etcd. */
let one: LabHost;
let two: LabHost;
let apiVersion: string;
let original: unknown;

/** The part `new-engine` sets an older version for the command of this machine. */
const run = (host: LabHost, script: string) =>
  new Application(host, 'shop').run(`unset DOCKER_API_VERSION; ${script}`);
const runningOn = (host: LabHost) => run(host, `docker ps -q ${OF_SHOP} | sort`);

interface Inspected extends JsonObject {
  readonly Id: string;
  readonly Name: string;
}

async function inspect(host: LabHost, kind: 'container' | 'network'): Promise<Inspected[]> {
  const list = `docker ${kind} ls -q ${OF_SHOP}`;
  return JSON.parse(await run(host, `docker ${kind} inspect $(${list})`)) as Inspected[];
}

/** The engine lists some names in a random order, and Compose repeats some. */
const asSet = (names: unknown) => [...new Set(asList(names))].map(String).toSorted();

/** Leaves out what the engine assigns at each start. */
function describeEndpoint(endpoint: unknown): JsonObject {
  const { Aliases, DNSNames, DriverOpts, GwPriority, IPAMConfig, Links, MacAddress } = asObject(endpoint);
  const chosenMac = String(MacAddress).startsWith(CHOSEN_MAC) ? MacAddress : null;
  return {
    Aliases: asSet(Aliases),
    DNSNames: asSet(DNSNames),
    DriverOpts,
    GwPriority,
    IPAMConfig,
    Links,
    chosenMac,
  };
}

function describeContainer(container: Inspected): JsonObject {
  const { Args, Config, HostConfig, Image, Mounts, NetworkSettings, Path } = container;
  const mounts = (Mounts as JsonObject[]).map(({ Destination, Source, ...mount }) => [
    Destination,
    mount['Type'] === 'bind' ? { ...mount, Source } : mount,
  ]);
  const endpoints = Object.entries(asObject(asObject(NetworkSettings)['Networks']));
  return {
    Args,
    Config,
    HostConfig: { ...asObject(HostConfig), Links: asSet(asObject(HostConfig)['Links']) },
    Image,
    Mounts: Object.fromEntries(mounts),
    Networks: Object.fromEntries(endpoints.map(([name, endpoint]) => [name, describeEndpoint(endpoint)])),
    Path,
  };
}

/** The engine makes no difference between null, an empty value and a missing one. */
function withoutEmpty(_key: string, value: unknown): unknown {
  const isEmpty = value === null || value === '' || (Array.isArray(value) && value.length === 0);
  return isEmpty ? undefined : value;
}

function withNamesForIds(containers: readonly Inspected[]): Inspected[] {
  let text = JSON.stringify(containers);
  for (const { Id, Name } of containers) text = text.replaceAll(Id, Name).replaceAll(Id.slice(0, 12), Name);
  return JSON.parse(text) as Inspected[];
}

/** The inspections of the running containers and their networks, and the files that Compose has added. */
async function describeShop(host: LabHost): Promise<unknown> {
  const containers = withNamesForIds(await inspect(host, 'container'));
  const networks = await inspect(host, 'network');
  const ofNetworks = networks.map((network) => [
    network.Name,
    { ...network, Id: null, Created: null, Containers: null },
  ]);
  const text = JSON.stringify({
    containers: Object.fromEntries(containers.map((each) => [each.Name, describeContainer(each)])),
    networks: Object.fromEntries(ofNetworks) as unknown,
    files: await run(host, `docker exec -u 0 main sh -c 'stat -c "%n %u %a" $0; cat $0' '${FILES_OF_MAIN}'`),
  });
  return JSON.parse(text, withoutEmpty);
}

/** Returns a line for each value in an object, with its path. */
function linesOf(value: unknown, path = ''): string[] {
  if (typeof value !== 'object' || value === null) return [`${path}: ${JSON.stringify(value)}`];
  return Object.entries(value).flatMap(([key, inner]) => linesOf(inner, `${path}.${key}`));
}

/** Prints the differences at once, because Vitest shows them only after the last test. */
async function expectOriginalOn(host: LabHost): Promise<void> {
  const [before, now] = [linesOf(original), linesOf(await describeShop(host))];
  const differences = [
    ...before.filter((line) => !now.includes(line)).map((line) => `- ${line}`),
    ...now.filter((line) => !before.includes(line)).map((line) => `+ ${line}`),
  ];
  for (const line of differences) say(line);
  expect(differences).toEqual([]);
}

/** Checks that a command fails for this reason, and leaves the containers alone. */
async function expectRefusal(command: string, reason: string): Promise<void> {
  const starts = () =>
    run(one, `docker ps -aq ${OF_SHOP} | xargs -r docker inspect -f '{{.Id}} {{.State.StartedAt}}'`);
  const before = await starts();
  const { code, stdout } = await new Application(one, 'shop').try(command);
  expect.soft(stdout).toContain(reason);
  expect.soft(code).toBe(1);
  expect.soft(await starts()).toBe(before);
}

function untilRecord(what: string, expected: object): Promise<boolean> {
  const fits = async () => {
    expect(await recordsOf(one, '/openebs/failovers/shop')).toMatchObject([{ value: expected }]);
    return true;
  };
  return waitFor(what, fits, { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true });
}

beforeAll(async () => {
  if (whyNoConda !== null) return;
  hosts.push(await startApplicationHost('one', settingsOf('one'), '5.5.1', startCrashHost));
  hosts.push(await startApplicationHost('two', settingsOf('two')));
  [one, two] = hosts as [LabHost, LabHost];
  await joinCluster(two, await initCluster(one, 1));
  for (const host of hosts) await run(host, PREPARE_HOST);
  apiVersion = await run(one, 'docker version --format {{.Server.APIVersion}}');
  await new Application(one, 'shop').write({ ...FILES, 'compose.yaml': composeFile(apiVersion) });
  await run(one, 'id=$(docker create lab); docker commit $id assets; docker rm $id');
  await run(one, 'docker compose --progress quiet up -d; docker openebs snapshot create -p shop good --yes');
  original = await describeShop(one);
});

afterAll(async () => {
  await closeAll(hosts);
  removeCgroups(CGROUP);
});

const withCompose = (name: string, body: () => Promise<void>) => {
  test(name, async ({ skip }) => {
    if (whyNoConda !== null) skip(whyNoConda);
    await body();
  });
};

withCompose('the project has each attribute, or a reason why not', async () => {
  const reasons = leftOut(apiVersion);
  for (const [name, reason] of Object.entries(reasons)) say(`not tested: ${name}: ${reason}`);
  const file = asObject(JSON.parse(await run(one, 'cat compose.yaml')));
  const valuesIn = (object: unknown, key: string) => Object.values(asObject(asObject(object)[key]));
  const services = valuesIn(file, 'services');
  const used = {
    service: services,
    endpoint: services.flatMap((service) => valuesIn(service, 'networks')),
    network: valuesIn(file, 'networks'),
  };
  const missing = (['service', 'endpoint', 'network'] as const).flatMap((kind) =>
    SPECIFIED[kind]
      .filter((name) => !used[kind].some((each) => name in asObject(each)))
      .map((name) => `${kind}.${name}`),
  );
  expect(missing.filter((name) => !(name in reasons))).toEqual([]);
  expect((await runningOn(one)).split('\n')).toHaveLength(CONTAINERS);
  const text = JSON.stringify(original);
  expect(text).toContain('from a variable');
  if (!('endpoint.mac_address' in reasons))
    for (const last of ['01', '02', '03']) expect(text).toContain(`"chosenMac":"${CHOSEN_MAC}${last}"`);
});

withCompose('after a prune while an operation has stopped it', async () => {
  arm(one, { action: 'wait', point: 'before rollback: replacing the data' });
  const operation = run(one, 'docker openebs snapshot rollback --restart shop_data@good --yes');
  await Promise.race([operation, waitFor('the project is stopped', () => hasFired(one))]);
  const left = await run(
    one,
    `docker system prune --force >/dev/null; docker ps -aq ${OF_SHOP}; docker network ls -q ${OF_SHOP}`,
  );
  disarm(one);
  await operation;
  expect(left).toBe('');
  await expectOriginalOn(one);
});

withCompose('a rollback and a move find a missing device before they stop anything', async () => {
  for (const host of hosts) await run(host, `mv ${DEVICE} ${DEVICE}.away`);
  await expectRefusal(ROLLBACK, `lacks ${DEVICE}`);
  await run(one, `mv ${DEVICE}.away ${DEVICE}`);
  await expectRefusal('docker openebs project move shop two', `lacks ${DEVICE}`);
  await run(two, `mv ${DEVICE}.away ${DEVICE}`);
});

withCompose('after a rollback, which first finds that others have its port and its subnet', async () => {
  await run(
    one,
    `docker compose down; docker network create --subnet ${SUBNET} taker
    docker run -d --name taker -p ${String(PORT)}:80 lab`,
  );
  await expectRefusal(ROLLBACK, `port ${String(PORT)}/tcp is in use`);
  await run(one, 'docker rm -f taker');
  await expectRefusal(ROLLBACK, 'network backbone for its network taker');
  await run(one, `docker network rm taker; ${ROLLBACK}`);
  await expectOriginalOn(one);
});

withCompose('after a move', async () => {
  await run(one, 'docker openebs project move shop two');
  await expectOriginalOn(two);
});

withCompose('after a failover', async () => {
  await run(one, 'docker openebs volume move shop_data one --restart');
  const running = expect.objectContaining({ length: CONTAINERS }) as unknown;
  const version = expect.any(String) as unknown;
  await untilRecord('the shop has a standby', {
    node: 'two',
    standby: 'one',
    problems: [],
    running,
    version,
  });
  await two.powerOff();
  await waitFor('the shop runs again', async () => (await runningOn(one)).split('\n').length === CONTAINERS, {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 1000,
  });
  await expectOriginalOn(one);
});
