/**
 * The registrators of two hosts with one external etcd: policies in etcd, and a start while etcd is
 * unavailable.
 */
import { dirname } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { type Cluster, startCluster } from '../../support/cluster.js';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import { askAdmin, driverSocket, exchange } from '../../support/product.js';

let cluster: Cluster;
let a: LabHost;
let b: LabHost;

beforeAll(async () => {
  cluster = await startCluster(['a', 'b']);
  [a, b] = cluster.hosts as [LabHost, LabHost];
}, 240_000);

afterAll(async () => {
  await cluster.close();
});

const encode = (text: string) => Buffer.from(text).toString('base64');
const decode = (text = '') => Buffer.from(text, 'base64').toString();

/** Calls the JSON gateway of the etcd that both hosts use. */
async function etcd(path: string, body: object): Promise<unknown> {
  const url = `http://${b.address}:2379/v3/kv/${path}`;
  return JSON.parse(await b.shellOk(`curl -sf --data @- ${url}`, { input: JSON.stringify(body) }));
}

interface Stored {
  readonly value: string;
  /** Changes if the key was deleted and created again. */
  readonly created: string;
  readonly puts: string;
}

async function below(prefix: string): Promise<Record<string, Stored>> {
  const end = prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1);
  const { kvs = [] } = (await etcd('range', { key: encode(prefix), range_end: encode(end) })) as {
    kvs?: { key: string; value?: string; create_revision: string; version: string }[];
  };
  return Object.fromEntries(
    kvs.map(({ key, value, create_revision: created, version: puts }) => [
      decode(key),
      { value: decode(value), created, puts },
    ]),
  );
}

const valuesBelow = async (prefix: string) =>
  Object.fromEntries(Object.entries(await below(prefix)).map(([key, { value }]) => [key, value]));

const startContainer = (host: LabHost, name: string, ...options: string[]) =>
  host.ok('run', '-d', '--name', name, '--hostname', name, ...options, 'lab', 'sleep', '100000');

async function problemOf(host: LabHost, policy: string): Promise<string | null | undefined> {
  const { policies } = JSON.parse(await askAdmin(host, '/v1/registry')) as {
    policies: { name: string; problem: string | null }[];
  };
  return policies.find(({ name }) => name === policy)?.problem;
}

it('a policy in etcd runs on all hosts until it is removed, and an invalid change does not replace the last valid version', async () => {
  await startContainer(a, 'test-1');
  await startContainer(b, 'test-2');
  const address = (host: LabHost, name: string) =>
    host.ok('inspect', '--format', '{{.NetworkSettings.IPAddress}}', name);
  const hosts = {
    'test-1': await address(a, 'test-1'),
    'test-2': await address(b, 'test-2'),
  };
  const keysIn = (prefix: string) =>
    Object.fromEntries(Object.entries(hosts).map(([name, value]) => [`${prefix}/${name}`, value]));
  const instance = encode('/openebs/policies/skydns/test');
  const put = (text: string) => etcd('put', { key: instance, value: encode(text) });
  const settles = (what: string, expected: object) =>
    waitFor(what, async () => {
      const found = await valuesBelow('/skydns/');
      const tests = Object.entries(found)
        .filter(([key]) => /\/test-\d\/\w{12}$/.test(key))
        .map(([key, value]) => [dirname(key), (JSON.parse(value) as { host: string }).host]);
      return JSON.stringify(tests) === JSON.stringify(Object.entries(expected));
    });

  await put('{"domain":"kontena.local"}');
  await settles('both containers are registered', keysIn('/skydns/local/kontena'));
  const before = await below('/skydns/');
  for (const [bad, reason] of [
    ['{"domain":', /not JSON/],
    ['{"domain":7}', /domain/],
    ['{"domian":"kontena.local"}', /domian/],
  ] as const) {
    await put(bad);
    for (const host of [a, b])
      await waitFor(`${host.name} reports the problem of ${bad}`, async () =>
        reason.test((await problemOf(host, 'skydns/test')) ?? ''),
      );
    expect(await below('/skydns/')).toEqual(before);
  }
  await put('{"domain":"other.local"}');
  await settles('both containers are registered in the new domain', keysIn('/skydns/local/other'));
  for (const host of [a, b]) expect(await problemOf(host, 'skydns/test')).toBeNull();
  await etcd('deleterange', { key: instance });
  await settles('no container is registered', {});
  for (const host of [a, b]) expect(await problemOf(host, 'skydns/test')).toBeUndefined();
  await a.ok('rm', '-f', 'test-1');
  await b.ok('rm', '-f', 'test-2');
});

it('an engine that starts while etcd is unavailable keeps its plugin enabled, and all changes are registered when etcd is available', async () => {
  await startContainer(b, 'other', '-p', '18080:80', '-e', 'SERVICE_NAME=other');
  await startContainer(a, 'goes', '-p', '18080:80', '-e', 'SERVICE_NAME=goes');
  const services = async () => Object.keys(await below('/openebs/services/')).map((key) => key.split('/')[3]);
  const waitForServices = (...names: string[]) =>
    waitFor(
      `the registered services are ${names.join(', ')}`,
      async () => (await services()).toSorted().join() === names.join(),
    );
  await waitForServices('goes', 'other');
  const ofOther = async () =>
    Object.entries({
      ...(await below('/openebs/services/other/')),
      ...(await below(`/openebs/objects/${await b.ok('info', '--format', '{{.ID}}')}/container/`)),
    });
  const before = await ofOther();
  expect(before.length).toBeGreaterThan(1);

  await cluster.stopEtcd();
  await a.stopEngine();
  await a.startEngine();
  expect(await a.ok('plugin', 'ls', '--format', '{{.Name}} {{.Enabled}}')).toBe('openebs:latest true');
  const answer = await exchange(await driverSocket(a), 'POST', '/Plugin.Activate');
  expect(answer).toEqual([200, '{"Implements":["VolumeDriver"]}']);
  await a.ok('rm', '-f', 'goes');
  await startContainer(a, 'comes', '-p', '18081:81', '-e', 'SERVICE_NAME=comes');
  expect(await a.ok('plugin', 'ls', '--format', '{{.Name}} {{.Enabled}}')).toBe('openebs:latest true');

  await cluster.startEtcd();
  await waitForServices('comes', 'other');
  expect(await ofOther()).toEqual(before);
  await a.ok('rm', '-f', 'comes');
  await b.ok('rm', '-f', 'other');
  await waitForServices();
});
