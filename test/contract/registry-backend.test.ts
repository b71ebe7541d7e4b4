import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { createLog } from '../../src/log.js';
import type { RegistryBackend } from '../../src/registrator/backends/backend.js';
import { type AgentOptions, ConsulAgent } from '../../src/registrator/backends/consul/agent.js';
import {
  type ConsulBackendOptions,
  ConsulBackend,
} from '../../src/registrator/backends/consul/consul-backend.js';
import { EtcdBackend } from '../../src/registrator/backends/etcd/etcd-backend.js';
import { createEtcdState } from '../../src/cluster/state/etcd/etcd-state.js';
import { startConsul, type TestConsul, whyNoConsul } from '../support/consul.js';
import { filesIn, startEtcd } from '../support/etcd.js';
import { eventually } from '../support/eventually.js';
import { type BackendWorld, describeRegistryBackend, silent } from './registry-backend-contract.js';

describeRegistryBackend('etcd', () => etcdWorld(false));
describeRegistryBackend('an etcd that loses its data', () => etcdWorld(true));

/** @param forgets whether etcd loses all keys and leases in a restart */
async function etcdWorld(forgets: boolean): Promise<BackendWorld> {
  const etcd = await startEtcd();
  const connect = () => createEtcdState({ endpoints: [etcd.endpoint], log: silent });
  const look = connect();
  const ctx = { log: silent, signal: new AbortController().signal, requestId: 'test' };
  return {
    key: (name) => `/reg/${name}`,
    value: (text) => text,
    async read(keys) {
      const { entries } = await look.range(ctx, '/reg/');
      return keys.map((wanted) => entries.find(({ key }) => key === wanted)?.value);
    },
    start(owner, options) {
      const state = connect();
      const backend = new EtcdBackend({ ...options, state, owner });
      return {
        backend,
        async kill() {
          await state.close();
          void backend.close('hand-over');
        },
        end: () => state.close(),
      };
    },
    async putByOtherProgram(key, value) {
      await look.transact(ctx, { if: [], then: [{ put: key, value }] });
    },
    async removeByOtherProgram(key) {
      await look.transact(ctx, { if: [], then: [{ delete: key }] });
    },
    async stopStore() {
      await etcd.stop();
      if (forgets) await etcd.forget();
    },
    startStore: () => etcd.start(),
    async end() {
      await look.close();
      await etcd[Symbol.asyncDispose]();
    },
  };
}

const PREFIX = 'consul:/';

/** @param forgets whether the agent loses all services in a restart */
async function consulWorld(forgets: boolean): Promise<BackendWorld> {
  const consul = await startConsul();
  const idOf = (key: string) => key.slice(PREFIX.length);
  const registration = (text: string) => ({ Name: 'web', Tags: [text], Port: 80, Address: '10.0.0.1' });
  return {
    key: (name) => `${PREFIX}host:${name}:80`,
    value: (text) => JSON.stringify(registration(text)),
    async read(keys) {
      const services = await consul.services();
      return keys.map((key) => services[idOf(key)]?.Tags[0]);
    },
    start(owner, options) {
      const backend = new ConsulBackend({
        ...options,
        agent: new ConsulAgent({ address: consul.address }),
        owner,
        resyncMs: 500,
      });
      return { backend, kill: () => backend.close('hand-over'), end: () => Promise.resolve() };
    },
    async putByOtherProgram(key, text) {
      await consul.api('PUT', '/v1/agent/service/register', { ...registration(text), ID: idOf(key) });
    },
    async removeByOtherProgram(key) {
      await consul.api('PUT', `/v1/agent/service/deregister/${idOf(key)}`);
    },
    async stopStore() {
      await consul.stop();
      if (forgets) await consul.forget();
    },
    startStore: () => consul.start(),
    end: () => consul[Symbol.asyncDispose](),
  };
}

if (whyNoConsul !== null) console.warn(`SKIPPED: the registry on a real Consul agent. ${whyNoConsul}`);

