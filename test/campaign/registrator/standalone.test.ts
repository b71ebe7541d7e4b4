/**
 * Runs the stand-alone registrator with a fake engine and real stores, and checks its health, metrics and
 * errors.
 */
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { ensureCertificates } from '../../../src/cluster/certificates/certificates.js';
import { createLog } from '../../../src/log.js';
import { createEtcdState } from '../../../src/cluster/state/etcd/etcd-state.js';
import { type FakeEngine, startFakeEngine, uniqueNano } from '../../fakes/engine-server.js';
import { startConsul, whyNoConsul } from '../../support/consul.js';
import { startFakeContainers } from '../../bench/fake-containers.js';
import { filesIn, startEtcd, type TestEtcd } from '../../support/etcd.js';
import { waitFor } from '../../support/exec.js';
import {
  createRegistrator,
  keyIn,
  type Registrator,
  type RegistratorProcess,
  type Settings,
} from '../../support/registrator.js';

if (whyNoConsul !== null) console.warn(`SKIPPED: ${whyNoConsul}`);

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
/** The key that the policy `objects` registers for the engine. */
const KEY = '/openebs/objects/fake/daemon/fake';

let engine: FakeEngine;
let registrator: Registrator;
let directory: string;
let secure: TestEtcd | null = null;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'openebs-alone-'));
  engine = await startFakeEngine();
  const answer = (path: string, status: number, body: unknown) => {
    engine.handle('GET', path, (_request, response) => {
      response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body));
    });
  };
  for (const path of ['/containers/json', '/images/json', '/plugins', '/networks']) answer(path, 200, []);
  answer('/volumes', 200, { Volumes: null });
  for (const path of ['/services', '/nodes', '/secrets', '/configs'])
    answer(path, 503, { message: 'This node is not a swarm manager.' });
});

afterEach(async () => {
  await registrator.end();
  await engine.close();
  await secure?.[Symbol.asyncDispose]();
  secure = null;
  rmSync(directory, { recursive: true });
});

function start(settings: Settings): Promise<RegistratorProcess> {
  registrator = createRegistrator({ DOCKER_SOCKET: engine.socketPath, POLICIES: 'objects', ...settings });
  return registrator.start();
}

async function ask({ port }: RegistratorProcess, path: string): Promise<[status: number, text: string]> {
  const response = await fetch(`http://127.0.0.1:${String(port)}${path}`);
  return [response.status, await response.text()];
}

async function waitUntilServing(alone: RegistratorProcess): Promise<void> {
  await waitFor('the registrator answers', async () => (await ask(alone, '/healthz'))[0] === 200, {
    ignoreErrors: true,
  });
}

async function waitForOutput(alone: RegistratorProcess, what: RegExp): Promise<void> {
  await waitFor(`its output matches ${String(what)}`, () => what.test(alone.output())).catch(
    (reason: unknown) => {
      throw new Error(`${String(reason)}\noutput:\n${alone.output()}`);
    },
  );
}

/** Null if the metric is missing. */
async function leaseAge(alone: RegistratorProcess): Promise<number | null> {
  const [, text] = await ask(alone, '/metrics');
  const found = /^openebs_registrations_lease_age_seconds\{backend="etcd"\} (\S+)$/m.exec(text);
  return found ? Number(found[1]) : null;
}

