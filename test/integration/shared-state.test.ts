import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { ensureCertificates } from '../../src/cluster/certificates/certificates.js';
import { parseConfig } from '../../src/config/config.js';
import type { Ctx } from '../../src/context.js';
import { createHostPaths } from '../../src/dataplane/host-paths.js';
import type { RoleContainers } from '../../src/dataplane/roles/role-container.js';
import { createLog } from '../../src/log.js';
import { connectState } from '../../src/app/startup/shared-state.js';
import { filesIn, startEtcd } from '../support/etcd.js';

let hostRoot: string;
let pki: string;
const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const unexpected = () =>
  Promise.reject(new Error('with an etcd of the user, the plugin must not use containers'));
const roles: RoleContainers = {
  observe: unexpected,
  ensure: unexpected,
  updateSpec: unexpected,
  recreate: unexpected,
  remove: unexpected,
  forceRemove: unexpected,
  readRoleFile: unexpected,
  list: unexpected,
  sleep: unexpected,
  isAsleep: unexpected,
  hasContainer: unexpected,
  noteForgotten: () => undefined,
};

beforeEach(async () => {
  hostRoot = mkdtempSync(join(tmpdir(), 'openebs-host-'));
  mkdirSync(join(hostRoot, 'var/lib/etcd-of-mine'), { recursive: true });
  mkdirSync(join(hostRoot, 'var/lib/openebs'));
  pki = join(hostRoot, 'var/lib/etcd-of-mine/pki');
  await ensureCertificates(pki, { addresses: [] });
});

afterEach(() => {
  rmSync(hostRoot, { recursive: true });
});

function connect(settings: Record<string, string>, more: Partial<RoleContainers> = {}) {
  const paths = createHostPaths(hostRoot, '/mnt/none');
  return connectState(ctx, parseConfig(settings), {
    paths,
    roles: { ...roles, ...more },
    image: 'none',
    cluster: 'test',
  });
}

const hostPath = (file: string) => file.slice(hostRoot.length);

describe('an etcd of the user', () => {
  it('with mutual TLS is used with the certificate files from the settings', async () => {
    await using etcd = await startEtcd({ tls: filesIn(pki, 'server') });
    const { ca, certificate, key } = filesIn(pki, 'client');
    const { state, ensureAvailable: ensureEtcd } = await connect({
      ETCD_ENDPOINTS: etcd.endpoint,
      ETCD_CA_FILE: hostPath(ca),
      ETCD_CERT_FILE: hostPath(certificate),
      ETCD_KEY_FILE: hostPath(key),
    });
    await ensureEtcd(ctx);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/x', value: 'nonce-1' }] });
    expect((await state.get(ctx, '/openebs/x'))?.value).toBe('nonce-1');
    await state.close();
    // The plugin has created no etcd of its own: no data, no certificate, and no container (the fake `roles`
    // reject every call).
    expect(readdirSync(join(hostRoot, 'var/lib/openebs'))).toEqual(['kept-in.json']);
  });

  it('with user and password is used with the password from its file', async () => {
    await using etcd = await startEtcd();
    await etcd.admin('auth/user/add', { name: 'root', password: 'pa55-word' });
    await etcd.admin('auth/role/add', { name: 'root' });
    await etcd.admin('auth/user/grant', { user: 'root', role: 'root' });
    await etcd.admin('auth/enable', {});
    const file = join(hostRoot, 'var/lib/etcd-of-mine/password');
    writeFileSync(file, 'pa55-word\n', { mode: 0o600 });
    const settings = { ETCD_ENDPOINTS: etcd.endpoint, ETCD_USER: 'root', ETCD_PASSWORD_FILE: hostPath(file) };
    const { state } = await connect(settings);
    await state.transact(ctx, { if: [], then: [{ put: '/openebs/x', value: 'nonce-2' }] });
    expect((await state.get(ctx, '/openebs/x'))?.value).toBe('nonce-2');
    await state.close();

    writeFileSync(file, 'wrong\n');
    const other = await connect(settings);
    await expect(other.state.get(ctx, '/openebs/x')).rejects.toThrow(/root|password|user/i);
    await other.state.close();
  });

  it('with a missing certificate file causes an error that names the path from the settings', async () => {
    await expect(
      connect({ ETCD_ENDPOINTS: 'https://127.0.0.1:1', ETCD_CA_FILE: '/var/lib/nowhere/ca.crt' }),
    ).rejects.toThrow('/var/lib/nowhere/ca.crt');
  });
});

describe('CLUSTER=none', () => {
  const absent = { present: false, specHash: null, settings: new Map<string, string>(), status: null };

  it('needs no etcd, and keeps its state after a restart', async () => {
    const observe = () => Promise.resolve(absent);
    const first = await connect({ CLUSTER: 'none' }, { observe });
    await first.ensureAvailable(ctx);
    expect(first.location).toEqual({ none: true, own: false, endpoints: [] });
    await first.state.transact(ctx, { if: [], then: [{ put: '/openebs/x', value: '1' }] });
    await first.state.close();
    const second = await connect({ CLUSTER: 'none' }, { observe });
    expect(await second.state.get(ctx, '/openebs/x')).toMatchObject({ value: '1' });
    await second.state.close();
    expect(readdirSync(join(hostRoot, 'var/lib/openebs')).sort()).toEqual(['kept-in.json', 'local']);
  });

  it('removes the old etcd container if etcd has no volumes', async () => {
    const removed: string[] = [];
    const { state, ensureAvailable: ensureEtcd } = await connect(
      { CLUSTER: 'none' },
      {
        observe: () => Promise.resolve({ ...absent, present: true }),
        remove: (_ctx, name) => {
          removed.push(name);
          return Promise.resolve();
        },
      },
    );
    await ensureEtcd(ctx);
    await state.close();
    expect(removed).toEqual(['openebs-etcd']);
  });

  it('is refused while it is unknown whether the old etcd contains volumes', async () => {
    writeFileSync(join(hostRoot, 'var/lib/openebs/kept-in.json'), '{"cluster":"etcd"}');
    const { state, ensureAvailable: ensureEtcd } = await connect({ CLUSTER: 'none' });
    for (const call of [
      ensureEtcd(ctx),
      state.get(ctx, '/openebs/x'),
      state.transact(ctx, { if: [], then: [] }),
      state.lease(ctx, 5000),
    ]) {
      await expect(call).rejects.toThrow(
        'volumes may be recorded in etcd, where the plugin cannot find them',
      );
    }
  });
});