describe.skipIf(whyNoConsul !== null)('on a real Consul agent,', () => {
  describeRegistryBackend('Consul', () => consulWorld(false));
  describeRegistryBackend('a Consul agent that loses its services', () => consulWorld(true));

  describe('the Consul backend', () => {
    let consul: TestConsul;
    let backends: RegistryBackend[] = [];
    let warnings: string[] = [];
    beforeAll(async () => {
      consul = await startConsul();
    }, 60_000);
    afterAll(() => consul[Symbol.asyncDispose]());
    afterEach(async () => {
      for (const backend of backends) await backend.close('withdraw');
      backends = [];
      warnings = [];
    });

    function start(options: Partial<ConsulBackendOptions> = {}): RegistryBackend {
      const log = createLog('warn', { write: (line) => void warnings.push(line) });
      const backend = new ConsulBackend({
        agent: new ConsulAgent({ address: consul.address }),
        owner: 'one',
        log,
        ...options,
      });
      backends.push(backend);
      return backend;
    }

    const wanted = (registration: object) => ({
      value: JSON.stringify(registration),
      merge: 'min' as const,
      overwrite: false,
      source: 'services/test container 1',
    });
    const web = { Name: 'web', Tags: ['b', 'a'], Port: 8080, Address: '10.0.0.1' };
    const checksOf = async (id: string) =>
      Object.values(
        (await consul.api('GET', '/v1/agent/checks')) as Record<string, Record<string, unknown>>,
      ).filter(({ ServiceID }) => ServiceID === id);

    it('registers a service with its metadata and its check', async () => {
      const backend = start();
      const check = { TCP: '127.0.0.1:1', Interval: '60s', Status: 'warning' };
      backend.want('consul:/h:a:80', wanted({ ...web, Meta: { region: 'us2' }, Check: check }));
      await backend.settled();
      expect((await consul.services())['h:a:80']).toMatchObject({
        ID: 'h:a:80',
        Service: 'web',
        Tags: ['b', 'a'],
        Port: 8080,
        Address: '10.0.0.1',
        Meta: {
          region: 'us2',
          'openebs-owner': 'one',
          'openebs-source': 'services/test container 1',
          'openebs-digest': expect.stringMatching(/^.{43}$/) as string,
        },
      });
      expect(await checksOf('h:a:80')).toMatchObject([{ Type: 'tcp', Status: 'warning' }]);
    });

    it('updates a service if only its checks change, and removes the old check', async () => {
      const backend = start();
      const http = { HTTP: 'http://127.0.0.1:1/', Interval: '60s' };
      const ttl = { CheckID: 'own', TTL: '60s' };
      backend.want('consul:/a', wanted({ ...web, Checks: [http, ttl] }));
      await backend.settled();
      expect((await checksOf('a')).map(({ Type }) => Type).sort()).toEqual(['http', 'ttl']);
      backend.want('consul:/a', wanted({ ...web, Checks: [http] }));
      await backend.settled();
      expect((await checksOf('a')).map(({ Type }) => Type)).toEqual(['http']);
      expect(backend.stats().writes).toBe(2);
    });

    it('restores services that another program has changed or removed, and writes nothing else', async () => {
      const backend = start({ resyncMs: 200 });
      for (const id of ['a', 'b', 'c']) backend.want(`consul:/${id}`, wanted(web));
      await backend.settled();
      const { Meta } = (await consul.services())['a']!;
      await consul.api('PUT', '/v1/agent/service/register', { ...web, ID: 'a', Port: 1, Meta });
      await consul.api('PUT', '/v1/agent/service/deregister/b');
      await expect
        .poll(async () => Object.entries(await consul.services()).map(([id, { Port }]) => [id, Port]))
        .toEqual(['a', 'b', 'c'].map((id) => [id, 8080]));
      await delay(700);
      expect(backend.stats()).toMatchObject({ writes: 5, failures: 0 });
    });

    it('keeps changed tags if the service allows others to override them', async () => {
      const backend = start({ resyncMs: 200 });
      const open = { ...web, EnableTagOverride: true };
      backend.want('consul:/a', wanted(open));
      await backend.settled();
      const { Meta } = (await consul.services())['a']!;
      await consul.api('PUT', '/v1/agent/service/register', { ...open, ID: 'a', Tags: ['theirs'], Meta });
      await delay(700);
      expect((await consul.services())['a']!.Tags).toEqual(['theirs']);
      expect(backend.stats().writes).toBe(1);
    });

    it('warns once about each service that Consul refuses, and registers all others', async () => {
      const backend = start({ resyncMs: 300 });
      const bad: Record<string, object> = {
        noInterval: { ...web, Check: { TCP: '127.0.0.1:1' } },
        unknown: { ...web, Nonsense: 1 },
        script: { ...web, Check: { Args: ['true'], Interval: '60s' } },
        noName: { Port: 80 },
        text: { ...web, Port: '80' },
        otherId: { ...web, id: 'victim' },
      };
      for (const [id, registration] of Object.entries(bad))
        backend.want(`consul:/${id}`, wanted(registration));
      backend.want('consul:/none', { ...wanted({}), value: 'no JSON' });
      for (let index = 0; index < 20; index += 1) backend.want(`consul:/good${String(index)}`, wanted(web));
      await backend.settled();
      expect(Object.keys(await consul.services())).toHaveLength(20);
      await delay(1_000);
      expect(warnings).toHaveLength(7);
      const { failures } = backend.stats();
      expect(failures).toBeGreaterThan(7);
      // Each resync causes seven failures, and runs every 300 ms. A backend that retried without a pause
      // would have many more.
      expect(failures).toBeLessThan(100);
      backend.want('consul:/noInterval', wanted(web));
      await backend.settled();
      expect(Object.keys(await consul.services())).toContain('noInterval');
    });

    it('connects through a unix socket', async () => {
      const backend = start({ agent: new ConsulAgent({ address: `unix://${consul.socket}` }) });
      backend.want('consul:/a', wanted(web));
      await backend.settled();
      expect(Object.keys(await consul.services())).toEqual(['a']);
    });

    it('registers all services after the agent was suspended for a few seconds', async () => {
      const backend = start();
      backend.want('consul:/a', wanted(web));
      await backend.settled();
      consul.kill('SIGSTOP');
      backend.want('consul:/b', wanted(web));
      await delay(6_000);
      expect(backend.stats().failures).toBe(1);
      consul.kill('SIGCONT');
      await backend.settled();
      expect(Object.keys(await consul.services()).sort()).toEqual(['a', 'b']);
      expect(warnings).toHaveLength(1);
    }, 40_000);

    it('rejects an invalid address', () => {
      for (const address of ['', 'localhost:8500', 'ftp://a', 'unix://'])
        expect(() => new ConsulAgent({ address })).toThrow('not a valid address of a Consul agent');
    });
  });

  it('the backend checks the certificate of the agent, and the agent checks that of the backend', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'openebs-tls-'));
    const { ca, client } = await ensureCertificates(directory, { addresses: [] });
    await using consul = await startConsul({}, filesIn(directory, 'server'));
    const writesWith = async (tlsOfClient: AgentOptions['tls'] & object, isAccepted = false) => {
      const address = consul.secureAddress;
      const backend = new ConsulBackend({
        agent: new ConsulAgent({ address, tls: tlsOfClient }),
        owner: 'one',
        log: silent,
      });
      const value = JSON.stringify({ Name: 'web' });
      backend.want('consul:/a', { value, merge: 'min', overwrite: false, source: 'test' });
      await Promise.race([backend.settled(), delay(isAccepted ? 30_000 : 1_500)]);
      const { writes } = backend.stats();
      await backend.close('hand-over');
      return writes;
    };
    expect(await writesWith({ ca })).toBe(0);
    expect(await writesWith({ ...client })).toBe(0);
    expect(await writesWith({ ca, ...client }, true)).toBe(1);
    await rm(directory, { recursive: true, force: true });
  }, 90_000);

  it('the backend sends its token to an agent that requires one', async () => {
    const token = '7c1e1d47-1f9b-4d5c-a1a2-3b7c0d1e2f30';
    const acl = { enabled: true, default_policy: 'deny', tokens: { master: token, agent: token } };
    await using consul = await startConsul({ acl });
    const want = (backend: RegistryBackend) => {
      const value = JSON.stringify({ Name: 'web' });
      backend.want('consul:/a', { value, merge: 'min', overwrite: false, source: 'test' });
    };
    const warnings: string[] = [];
    const log = createLog('warn', { write: (line) => void warnings.push(line) });
    const without = new ConsulBackend({
      agent: new ConsulAgent({ address: consul.address }),
      owner: 'one',
      log,
    });
    want(without);
    await without.settled();
    expect(without.stats().writes).toBe(0);
    expect(warnings.join('')).toContain('Permission denied');
    await without.close('withdraw');
    const backend = new ConsulBackend({
      agent: new ConsulAgent({ address: consul.address, token }),
      owner: 'one',
      log: silent,
    });
    want(backend);
    await expect.poll(() => backend.stats().writes, { timeout: 20_000 }).toBe(1);
    await backend.close('withdraw');
    expect(backend.stats().writes).toBe(2);
  }, 90_000);

  it('the catalog follows the services after their token was replaced and revoked', async () => {
    const master = '7c1e1d47-1f9b-4d5c-a1a2-3b7c0d1e2f30';
    const acl = { enabled: true, default_policy: 'deny', tokens: { master, agent: master } };
    await using consul = await startConsul({ acl });
    const ask = async (method: string, path: string, body?: object): Promise<unknown> => {
      const headers = { 'X-Consul-Token': master };
      const response = await fetch(`${consul.address}/v1/${path}`, {
        method,
        headers,
        body: body ? JSON.stringify(body) : null,
      });
      const text = await response.text();
      if (!response.ok) throw new Error(text);
      return text === '' ? null : JSON.parse(text);
    };
    let token = { AccessorID: '', SecretID: '' };
    const replaceToken = async () => {
      const former = token.AccessorID;
      token = (await ask('PUT', 'acl/token', { Policies: [{ Name: 'global-management' }] })) as typeof token;
      if (former !== '') await ask('DELETE', `acl/token/${former}`);
    };
    const start = (...ids: string[]) => {
      const reread = () => Promise.resolve({ token: token.SecretID });
      const agent = new ConsulAgent({ address: consul.address, token: token.SecretID, reread });
      const backend = new ConsulBackend({ agent, owner: 'one', log: silent, resyncMs: 300 });
      const value = JSON.stringify({ Name: 'web', Check: { TTL: '1h', Status: 'passing' } });
      for (const id of ids)
        backend.want(`consul:/${id}`, { value, merge: 'min', overwrite: false, source: 'test' });
      backend.complete();
      return backend;
    };
    const catalog = () =>
      expect.poll(
        async () =>
          ((await ask('GET', 'health/checks/web')) as { ServiceID: string; Status: string }[]).map(
            ({ ServiceID, Status }) => `${ServiceID} ${Status}`,
          ),
        { timeout: 30_000 },
      );
    await eventually(replaceToken, 30_000);
    const first = start('a', 'b', 'c');
    await catalog().toEqual(['a passing', 'b passing', 'c passing']);
    await first.close('hand-over');

    await replaceToken();
    const second = start('a', 'b');
    await second.settled();
    await ask('PUT', 'agent/check/fail/service:a');
    await catalog().toEqual(['a critical', 'b passing']);

    await replaceToken();
    second.want('consul:/b', null);
    await catalog().toEqual(['a critical']);
    await second.close('withdraw');
    await catalog().toEqual([]);
  }, 90_000);
});
