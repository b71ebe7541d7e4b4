/** The registrator in the installed plugin, with a real engine and the plugin's own etcd. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { LONG_WAIT_MS, execOk, waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, createVolume, recordsOf, startProductHost, statusOf } from '../../support/product.js';

/** The image of the data plane, because it contains Perl. */
const image = resolve(import.meta.dirname, '../../../build/image.tar.gz');

let host: LabHost;
let engineId: string;

beforeAll(async () => {
  host = await startProductHost({ name: 'registrator' });
  engineId = await host.ok('info', '--format', '{{.ID}}');
});

afterAll(async () => {
  await host.close();
});

type Values = Record<string, unknown>;

/** Reads the records below a prefix. The keys of the result do not contain the prefix. */
async function below(prefix: string): Promise<Values> {
  const found = await recordsOf(host, prefix);
  return Object.fromEntries(found.map(({ key, value }) => [key.slice(prefix.length), value]));
}

/** Waits until the records below a prefix match, and returns them. */
async function waitForRecords(
  what: string,
  prefix: string,
  matches: (values: Values) => boolean,
): Promise<Values> {
  let now: Values = {};
  await waitFor(
    what,
    async () => {
      now = await below(prefix);
      return matches(now);
    },
    { timeoutMs: LONG_WAIT_MS, everyMs: 200, ignoreErrors: true },
  ).catch((reason: unknown) => {
    throw new Error(`${String(reason)}\nrecords below ${prefix}: ${JSON.stringify(now, null, 2)}`);
  });
  return now;
}

/** Starts an idle container. */
const startContainer = (name: string, options: readonly string[]) =>
  host.ok('run', '-d', '--name', name, ...options, 'lab', 'sleep', '100000');

const inventory = (kind: string) => `/openebs/objects/${engineId}/${kind}/`;

function policyFile(name: string, content: string | object): void {
  const file = join(host.lib, 'openebs/policies', name);
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, typeof content === 'string' ? content : JSON.stringify(content));
}

const removePolicy = (name: string) => {
  rmSync(join(host.lib, 'openebs/policies', name), { force: true });
};

/** Creates and enables a minimal plugin. It only listens on its socket, which the engine requires. */
async function createMinimalPlugin(): Promise<void> {
  const folder = join(host.dir, 'small');
  mkdirSync(join(folder, 'rootfs'), { recursive: true });
  await execOk('tar', ['-C', join(folder, 'rootfs'), '-xzf', image]);
  const listen = 'IO::Socket::UNIX->new(Listen => 1, Local => "/run/docker/plugins/small.sock")';
  const config = {
    description: 'listens',
    entrypoint: ['perl', '-MIO::Socket::UNIX', '-e', `$SIG{TERM} = sub { exit }; $s = ${listen}; sleep`],
    interface: { types: ['docker.none/1.0'], socket: 'small.sock' },
    linux: { capabilities: [] },
    network: { type: 'none' },
  };
  writeFileSync(join(folder, 'config.json'), JSON.stringify(config));
  await host.ok('plugin', 'create', 'small', folder);
  await host.ok('plugin', 'enable', 'small');
}

interface Policy {
  readonly name: string;
  readonly running: boolean;
  readonly problem: string | null;
}

async function policies(): Promise<Policy[]> {
  return (JSON.parse(await askAdmin(host, '/v1/registry')) as { policies: Policy[] }).policies;
}

