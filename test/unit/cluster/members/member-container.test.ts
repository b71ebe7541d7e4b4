import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import {
  MemberContainer,
  type MemberContainerDeps,
} from '../../../../src/cluster/members/member-container.js';
import {
  ensureOwnEtcd,
  type EtcdContainerOptions,
  runMember,
  type RestartPermission,
} from '../../../../src/cluster/members/etcd-container.js';
import type { Ctx } from '../../../../src/context.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import type { RoleStatus } from '../../../../src/dataplane/roles/role-client.js';
import type { RoleContainer, RoleContainers } from '../../../../src/dataplane/roles/role-container.js';
import { AppError } from '../../../../src/errors.js';
import { createLog } from '../../../../src/log.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const certificates = {
  ca: Buffer.from('the authority'),
  server: { certificate: Buffer.from('server certificate'), key: Buffer.from('server key') },
  peer: { certificate: Buffer.from('peer certificate'), key: Buffer.from('peer key') },
};
let root: string;
let asked: RoleContainer[];
let failing: AppError | null;
let renewed: number;
/** Image and state of the running container. */
let image: string;
let state: RoleStatus['state'];
/** Whether the engine reports that container as exited although it runs. */
let forgotten: boolean;
let crash: Pick<RoleStatus, 'crashes' | 'fatal'>;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'own-etcd-'));
  mkdirSync(join(root, 'var/lib/openebs'), { recursive: true });
  asked = [];
  failing = null;
  renewed = 0;
  image = 'i';
  state = 'ready';
  forgotten = false;
  crash = {};
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

function ensure(): Promise<boolean> {
  return ensureOwnEtcd(ctx, options(null));
}

/** Runs the member of a host that others can join. */
function run(permission: RestartPermission, ca = certificates.ca, address = '10.0.0.1'): Promise<boolean> {
  const identity = { token: 't', formed: true, name: 'openebs' };
  return runMember(ctx, { ...options(address), certificates: { ...certificates, ca } }, identity, permission);
}

function options(advertise: string | null): EtcdContainerOptions {
  const status = () => ({ role: 'etcd', state, error: '', specHash: 'g', image, ...crash });
  const roles: Pick<RoleContainers, 'observe' | 'ensure' | 'recreate' | 'readRoleFile'> = {
    readRoleFile: (_name, file) => Promise.resolve(asked.at(-1)?.spec.secrets[file] ?? null),
    observe: () =>
      Promise.resolve({ present: true, specHash: 'g', settings: new Map(), status: status(), forgotten }),
    ensure: (_ctx, wanted) => {
      asked.push(wanted);
      return failing ? Promise.reject(failing) : Promise.resolve(status());
    },
    recreate: () => {
      renewed += 1;
      image = 'i';
      forgotten = false;
      return Promise.resolve(status());
    },
  };
  const paths = createHostPaths(root, '/mnt');
  const targetPorts = { first: 13_260, last: 13_300 };
  return {
    roles: roles as RoleContainers,
    paths,
    image: 'i',
    cluster: 'c',
    port: 23_790,
    targetPorts,
    advertise,
    certificates,
  };
}

const formed = () => asked.map(({ spec }) => new Map(spec.lines).get('formed'));
const configuration = (wanted: RoleContainer | undefined) =>
  JSON.parse(wanted?.spec.secrets['etcd.json'] ?? '{}') as Record<string, unknown>;
const token = (wanted: RoleContainer) => configuration(wanted)['initial-cluster-token'];
const incarnation = () => join(root, 'var/lib/openebs/etcd-incarnation.json');
const createData = () => mkdirSync(join(root, 'var/lib/openebs/etcd/member'), { recursive: true });

