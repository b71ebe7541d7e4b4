/**
 * Whole registrators of several hosts with one shared state in memory: replicas, problems, and the file for
 * Traefik.
 */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { BuiltInName } from '../../../src/config/values.js';
import type { EventListener } from '../../../src/docker/docker-event.js';
import type { Inspected } from '../../../src/docker/objects.js';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import { createBackends } from '../../../src/registrator/backends/backend.js';
import {
  ConsulBackend,
  type ConsulBackendOptions,
} from '../../../src/registrator/backends/consul/consul-backend.js';
import type { AgentService } from '../../../src/registrator/backends/consul/registration.js';
import { EtcdBackend } from '../../../src/registrator/backends/etcd/etcd-backend.js';
import { createPolicyDirectory } from '../../../src/registrator/policies/user-policies.js';
import { Registrator } from '../../../src/registrator/registrator.js';
import type { State } from '../../../src/cluster/state/state.js';
import { createMemoryState } from '../../fakes/memory-state.js';
import { inspectionOf, type MadeUp, serversByRule, type TraefikDocument } from '../../support/routes.js';

const log = createLog('silent');
const ctx = { log, signal: new AbortController().signal, requestId: 'test' };
let state: State;
let top: string;
let running: Registrator[];

beforeEach(() => {
  state = createMemoryState();
  top = mkdtempSync(join(tmpdir(), 'registrators-'));
  running = [];
});

afterEach(async () => {
  await Promise.all(running.map((one) => one.close('hand-over')));
  await state.close();
  rmSync(top, { recursive: true });
});

function createHost(number: number, policies: Record<string, string> = {}, hasConsul = false) {
  const id = `n${String(number)}`;
  const directory = join(top, id);
  mkdirSync(directory);
  for (const [name, text] of Object.entries(policies)) writeFileSync(join(directory, name), text);
  const containers = new Map<string, Inspected | AppError>();
  let hear: EventListener = () => undefined;
  const file = join(directory, 'run/traefik/openebs.yml');
  const services = new Map<string, AgentService>();
  const agent: ConsulBackendOptions['agent'] = {
    tokenDigest: undefined,
    services: () => Promise.resolve(new Map(services)),
    register: (_ctx, registration) =>
      Promise.resolve(services.set(registration.id, registration.service)).then(() => null),
    deregister: (_ctx, service) => Promise.resolve(services.delete(service)).then(() => null),
    close: () => undefined,
  };
  return {
    file,
    directory,
    portsAtConsul: () => Object.fromEntries([...services].map(([service, { port }]) => [service, port])),
    set(name: string, container: (MadeUp & { created?: number }) | AppError | null) {
      if (container === null) containers.delete(name);
      else if (container instanceof AppError) containers.set(name, container);
      else
        containers.set(name, {
          ...inspectionOf({ name, ...container }),
          Created: new Date(container.created ?? 0).toISOString(),
        });
      hear({
        kind: 'event',
        event: {
          type: 'container',
          action: 'update',
          actorId: name,
          attributes: {},
          scope: 'local',
          timeNano: '1',
        },
      });
    },
    servers: () => serversByRule(JSON.parse(readFileSync(file, 'utf8')) as TraefikDocument),
    async start(...defaults: BuiltInName[]) {
      const registrator = new Registrator({
        state,
        log,
        limits: { debounceMs: 1 },
        stream: {
          subscribe(listener) {
            hear = listener;
            hear({
              kind: 'dropout',
              dropout: { reason: 'connected', detail: '', sinceNano: '1', untilNano: '2' },
            });
            return { close: () => undefined };
          },
        },
        objects: {
          list: (_ctx, kind) =>
            Promise.resolve(kind === 'container' ? [...containers.keys()] : kind === 'daemon' ? [id] : []),
          async inspect(_ctx, kind, name) {
            if (name === 'c1') await delay(100);
            const found = kind === 'daemon' ? {} : (containers.get(name) ?? null);
            return found instanceof AppError ? Promise.reject(found) : Promise.resolve(found);
          },
        },
        // All hosts have the same name, like clones.
        node: { id, hostname: 'host', address: `10.0.0.${String(number)}` },
        backends: createBackends(
          {
            etcd: new EtcdBackend({ state, owner: id, log }),
            consul: hasConsul ? new ConsulBackend({ agent, owner: id, log }) : null,
          },
          log,
        ),
        policies: {
          defaults,
          presets: { services: { layout: 'address', prefix: '/s' } },
          directory: createPolicyDirectory(directory),
        },
        directory: { path: join(directory, 'run'), shown: '/run', instance: 'test' },
      });
      running.push(registrator);
      await registrator.ready;
      return registrator;
    },
  };
}