describe('the registrator', () => {
  it('records all kinds of objects of the engine in the inventory', async () => {
    await host.ok('network', 'create', 'net1');
    await startContainer('plain', []);
    await host.ok('volume', 'create', 'local1');
    const id = await host.ok('inspect', '--format', '{{.Id}}', 'plain');
    const containers = await waitForRecords(
      'the running container is recorded',
      inventory('container'),
      (values) => JSON.stringify(values[id] ?? {}).includes('"running":true'),
    );
    expect(containers[id]).toMatchObject({ kind: 'container', name: 'plain', running: true, health: 'none' });
    await waitForRecords('the volume is recorded', inventory('volume'), (values) => 'local1' in values);
    await waitForRecords('the network is recorded', inventory('network'), (values) =>
      JSON.stringify(values).includes('"net1"'),
    );
    await waitForRecords('the image is recorded', inventory('image'), (values) =>
      JSON.stringify(values).includes('lab'),
    );
    await waitForRecords('the plugin is recorded', inventory('plugin'), (values) =>
      JSON.stringify(values).includes('openebs:latest'),
    );
    const daemons = await waitForRecords(
      'the engine is recorded',
      inventory('daemon'),
      (values) => Object.keys(values).length > 0,
    );
    expect(Object.keys(daemons)).toEqual([encodeURIComponent(engineId)]);

    await host.ok('rename', 'plain', 'renamed');
    await waitForRecords('the new name is recorded', inventory('container'), (values) =>
      JSON.stringify(values).includes('"renamed"'),
    );
    await host.ok('tag', 'lab', 'other:1');
    await waitForRecords('the tag is recorded', inventory('image'), (values) =>
      JSON.stringify(values).includes('other:1'),
    );
    await host.ok('rm', '-f', 'renamed');
    await host.ok('volume', 'rm', 'local1');
    await host.ok('network', 'rm', 'net1');
    await waitForRecords('the container is gone', inventory('container'), (values) => !(id in values));
    await waitForRecords('the volume is gone', inventory('volume'), (values) => !('local1' in values));
    await waitForRecords(
      'the network is gone',
      inventory('network'),
      (values) => !JSON.stringify(values).includes('net1'),
    );
    await host.ok('rmi', 'other:1');
  });

  it("registers the address and state of each volume's target", async () => {
    await createVolume(host, 'db');
    await startContainer('user', ['-v', 'db:/data']);
    const { target, iqn, id } = await statusOf(host, 'db');
    const values = await waitForRecords(
      'the VSM is ready',
      '/openebs/vsms/',
      ({ db }) => (db as { state: string } | undefined)?.state === 'ready',
    );
    expect(values['db']).toMatchObject({
      volume: 'db',
      node: engineId,
      portal: target,
      iqn,
      volumeId: id,
      // On the host with the data, containers use the volume directly.
      initiators: [],
    });
    await host.ok('kill', `openebs-target-${id}`);
    await waitForRecords(
      'the VSM is not ready',
      '/openebs/vsms/',
      ({ db }) => (db as { state: string } | undefined)?.state !== 'ready',
    );
    await waitForRecords(
      'the VSM is ready again',
      '/openebs/vsms/',
      ({ db }) => (db as { state: string } | undefined)?.state === 'ready',
    );
    await host.ok('rm', '-f', 'user');
    await host.ok('volume', 'rm', 'db');
    await waitForRecords('the VSM is gone', '/openebs/vsms/', (found) => !('db' in found));
  });
});

describe('services', () => {
  const service = (values: Values, name: string) =>
    Object.entries(values).find(([key]) => key.startsWith(`${name}/`))?.[1] as
      { port: number; address: string } | undefined;

  it('are registered only while their container runs, is healthy and is not paused', async () => {
    const health = ['--health-cmd', 'test -e /ok', '--health-interval', '1s', '--health-retries', '1'];
    const publish = ['-p', '18080:80', '-e', 'SERVICE_NAME=web', '-l', 'SERVICE_TAGS=a,b'];
    await startContainer('web', [...publish, ...health]);
    await waitForRecords('the container is recorded', inventory('container'), (values) =>
      JSON.stringify(values).includes('"web"'),
    );
    expect(service(await below('/openebs/services/'), 'web')).toBeUndefined();
    await host.ok('exec', 'web', 'touch', '/ok');
    const values = await waitForRecords(
      'the service of the healthy container is registered',
      '/openebs/services/',
      (found) => service(found, 'web') !== undefined,
    );
    expect(service(values, 'web')).toMatchObject({ address: host.address, port: 18080, tags: ['a', 'b'] });
    await host.ok('pause', 'web');
    await waitForRecords(
      'the service of the paused container is removed',
      '/openebs/services/',
      (found) => service(found, 'web') === undefined,
    );
    await host.ok('unpause', 'web');
    await waitForRecords(
      'the service is registered again',
      '/openebs/services/',
      (found) => service(found, 'web') !== undefined,
    );
    await host.ok('exec', 'web', 'rm', '/ok');
    await waitForRecords(
      'the service of the unhealthy container is removed',
      '/openebs/services/',
      (found) => service(found, 'web') === undefined,
    );
    await host.ok('rm', '-f', 'web');
  });

  it('are removed as soon as "docker stop" begins, while their container still runs', async () => {
    await host.ok(
      ...['run', '-d', '--name', 'slow', '-p', '18081:81', '--stop-timeout', '20'],
      ...['lab', 'sh', '-c', 'trap "sleep 8; exit 0" TERM; while :; do sleep 0.2; done'],
    );
    await waitForRecords(
      'the service is registered',
      '/openebs/services/',
      (found) => service(found, 'lab') !== undefined,
    );
    const stopping = host.docker('stop', 'slow');
    await waitForRecords(
      'the service of the stopping container is removed',
      '/openebs/services/',
      (found) => service(found, 'lab') === undefined,
    );
    expect(await host.ok('inspect', '--format', '{{.State.Running}}', 'slow')).toBe('true');
    await stopping;
    await host.ok('rm', '-f', 'slow');
  });
});