describe('the health of a stand-alone registrator', () => {
  it('is ok, but the registrator is not ready, while it waits for its engine', async () => {
    await using etcd = await startEtcd();
    await engine.stop();
    const alone = await start({ ETCD_ENDPOINTS: etcd.endpoint });
    await waitUntilServing(alone);
    await waitForOutput(alone, /get the ID of the Docker engine/);
    expect(await ask(alone, '/healthz')).toEqual([200, 'ok\n']);
    expect(await ask(alone, '/readyz')).toEqual([503, 'not everything is registered yet\n']);
    expect(await ask(alone, '/metrics')).toEqual([503, 'not started yet: waiting for the Docker engine\n']);
    expect(await ask(alone, '/v1/registry')).toEqual([200, '{"ready":false}']);
    await engine.listen();
    await alone.ready();
    expect(await ask(alone, '/readyz')).toEqual([200, 'ready\n']);
    expect((await keyIn(etcd, KEY))?.value).toContain('"kind":"daemon"');
  });

  it('is ok during an outage of etcd, and the registrator is ready as soon as everything is registered', async () => {
    await using etcd = await startEtcd();
    await etcd.stop();
    const alone = await start({ ETCD_ENDPOINTS: etcd.endpoint, LEASE: '10s' });
    await waitUntilServing(alone);
    await waitFor('the registrator has started', async () => (await ask(alone, '/metrics'))[0] === 200);
    expect(await ask(alone, '/readyz')).toEqual([503, 'not everything is registered yet\n']);
    expect(await ask(alone, '/healthz')).toEqual([200, 'ok\n']);
    const [, metrics] = await ask(alone, '/metrics');
    expect(metrics).toContain('openebs_registrator_ready 0');
    expect(await leaseAge(alone)).toBeNull();
    await etcd.start();
    await alone.ready();
    expect(await ask(alone, '/readyz')).toEqual([200, 'ready\n']);
    expect((await ask(alone, '/metrics'))[1]).toContain('openebs_registrator_ready 1');
    // The lease of 10 s is renewed after each third of its time.
    expect(await leaseAge(alone)).toBeLessThan(5);

    etcd.kill('SIGSTOP');
    await waitFor('the age of its lease is above 5 s', async () => ((await leaseAge(alone)) ?? 0) > 5);
    expect(await ask(alone, '/readyz')).toEqual([200, 'ready\n']);
    expect(await ask(alone, '/healthz')).toEqual([200, 'ok\n']);
    etcd.kill('SIGCONT');
    await waitFor('keepalives are answered again', async () => ((await leaseAge(alone)) ?? 9) < 4);
  });
});

describe('a stand-alone registrator that uses an etcd with TLS', () => {
  async function startSecure(): Promise<{ etcd: TestEtcd; settings: Settings; other: Settings }> {
    const [made, foreign] = await Promise.all(
      ['own', 'foreign'].map((name) => ensureCertificates(join(directory, name), { addresses: [] })),
    );
    const files = filesIn(join(directory, 'own'), 'server');
    const etcd = await startEtcd({ tls: files });
    secure = etcd;
    const write = (name: string, content: string | Buffer) => {
      writeFileSync(join(directory, name), content);
      return join(directory, name);
    };
    const clientOf = (name: string, client: { certificate: Buffer; key: Buffer }) => ({
      ETCD_CERT_FILE: write(`${name}.pem`, client.certificate),
      ETCD_KEY_FILE: write(`${name}.key`, client.key),
    });
    const common = { ETCD_ENDPOINTS: etcd.endpoint, ETCD_CA_FILE: files.ca };
    return {
      etcd,
      settings: { ...common, ...clientOf('client', made!.client) },
      other: { ...common, ...clientOf('other', foreign!.client) },
    };
  }

  it('registers the engine with a valid client certificate, also if that replaces another one later', async () => {
    const { etcd, settings, other } = await startSecure();
    const alone = await start(other);
    await waitForOutput(alone, /TLS connection fails/);
    for (const name of ['ETCD_CERT_FILE', 'ETCD_KEY_FILE']) copyFileSync(settings[name]!, other[name]!);
    await alone.ready();
    const made = await ensureCertificates(join(directory, 'own'), { addresses: [] });
    const state = createEtcdState({
      endpoints: [etcd.endpoint],
      log: ctx.log,
      tls: { ca: made.ca, ...made.client },
    });
    expect((await state.get(ctx, KEY))?.value).toContain('"kind":"daemon"');
    await state.close();
  });

  it('reports a missing client certificate, and one of another authority', async () => {
    const { settings, other } = await startSecure();
    for (const wrong of [{ ...settings, ETCD_CERT_FILE: '', ETCD_KEY_FILE: '' }, other]) {
      const alone = await start(wrong);
      await waitForOutput(alone, /TLS connection fails \(.*\): check that CA, client certificate/);
      expect(await ask(alone, '/readyz')).toEqual([503, 'not everything is registered yet\n']);
      await registrator.end();
    }
  });

  it('exits with an error that names a missing certificate file', async () => {
    const missing = join(directory, 'missing.pem');
    const alone = await start({ ETCD_ENDPOINTS: 'https://127.0.0.1:1', ETCD_CA_FILE: missing });
    expect((await alone.ended).code).toBe(64);
    expect(alone.output()).toContain(`cannot read ${missing}`);
  });
});