const below = async (prefix: string) =>
  Object.fromEntries(
    (await state.range(ctx, prefix)).entries.map(({ key, value }) => [key.slice(prefix.length), value]),
  );
const problemsOf = (registrator: Registrator) =>
  registrator.stats().problems.map(({ object, problem }) => `${object}: ${problem}`);
const at = (port: number, labels: Record<string, string> = {}) => ({
  ports: { '80/tcp': [`:${String(port)}`] },
  labels,
  created: port,
});

it('marks the problems that the status of their policy already shows', async () => {
  const host = createHost(1, {
    'broken.js': 'export function (',
    'throws.js': "export function container({ name }) { throw new Error(name === 'a' ? 'rare' : 'usual'); }",
  });
  host.set('a', at(1));
  const registrator = await host.start();
  for (const name of ['b', 'c']) host.set(name, at(2));
  const marks = () =>
    registrator.stats().problems.map(({ object, inPolicyStatus }) => [object, inPolicyStatus]);
  await expect.poll(marks, { timeout: 20_000 }).toEqual([
    [expect.stringContaining('broken.js'), true],
    ['container a', undefined],
    [expect.stringMatching(/^container [bc]$/), true],
    [expect.stringMatching(/^container [bc]$/), true],
  ]);
});

describe('replicas', () => {
  const shop = { SERVICE_NAME: 'shop', SERVICE_ID: 'id' };

  it('with one SERVICE_ID are all registered, on one host and on several, and the oldest has the ID', async () => {
    const [one, two] = [createHost(1), createHost(2)];
    for (const [name, port] of [
      ['b', 2],
      ['a', 1],
      ['c', 3],
    ] as const)
      one.set(name, at(port, shop));
    two.set('d', at(4, shop));
    const registrators = [await one.start('services'), await two.start('services')];
    await expect
      .poll(() => below('/s/shop/'))
      .toEqual({ id: '10.0.0.1:1', 'id-b': '10.0.0.1:2', 'id-c': '10.0.0.1:3', 'id-d': '10.0.0.2:4' });
    expect(registrators.flatMap(problemsOf)).toEqual([]);
    one.set('a', null);
    one.set('c', at(5, shop));
    await expect
      .poll(() => below('/s/shop/'))
      .toEqual({ id: '10.0.0.1:2', 'id-c': '10.0.0.1:5', 'id-d': '10.0.0.2:4' });
    for (const name of ['b', 'c']) one.set(name, null);
    await expect.poll(() => below('/s/shop/')).toEqual({ id: '10.0.0.2:4' });
    two.set('d', null);
    await expect.poll(() => below('/s/')).toEqual({});
  });

  it('never change their IDs at Consul, which keeps their health by ID', async () => {
    const host = createHost(1, { 'services.json': '{"layout":"consul"}' }, true);
    host.set('b', at(2, shop));
    const first = await host.start();
    host.set('a', at(1, shop));
    await expect.poll(host.portsAtConsul).toEqual({ id: 2, 'id-a': 1 });
    host.set('b', null);
    await expect.poll(host.portsAtConsul).toEqual({ 'id-a': 1 });
    await first.close('hand-over');
    await host.start();
    host.set('c', at(3, shop));
    await expect.poll(host.portsAtConsul).toEqual({ id: 3, 'id-a': 1 });
  });

  it('keep their keys during a restart, whichever is inspected first', async () => {
    const [one, two] = [createHost(1), createHost(2)];
    for (const port of [1, 2, 3]) one.set(`c${String(port)}`, at(port, shop));
    two.set('d', at(4, shop));
    const registrators = [await one.start('services'), await two.start('services')];
    await expect.poll(async () => Object.keys(await below('/s/'))).toHaveLength(4);
    const before = await state.range(ctx, '/s/');
    for (const registrator of registrators) await registrator.close('hand-over');
    for (const host of [one, two]) await host.start('services');
    expect(await state.range(ctx, '/s/')).toEqual(before);
  });

  it('with one name are all registered on hosts with one name', async () => {
    for (const host of [createHost(1), createHost(2)]) {
      host.set('web', at(1, { SERVICE_NAME: 'shop' }));
      await host.start('services');
    }
    await expect
      .poll(async () => Object.values(await below('/s/shop/')))
      .toEqual(['10.0.0.1:1', '10.0.0.2:1']);
  });
});