describe('policies', () => {
  const own = `
    export const config = { properties: { name: { type: 'string', default: 'x' } }, additionalProperties: false };
    export function container({ name, container, inspect }, config) {
      const net = container.networks.late;
      return { ['/test/' + config.name + '/' + name]: { ip: net ? net.ip : 'none' }, ['/test/image/' + name]: [inspect.Config.Image] };
    }
    export function volume({ name, inspect }) { return { ['/test/volumes/' + name]: inspect.Driver }; }`;

  it('of a user start when their files are added, stop when the files are removed, and see a network that a container joins later', async () => {
    policyFile('own.js', own);
    policyFile('own/a.json', {});
    policyFile('own/b.json', { name: 'y' });
    await host.ok('network', 'create', 'late');
    await startContainer('c1', []);
    await host.ok('volume', 'create', 'v1');
    await waitForRecords(
      'both instances have registered their keys',
      '/test/',
      (found) => 'x/c1' in found && 'y/c1' in found && 'volumes/v1' in found,
    );
    await host.ok('network', 'connect', 'late', 'c1');
    const values = await waitForRecords('the new address is registered', '/test/', (found) =>
      /"ip":"\d+\.\d+\.\d+\.\d+"/.test(JSON.stringify(found['x/c1'])),
    );
    expect(values['image/c1']).toEqual(['lab']);
    removePolicy('own/b.json');
    await waitForRecords(
      'the keys of one instance are removed',
      '/test/',
      (found) => 'x/c1' in found && !('y/c1' in found),
    );
    removePolicy('own/a.json');
    await waitForRecords('all keys are removed', '/test/', (found) => Object.keys(found).length === 0);
    removePolicy('own.js');
    await host.ok('rm', '-f', 'c1');
    await host.ok('volume', 'rm', 'v1');
    await host.ok('network', 'rm', 'late');
  });

  const seen = (kind: string, more: string) =>
    `export const ${kind} = ({ id, name, inspect }) => ({ ['/six/${kind}/' + name]: { id, ...(${more}) } });`;
  const six = [
    seen('container', '{ of: inspect.Id, networks: Object.keys(inspect.NetworkSettings.Networks).sort() }'),
    seen('image', '{ of: inspect.Id, tags: inspect.RepoTags }'),
    seen('plugin', '{ of: inspect.Id, enabled: inspect.Enabled }'),
    seen('volume', '{ of: inspect.Name, driver: inspect.Driver }'),
    seen('network', '{ of: inspect.Id, containers: Object.values(inspect.Containers).map((c) => c.Name) }'),
    seen('daemon', '{ of: inspect.ID, labels: inspect.Labels }'),
  ].join('\n');
  const sees = (what: string, key: string, expected: object | undefined) =>
    waitForRecords(what, '/six/', ({ [key]: found }) =>
      expected ? JSON.stringify(found) === JSON.stringify(expected) : found === undefined,
    );

  it('of a user get the ID, name and "docker inspect" data of each kind of object, and each change', async () => {
    await createMinimalPlugin();
    const files = join(host.dir, 'six');
    mkdirSync(files);
    writeFileSync(join(files, 'file'), 'six');
    await host.ok('network', 'create', 'six-net');
    await startContainer('six', []);
    await host.ok('volume', 'create', 'six-volume');
    await host.shellOk(`tar -C ${files} -cf ${files}.tar .`);
    await host.ok('import', `${files}.tar`, 'six:1');
    policyFile('six.js', six);

    const idOf = async (kind: string, name: string) =>
      host.ok(kind, 'inspect', '--format', kind === 'plugin' ? '{{.ID}}' : '{{.Id}}', name);
    const container = await idOf('container', 'six');
    const network = await idOf('network', 'six-net');
    const plugin = await idOf('plugin', 'small');
    const image = await idOf('image', 'six:1');
    await sees('the container is registered', 'container/six', {
      id: container,
      of: container,
      networks: ['bridge'],
    });
    await sees('the image is registered', 'image/six:1', { id: image, of: image, tags: ['six:1'] });
    await sees('the plugin is registered', 'plugin/small:latest', { id: plugin, of: plugin, enabled: true });
    const volume = { id: 'six-volume', of: 'six-volume', driver: 'local' };
    await sees('the volume is registered', 'volume/six-volume', volume);
    await sees('the network is registered', 'network/six-net', { id: network, of: network, containers: [] });
    await sees('the daemon is registered', 'daemon/registrator', { id: engineId, of: engineId, labels: [] });

    await host.ok('network', 'connect', 'six-net', 'six');
    const networks = ['bridge', 'six-net'];
    await sees('the second network of the container is registered', 'container/six', {
      id: container,
      of: container,
      networks,
    });
    await sees('the container in the network is registered', 'network/six-net', {
      id: network,
      of: network,
      containers: ['six'],
    });
    await host.ok('plugin', 'disable', 'small');
    await sees('the plugin is registered as disabled', 'plugin/small:latest', {
      id: plugin,
      of: plugin,
      enabled: false,
    });
    await host.ok('plugin', 'enable', 'small');
    await sees('the plugin is registered as enabled', 'plugin/small:latest', {
      id: plugin,
      of: plugin,
      enabled: true,
    });
    for (const labels of [['zone=eu'], ['disk=fast', 'zone=us']]) {
      const file = JSON.stringify({ labels });
      await host.shellOk(`echo '${file}' >/etc/docker/daemon.json; kill -HUP "$(cat /run/docker.pid)"`);
      await sees('the new labels are registered', 'daemon/registrator', {
        id: engineId,
        of: engineId,
        labels,
      });
    }
    await host.shellOk('rm /etc/docker/daemon.json');

    await host.ok('tag', 'six:1', 'six:2');
    await sees('both tags are registered', 'image/six:1', { id: image, of: image, tags: ['six:1', 'six:2'] });
    await host.ok('rmi', 'six:2');
    await sees('only one tag is registered', 'image/six:1', { id: image, of: image, tags: ['six:1'] });
    await host.ok('save', '-o', `${files}.saved`, 'six:1');
    await host.ok('rmi', 'six:1');
    await sees('the image is removed', 'image/six:1', undefined);
    await host.ok('load', '-i', `${files}.saved`);
    await sees('the loaded image is registered', 'image/six:1', { id: image, of: image, tags: ['six:1'] });

    await host.ok('rm', '-f', 'six');
    await host.ok('network', 'rm', 'six-net');
    await host.ok('volume', 'rm', 'six-volume');
    await host.ok('rmi', 'six:1');
    await host.ok('plugin', 'rm', '-f', 'small');
    for (const key of ['container/six', 'network/six-net', 'volume/six-volume', 'image/six:1'])
      await sees(`${key} is removed`, key, undefined);
    await sees('the plugin is removed', 'plugin/small:latest', undefined);
    removePolicy('six.js');
    await waitForRecords('all keys are removed', '/six/', (found) => Object.keys(found).length === 0);
  });

  it('with errors are reported and do not affect other policies', async () => {
    await startContainer('c2', []);
    policyFile('loops.js', 'export function container() { for (;;); }');
    policyFile('throws.js', 'export function container() { throw new Error("so be it"); }');
    policyFile('mutates.js', 'export function container(c) { c.name = "x"; return {}; }');
    policyFile('nonsense.js', 'export function container() { return "text"; }');
    policyFile('records.js', 'export function container() { return { "/openebs/volumes/x": 1 }; }');
    policyFile('broken.js', 'export function (');
    policyFile('async.js', 'export async function container() { return {}; }');
    policyFile('greedy.js', 'const all = []; for (;;) all.push(new Uint8Array(8e6));');
    // Each of the next two has to be refused before it overflows a heap, which would end the plugin.
    policyFile(
      'large.js',
      'throw Object.assign(() => 0, { toString: () => "[" + "[],".repeat(4e6) + "0]" });',
    );
    policyFile(
      'schema.js',
      `let a = {};
       for (let depth = 0; depth < 8; depth++) a = { type: Array(10).fill('array'), items: a };
       export const config = { properties: { a } };
       export function container() {}`,
    );
    policyFile('skydns/broken.json', '{"domain":');
    policyFile('good.js', 'export const container = ({ name }) => ({ ["/test/good/" + name]: name });');
    await waitForRecords('the valid policy has registered its keys', '/test/', (found) => 'good/c2' in found);
    const problems = async () =>
      Object.fromEntries((await policies()).map(({ name, problem }) => [name, problem ?? '']));
    const dir = '/var/lib/openebs/policies';
    // The problems appear one after another.
    await expect.poll(problems, { timeout: 30_000 }).toMatchObject({
      'loops/loops': expect.stringContaining('took longer than 100 ms') as string,
      'throws/throws': expect.stringContaining('so be it') as string,
      'mutates/mutates': expect.stringContaining('read-only') as string,
      'nonsense/nonsense': expect.stringContaining('a string') as string,
      'records/records': expect.stringContaining('is reserved') as string,
      [`${dir}/broken.js`]: expect.stringContaining('SyntaxError') as string,
      'async/async': expect.stringContaining('returns a promise') as string,
      [`${dir}/greedy.js`]: expect.stringContaining('more than 128 MiB') as string,
      [`${dir}/large.js`]: expect.stringContaining('[[],[],') as string,
      [`${dir}/schema.js`]: expect.stringContaining('repeats a name') as string,
      'skydns/broken': expect.stringContaining('not JSON') as string,
      'good/good': '',
      'objects/objects': '',
    });
    await waitFor('the error is logged', () => host.log().includes('so be it'));
    for (const name of ['loops', 'throws', 'mutates', 'nonsense', 'records', 'broken', 'good'])
      removePolicy(`${name}.js`);
    for (const name of ['async', 'greedy', 'large', 'schema']) removePolicy(`${name}.js`);
    removePolicy('skydns/broken.json');
    await waitForRecords('all keys are removed', '/test/', (found) => Object.keys(found).length === 0);
    await host.ok('rm', '-f', 'c2');
  });
});