describe('a stand-alone registrator that uses an etcd with passwords', () => {
  it('registers the engine with the right password, and reports a wrong or missing one', async () => {
    await using etcd = await startEtcd();
    for (const [path, body] of [
      ['auth/role/add', { name: 'root' }],
      ['auth/user/add', { name: 'root', password: 'pa55-word' }],
      ['auth/user/grant', { user: 'root', role: 'root' }],
      ['auth/role/add', { name: 'registrator' }],
      ...['/openebs/', '/own/'].map((prefix) => ['auth/role/grant', grant('registrator', prefix)] as const),
      ['auth/user/add', { name: 'registrator', password: 'right' }],
      ['auth/user/grant', { user: 'registrator', role: 'registrator' }],
      ['auth/enable', {}],
    ] as const)
      await etcd.admin(path, body);
    const password = (name: string, text: string) => {
      writeFileSync(join(directory, name), `${text}\n`);
      return { ETCD_USER: 'registrator', ETCD_PASSWORD_FILE: join(directory, name) };
    };
    const settings = { ETCD_ENDPOINTS: etcd.endpoint };
    const wrong = await start({ ...settings, ...password('wrong', 'wrong') });
    await waitForOutput(wrong, /refuses the password of user registrator/);
    expect(await ask(wrong, '/readyz')).toEqual([503, 'not everything is registered yet\n']);
    expect(wrong.output()).not.toContain('"wrong"');
    password('wrong', 'right');
    await wrong.ready();
    await registrator.end();

    const nobody = await start(settings);
    await waitForOutput(nobody, /requires a login: set an etcd user name and password/);
    await registrator.end();

    const right = await start({ ...settings, ...password('right', 'right') });
    await right.ready();
    const auth = { username: 'root', password: 'pa55-word' };
    const state = createEtcdState({ endpoints: [etcd.endpoint], log: ctx.log, auth });
    expect((await state.get(ctx, KEY))?.value).toContain('"kind":"daemon"');
    await state.close();
  });

  function grant(name: string, prefix: string) {
    const encode = (text: string) => Buffer.from(text).toString('base64');
    const end = `${prefix.slice(0, -1)}0`;
    const perm = { permType: 'READWRITE', key: encode(prefix), range_end: encode(end) };
    return { name, perm };
  }
});