it('a policy can write keys without a leading slash', async () => {
  const host = createHost(1, {
    'kv.js': 'export const container = ({ name }) => ({ [`kv/${name}`]: 1, [`kv/http/${name}/rule`]: 2 });',
  });
  host.set('web', {});
  await host.start();
  expect(await below('kv/')).toEqual({ web: '1', 'http/web/rule': '2' });
  host.set('web', null);
  await expect.poll(() => below('kv/')).toEqual({});
});

it('each stage has a reason in problems for what it does not register', async () => {
  const own = `export function container({ name }) {
    if (name === 'throws') throw new Error('no');
    return { '/own/shared': name, ...(name === 'foreign' && { '/own/foreign': 1, 'consul:/x': {} }) };
  }`;
  const host = createHost(1, { 'own.js': own, 'skydns.json': '{' });
  await state.transact(ctx, { if: [], then: [{ put: '/own/foreign', value: 'x' }] });
  for (const name of ['foreign', 'throws']) host.set(name, { ports: {} });
  host.set('paused', { state: { Paused: true } });
  const registrator = await host.start('services');
  host.set('hangs', new AppError('unavailable', 'no answer'));
  const reasons = [
    ...[
      /^container hangs: no answer/,
      /skydns.json: .*not JSON/,
      /^container throws: .*no/,
      /^container paused: the key \/own\/shared has another value/,
    ],
    ...[
      /^container foreign: .*consul, which is not configured/,
      /^container foreign: another program has written \/own\/foreign/,
      /^container paused: it is paused/,
    ],
  ];
  await expect
    .poll(() => problemsOf(registrator))
    .toEqual(reasons.map((reason): unknown => expect.stringMatching(reason)));
  for (const name of ['foreign', 'throws', 'paused', 'hangs']) host.set(name, null);
  await expect.poll(() => problemsOf(registrator)).toHaveLength(1);
});

describe('the file for Traefik', () => {
  const both = { 'Host(`web`)': ['http://10.0.0.1:1', 'http://10.0.0.2:2'] };

  async function startTwo() {
    const [one, two] = [createHost(1), createHost(2)];
    one.set('web', at(1));
    two.set('web', at(2));
    const [first, second] = [await one.start('traefik'), await two.start('traefik')];
    await expect.poll(one.servers).toEqual(both);
    return { one, two, first, second };
  }

  it('has the containers of all hosts, and each host names wrong labels and damaged keys', async () => {
    const { one, two, first } = await startTwo();
    two.set('bad', at(3, { 'traefik.http.routers.a.rul': 'x' }));
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/traefik/traefik/n3/x', value: '{}' }] });
    await expect
      .poll(() => problemsOf(first))
      .toEqual([
        expect.stringMatching(/^container bad on host: .*routers.a.rul/),
        expect.stringMatching(/^key /),
      ]);
    two.set('web', null);
    await expect.poll(one.servers).toEqual({ 'Host(`web`)': ['http://10.0.0.1:1'] });
  });

  it('keeps the routes of other hosts for a while if etcd loses the keys of all hosts', async () => {
    const { one, second } = await startTwo();
    await second.close('hand-over');
    const { entries } = await state.range(ctx, '/');
    await state.transact(ctx, { if: [], then: entries.map(({ key }) => ({ delete: key })) });
    one.set('new', at(3));
    await expect.poll(one.servers).toEqual({ ...both, 'Host(`new`)': ['http://10.0.0.1:3'] });
  });

  it('stays during a restart, and is removed with its policy', async () => {
    const { one, first } = await startTwo();
    await first.close('hand-over');
    expect(one.servers()).toEqual(both);
    await one.start('services');
    expect(existsSync(one.file)).toBe(false);
  });

  it('loses the stopped containers of a host whose policy is invalid since its start', async () => {
    const { one, two, second } = await startTwo();
    await second.close('hand-over');
    writeFileSync(join(two.directory, 'traefik.json'), '{"version":3.7}');
    await two.start();
    expect(Object.keys(await below('/openebs/traefik/traefik/n2/'))).toEqual(['host', 'web']);
    two.set('web', null);
    await expect.poll(one.servers).toEqual({ 'Host(`web`)': ['http://10.0.0.1:1'] });
  });

  it('is named in problems while it cannot be written', async () => {
    const { one, first } = await startTwo();
    rmSync(one.file);
    mkdirSync(one.file);
    one.set('web', null);
    await expect
      .poll(() => problemsOf(first))
      .toEqual([expect.stringMatching(/^file \/run\/traefik\/openebs.yml: it cannot be written/)]);
    rmSync(one.file, { recursive: true });
    await expect.poll(one.servers, { timeout: 20_000 }).toEqual({ 'Host(`web`)': ['http://10.0.0.2:2'] });
  });
});