describe('the plugin', () => {
  it('keeps its registrations after a crash, and removes those of containers that are gone', async () => {
    await startContainer('stays', ['-p', '18090:90', '-e', 'SERVICE_NAME=stays']);
    await startContainer('goes', ['-p', '18091:91', '-e', 'SERVICE_NAME=goes']);
    await waitForRecords(
      'both services are registered',
      '/openebs/services/',
      (found) => Object.keys(found).length === 2,
    );
    await host.stopEngine({ signal: 'SIGKILL' });
    await host.startEngine();
    await host.docker('rm', '-f', 'goes');
    await waitForRecords('only the running service is registered', '/openebs/services/', (found) =>
      Object.keys(found).every((key) => key.startsWith('stays/')),
    );
    await waitFor(
      'the registrator is ready',
      async () => (JSON.parse(await askAdmin(host, '/v1/registry')) as { ready: boolean }).ready,
      { ignoreErrors: true },
    );
    await host.docker('rm', '-f', 'stays');
    await waitForRecords(
      'no service is registered',
      '/openebs/services/',
      (found) => Object.keys(found).length === 0,
    );
  });

  it('exports metrics for Prometheus, and returns the events of a time range', async () => {
    const metrics = await askAdmin(host, '/metrics');
    expect(metrics).toMatch(/^openebs_events_total\{[^}]*type="container"[^}]*\} [1-9]/m);
    expect(metrics).toContain('openebs_healthy 1');
    await host.ok('volume', 'create', 'told');
    await host.ok('volume', 'rm', 'told');
    await waitFor('the event is in the journal', async () => {
      const text = await askAdmin(host, '/v1/events?since=5m&type=volume&actor=told');
      const { events } = JSON.parse(text) as { events: { action: string }[] };
      return events.map(({ action }) => action).join() === 'create,destroy';
    });
    const later = await askAdmin(host, '/v1/events?since=2999-01-01T00:00:00Z&type=volume').catch(String);
    expect(later).toMatch(/"events":\[\]|400/);
  });
});
