import { mkdirSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import type { RoleContainer, RoleContainers } from '../../../src/dataplane/roles/role-container.js';
import { createRoleObserver } from '../../../src/dataplane/roles/role-directory.js';
import { backingFile } from '../../../src/dataplane/pools/file/layout.js';
import { createTargets } from '../../../src/dataplane/vsm/container-targets.js';
import type { TargetSpec } from '../../../src/dataplane/vsm/targets.js';
import { createLog } from '../../../src/log.js';

const notUsed = () => Promise.reject(new Error('not used'));
const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

const specOf = (epoch: number | null): TargetSpec => ({
  volume: 'db',
  volumeId: 'vdb0000000',
  pool: 'default',
  sizeBytes: 2 ** 30,
  iqn: 'iqn.2016-09.com.openebs:vdb0000000',
  address: '127.0.0.1',
  port: 13_260,
  admit:
    epoch === null
      ? null
      : { initiatorIqn: 'iqn.node', chapUser: `vdb-${String(epoch)}`, chapSecret: 's3cr3t', epoch },
  isDirect: false,
  isLocal: false,
  generation: 1,
  isThick: false,
});

/** Fake role containers that only keep the last spec. */
function start(current = false, served: string | null = null) {
  let written: string | null = null;
  const write = ({ spec }: RoleContainer) => {
    written = spec.lines.map(([key, value]) => `${key} ${value}\n`).join('');
    return Promise.resolve({ role: 'target', state: 'ready', error: '', specHash: '' });
  };
  const roles = {
    ensure: (_ctx: Ctx, wanted: RoleContainer) => write(wanted),
    recreate: (_ctx: Ctx, wanted: RoleContainer) => write(wanted),
    readRoleFile: (_name: string, file: string) => Promise.resolve(file === 'served' ? served : written),
    observe: () => Promise.resolve({ status: null }),
    // Targets call no other method. A missing one would throw.
  } as unknown as RoleContainers;
  const root = mkdtempSync(join(tmpdir(), 'target-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const paths = createHostPaths(root, '/mnt');
  const file = paths.view(backingFile(paths, specOf(null)));
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, '');
  truncateSync(file, specOf(null).sizeBytes);
  const targets = createTargets({
    roles,
    paths,
    mounter: { fileOf: notUsed },
    image: 'image',
    cluster: 'c',
    drainSeconds: 1,
    bootId: 'this-boot',
    recordsAreCurrent: () => current,
  });
  return { targets, written: () => written };
}

it('a target accepts a later epoch, and the same epoch again', async () => {
  const { targets, written } = start();
  for (const epoch of [null, 1, 1, null, 2, 3]) await targets.ensure(ctx, specOf(epoch));
  expect(written()).toContain('secret-3');
});

it('a target knows that the plugin writes to the file of a thick volume', async () => {
  const { targets, written } = start();
  await targets.ensure(ctx, specOf(1));
  expect(written()).not.toContain('thick');
  await targets.ensure(ctx, { ...specOf(1), isThick: true });
  expect(written()).toContain('thick yes\n');
});

it('a target rejects an earlier epoch that comes from cached records', async () => {
  const { targets, written } = start();
  await targets.ensure(ctx, specOf(10));
  for (const serve of [() => targets.ensure(ctx, specOf(9)), () => targets.recreate(ctx, specOf(9))]) {
    await expect(serve()).rejects.toMatchObject({
      code: 'unavailable',
      message: expect.stringMatching(
        /too old for volume db \(the copy has attachment number 9, the latest is number 10\)/,
      ) as string,
    });
  }
  expect(written()).toContain('secret-10');
});

it('a target accepts an earlier epoch from etcd, for example after a restore', async () => {
  const { targets, written } = start(true);
  await targets.ensure(ctx, specOf(10));
  await targets.ensure(ctx, specOf(4));
  expect(written()).toContain('secret-4');
});

it.each([
  { renewable: 'at once', image: 'image', forgotten: true, backingBytes: 1, initiators: ['iqn.node'] },
  { renewable: 'no', image: 'image', forgotten: true, backingBytes: null, initiators: [] },
  { renewable: 'no', image: 'image', forgotten: false, backingBytes: 1, initiators: [] },
  { renewable: 'when unused', image: 'older', forgotten: false, backingBytes: 1, initiators: [] },
  { renewable: 'no', image: 'older', forgotten: false, backingBytes: 1, initiators: ['iqn.node'] },
  { renewable: 'at once', image: 'older', forgotten: true, backingBytes: 1, initiators: [] },
])(
  'a target can be recreated: $renewable (image: $image, unknown to the engine: $forgotten)',
  ({ renewable, forgotten, backingBytes, ...rest }) => {
    const status = { role: 'target', state: 'ready' as const, error: '', specHash: 'g', ...rest };
    const observed = {
      present: true,
      specHash: 'g',
      settings: new Map<string, string>(),
      status,
      lostAccount: null,
      lastAccount: null,
      asleep: 'no' as const,
    };
    expect(start().targets.canRecreate({ ...observed, forgotten, backingBytes })).toBe(renewable);
  },
);

it('a target with another file than the pool is recreated at once', () => {
  const status = { role: 'target', state: 'error' as const, error: '', specHash: 'g', image: 'image' };
  const observed = { present: true, specHash: 'g', settings: new Map<string, string>(), status };
  const file = {
    backingBytes: 1,
    hasOtherFile: true,
    lostAccount: null,
    lastAccount: null,
    asleep: 'no' as const,
  };
  expect(start().targets.canRecreate({ ...observed, ...file })).toBe('at once');
  // Without its file, the target has the only copy of what its initiator wrote.
  const inUse = { ...observed, status: { ...status, file: '', admitted: 'iqn.a' } };
  expect(start().targets.canRecreate({ ...inUse, ...file })).toBe('no');
});

it.each([
  { served: null, lostAccount: null, lastAccount: '' },
  { served: 'v1-3 this-boot 131\n', lostAccount: null, lastAccount: 'v1-3' },
  { served: 'v1-3 earlier-boot 131\n', lostAccount: 'v1-3', lastAccount: 'v1-3' },
  { served: 'v1-3 lost\n', lostAccount: 'v1-3', lastAccount: 'v1-3' },
  { served: 'v1-3 this-b', lostAccount: null, lastAccount: null },
  { served: '- v1-3 131 1700000000\n', lostAccount: null, lastAccount: 'v1-3' },
  { served: '- none\n', lostAccount: null, lastAccount: 'none' },
  { served: '', lostAccount: null, lastAccount: null },
])(
  'the account with lost writes is $lostAccount if the last note of the target is $served',
  async ({ served, lostAccount, lastAccount }) => {
    const observed = await start(false, served).targets.observe(ctx, {
      pool: 'default',
      volumeId: 'v111111111',
    });
    expect(observed).toMatchObject({ lostAccount, lastAccount });
  },
);

it('an unreadable note says nothing, and an unreadable spec is an error: neither means that no host has used the volume', async () => {
  const root = mkdtempSync(join(tmpdir(), 'target-'));
  const paths = createHostPaths(root, '/mnt');
  const directory = paths.view(paths.container('openebs-target-v111111111'));
  const targets = createTargets({
    roles: createRoleObserver(paths, new Set()) as RoleContainers,
    paths,
    image: 'image',
    cluster: 'c',
    drainSeconds: 1,
    bootId: 'boot',
    mounter: { fileOf: notUsed },
    recordsAreCurrent: () => true,
  });
  expect(await targets.observe(ctx, { pool: 'default', volumeId: 'v111111111' })).toMatchObject({
    lastAccount: '',
  });
  expect(await targets.readAdmission('v111111111')).toBeNull();
  // A directory in place of a file cannot be read, not even by root.
  mkdirSync(join(directory, 'served'), { recursive: true });
  expect(await targets.observe(ctx, { pool: 'default', volumeId: 'v111111111' })).toMatchObject({
    lostAccount: null,
    lastAccount: null,
  });
  mkdirSync(join(directory, 'spec'));
  await expect(targets.readAdmission('v111111111')).rejects.toThrow('cannot read');
  rmSync(root, { recursive: true });
});