describe.skipIf(whyNoConsul !== null)('a stand-alone registrator that uses a Consul agent', () => {
  it('is not ready while Consul refuses its token, and finds a new one in the file', async () => {
    const master = '7c1e1d47-1f9b-4d5c-a1a2-3b7c0d1e2f30';
    await using consul = await startConsul({
      acl: { enabled: true, default_policy: 'deny', tokens: { master, agent: master } },
    });
    const world = await startFakeContainers(1);
    const file = join(directory, 'token');
    writeFileSync(file, master);
    registrator = createRegistrator({
      DOCKER_SOCKET: world.engine.socketPath,
      CONSUL_ADDRESS: consul.address,
      CONSUL_TOKEN_FILE: file,
    });
    const alone = await registrator.start();
    await alone.ready();
    writeFileSync(file, master.replace('7c', '00'));
    world.engine.emit(world.event('start', world.add()));
    await expect
      .poll(() => ask(alone, '/readyz'), { timeout: 30_000 })
      .toEqual([503, expect.stringContaining('ACL not found')]);
    expect(await alone.stats()).toMatchObject({ problems: [{ object: 'consul' }] });
    writeFileSync(file, `${master}\n`);
    await expect.poll(() => ask(alone, '/readyz'), { timeout: 30_000 }).toEqual([200, 'ready\n']);
    await world.engine.close();
  });

  it('shows and registers services, and only needs the address of the agent', async () => {
    await using consul = await startConsul();
    const { engine: host } = await startFakeContainers(2);
    registrator = createRegistrator({ DOCKER_SOCKET: host.socketPath, CONSUL_ADDRESS: consul.address });
    const dryRun = async (...more: string[]) => {
      const { code, stdout, stderr } = await registrator.run(['--dry-run', ...more]);
      return { code, shown: stdout.trimEnd().split('\n'), stderr };
    };
    const before = await dryRun();
    expect(before, before.stderr).toMatchObject({ code: 0 });
    const summary = before.shown.pop();
    expect(summary).toBe(
      '2 to create, 0 to change, 0 to remove, 0 not written, because they belong to other programs; 0 up to date',
    );
    const ids = before.shown.map((line) => /^\+ consul:\/(\S+) = \{"Name":/.exec(line)?.[1] ?? line);
    expect(await consul.services()).toEqual({});

    // Another registrator may have left this service.
    await consul.api('PUT', '/v1/agent/service/register', { ID: ids[0], Name: 'old', Port: 1 });
    expect((await dryRun()).shown.filter((line) => line.startsWith('!'))).toEqual([
      `! consul:/${ids[0]!} = {"Name":"old","Tags":[],"Port":1,"Address":""}`,
    ]);
    await consul.api('PUT', `/v1/agent/service/deregister/${ids[0]!}`);

    const running = await registrator.start();
    await running.ready();
    expect(Object.keys(await consul.services()).toSorted()).toEqual(ids.toSorted());
    expect((await dryRun()).shown).toEqual([expect.stringContaining('2 up to date')]);
    expect((await dryRun('--instance', 'other')).shown.filter((line) => line.startsWith('!'))).toHaveLength(
      2,
    );

    await running.stop();
    registrator.policies.write('services.json', '{"tags":');
    const broken = await registrator.start();
    await waitForOutput(broken, /policy not loaded; it registers nothing/);
    await broken.ready();
    expect(await ask(broken, '/readyz')).toEqual([503, expect.stringMatching(/^services\/services: .*JSON/)]);
    expect(Object.keys(await consul.services()).toSorted()).toEqual(ids.toSorted());
    await consul.stop();
    const away = await dryRun();
    expect(away).toMatchObject({ code: 1, stderr: expect.stringContaining('Consul at http') as string });
    await host.close();
  });

  it('shows a removal in a dry run also if a container changes during its start', async () => {
    await using consul = await startConsul();
    await consul.api('PUT', '/v1/agent/service/register', { ID: 'host:gone:80', Name: 'old', Port: 1 });
    const container = { Id: 'one', Name: '/web', Config: {}, State: { Running: true } };
    const events = ['update'];
    engine.handle('GET', '/containers/json', (_request, response) =>
      response.end(JSON.stringify([container])),
    );
    engine.handle('GET', '/containers/one/json', (_request, response) => {
      for (const Action of events.splice(0))
        engine.emit({
          Type: 'container',
          Action,
          Actor: { ID: 'one', Attributes: {} },
          timeNano: uniqueNano(),
        });
      setTimeout(() => response.end(JSON.stringify(container)), 500);
    });
    registrator = createRegistrator({
      DOCKER_SOCKET: engine.socketPath,
      CONSUL_ADDRESS: consul.address,
      CONSUL_TAKE_OVER: 'yes',
      HOST_NAME: 'host',
    });
    expect((await registrator.run(['--dry-run'])).stdout).toContain('- consul:/host:gone:80');
  });

  it('registers services with the right token, and reports a wrong one', async () => {
    const token = '7c1e1d47-1f9b-4d5c-a1a2-3b7c0d1e2f30';
    const acl = { enabled: true, default_policy: 'deny', tokens: { master: token, agent: token } };
    await using consul = await startConsul({ acl });
    const services = async () => {
      const headers = { 'X-Consul-Token': token };
      const response = await fetch(`${consul.address}/v1/agent/services`, { headers });
      return Object.keys((await response.json()) as object);
    };
    const startWith = async (name: string, text: string) => {
      writeFileSync(join(directory, name), text);
      const started = await start({
        ETCD_ENDPOINTS: 'none',
        CONSUL_ADDRESS: consul.address,
        CONSUL_TOKEN_FILE: join(directory, name),
      });
      registrator.policies.write(
        'own.js',
        'export const daemon = ({ name }) => ({ ["consul:/" + name]: { Name: name } });',
      );
      return started;
    };
    const denied = await startWith('wrong', '00000000-1f9b-4d5c-a1a2-3b7c0d1e2f30');
    await waitForOutput(denied, /ACL not found|Permission denied/);
    expect(await services()).toEqual([]);
    await registrator.end();

    await startWith('right', token);
    await waitFor('the service is registered', async () => (await services()).includes('fake'));
  });
});