describe('the etcd container', () => {
  it('starts as a new member only once', async () => {
    await ensure();
    expect(formed()).toEqual(['no', 'yes']);
    createData();
    await ensure();
    expect(formed()).toEqual(['no', 'yes', 'yes']);
    expect(new Set(asked.map(token)).size).toBe(1);
  });

  it('starts as a new member again, with the same token, if the first start failed', async () => {
    failing = new AppError('deadline_exceeded', 'etcd does not answer');
    await expect(ensure()).rejects.toThrow('etcd does not answer');
    failing = null;
    await ensure();
    expect(formed()).toEqual(['no', 'no', 'yes']);
    expect(new Set(asked.map(token)).size).toBe(1);
  });

  it('does not start as a new member after it has lost its data', async () => {
    await ensure();
    asked = [];
    await ensure();
    expect(formed()).toEqual(['yes']);
  });

  it('is recreated once if its image is outdated', async () => {
    await ensure();
    image = 'older';
    await ensure();
    await ensure();
    expect(renewed).toBe(1);
  });

  it('is recreated once if the engine reports it as exited although it runs', async () => {
    await ensure();
    forgotten = true;
    await ensure();
    await ensure();
    expect(renewed).toBe(1);
  });

  it.each([
    ['with an outdated image', () => (image = 'older')],
    ['that the engine reports as exited', () => (forgotten = true)],
  ])('%s keeps running in a cluster until it may restart', async (_what, happens) => {
    expect(await run('must wait')).toBe(true);
    happens();
    asked = asked.slice(-1);
    expect(await run('must wait')).toBe(false);
    expect(renewed).toBe(0);
    expect(asked.length).toBe(1);
    expect(await run('may restart')).toBe(true);
    expect(renewed).toBe(1);
    expect(await run('must wait')).toBe(true);
  });

  it('with outdated authorities keeps running in a cluster until it may restart', async () => {
    const both = Buffer.from('two authorities');
    await run('may restart');
    expect(await run('must wait', both)).toBe(false);
    expect(asked.length).toBe(1);
    expect(await run('may restart', both)).toBe(true);
    expect(await run('must wait', both)).toBe(true);
    expect(renewed).toBe(0);
  });

  it.each(['starting', 'error'] as const)(
    'with an outdated image and in the state "%s" is recreated at once',
    async (now) => {
      await run('may restart');
      image = 'older';
      state = now;
      expect(await run('must wait')).toBe(true);
      expect(renewed).toBe(1);
    },
  );

  it('that listens at a former address restarts at once', async () => {
    await run('may restart');
    expect(await run('must wait', certificates.ca, '10.0.0.2')).toBe(true);
    expect(configuration(asked.at(-1))['advertise-client-urls']).toBe('https://10.0.0.2:23790');
  });

  it('that has lost its configuration restarts at once', async () => {
    expect(await run('must wait')).toBe(true);
  });

  it('is not recreated while the engine stops it', async () => {
    image = 'older';
    state = 'draining';
    await run('must wait');
    expect(renewed).toBe(0);
  });

  it('does not start with data of an unknown member', async () => {
    createData();
    await expect(ensure()).rejects.toMatchObject({ code: 'conflict' });
    expect(asked).toEqual([]);
  });

  it.each(['', '{', '{"token":"","formed":true}', '{"token":"t"}'])(
    'does not start if the file with its identity is damaged: %j',
    async (content) => {
      writeFileSync(incarnation(), content);
      await expect(ensure()).rejects.toThrow(/etcd-incarnation\.json is damaged, .*: restore that file/);
      expect(readFileSync(incarnation(), 'utf8')).toBe(content);
      expect(asked).toEqual([]);
    },
  );

  it('of a host that runs alone listens on loopback only, and requires client certificates', async () => {
    await ensure();
    const found = configuration(asked[0]);
    for (const url of ['listen-client-urls', 'listen-peer-urls']) {
      expect(found[url]).toMatch(/^https:\/\/127\.0\.0\.1:\d+$/);
    }
    for (const [side, name] of [
      ['client-transport-security', 'server'],
      ['peer-transport-security', 'peer'],
    ] as const) {
      expect(found[side]).toEqual({
        'client-cert-auth': true,
        'trusted-ca-file': '/spec/ca.crt',
        'cert-file': `/spec/${name}.crt`,
        'key-file': `/spec/${name}.key`,
      });
    }
  });

  it('gets its certificates as files, but no key of the authority, and no token in its arguments', async () => {
    await ensure();
    const { spec, container } = asked[0]!;
    expect(spec.secrets).toMatchObject({
      'ca.crt': 'the authority',
      'server.crt': 'server certificate',
      'server.key': 'server key',
      'peer.crt': 'peer certificate',
      'peer.key': 'peer key',
    });
    expect(container.binds?.map(({ target }) => target)).toEqual(['/data']);
    expect(token(asked[0]!)).toMatch(/^openebs-[0-9a-f]{16}$/);
    expect(JSON.stringify([spec.lines, container])).not.toContain(String(token(asked[0]!)));
  });
});

it('blames the data for an unknown crash only if the member has answered with its image and settings', async () => {
  let isAnswering = false;
  const status = () =>
    isAnswering ? Promise.resolve({}) : Promise.reject(new AppError('unavailable', 'no answer'));
  // A new one each time, as after a restart of the plugin. The cast: `findFailure` uses nothing else.
  const findFailure = () =>
    new MemberContainer({
      ...options(null),
      members: { status },
      // The cast: the code under test uses only these members.
    } as unknown as MemberContainerDeps).findFailure(ctx);
  const isDamagedAfterCrash = async () => {
    [state, crash] = ['error', { crashes: 3, fatal: 'panic: unknown' }];
    const failure = await findFailure();
    [state, crash] = ['ready', {}];
    return failure?.isDamaged;
  };
  await ensure();
  await findFailure();
  expect(await isDamagedAfterCrash()).toBe(false);
  isAnswering = true;
  await findFailure();
  expect(await isDamagedAfterCrash()).toBe(true);
  image = 'newer';
  expect(await isDamagedAfterCrash()).toBe(false);
  image = 'i';
  await run('may restart');
  expect(await isDamagedAfterCrash()).toBe(false);
});
