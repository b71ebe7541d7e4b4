import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { rejectLostState } from '../../../../src/app/startup/lost-state.js';
import { makeDirectories } from '../../../../src/dataplane/directories.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';
import { createLog } from '../../../../src/log.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let root: string;
let home: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'openebs-lost-state-'));
  home = join(root, 'var/lib/openebs');
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

async function begin(...containers: string[]): Promise<void> {
  const paths = createHostPaths(root, join(root, 'mnt'));
  await makeDirectories(ctx, paths);
  const booked = new Map(containers.map((name) => [name, { volume: '', runs: false }]));
  await rejectLostState(ctx, paths, { ownContainers: () => Promise.resolve(booked) });
}

const refusal =
  '/var/lib/openebs contains no data of the plugin, but this host has containers of the plugin (openebs-etcd)';

describe('the plugin on a host that has containers of the plugin', () => {
  it('does not start if it has just created its state directory', async () => {
    await expect(begin('openebs-etcd')).rejects.toThrow(refusal);
  });

  it.each(['lost+found', 'pools/fast', 'away/cache', '.Trash-0'])(
    'does not start if the state directory contains only %s',
    async (name) => {
      mkdirSync(join(home, name), { recursive: true });
      await expect(begin('openebs-etcd')).rejects.toThrow(refusal);
    },
  );

  it.each([
    'node.json',
    'kept-in.json',
    'membership.json',
    'transition.json',
    'finished-teardown.json',
    'etcd-incarnation.json',
    'etcd/member',
    'cache/records.json',
    'containers/openebs-etcd',
    'certificates/ca.crt',
    'local/head',
    'state-backups/newest',
  ])('starts if the state directory contains %s', async (name) => {
    const isFile = /\.(json|crt)$/.test(name);
    mkdirSync(isFile ? join(home, name, '..') : join(home, name), { recursive: true });
    if (isFile) writeFileSync(join(home, name), '{}');
    await begin('openebs-etcd');
  });
});

it('the plugin always starts on a host without containers of the plugin', async () => {
  mkdirSync(join(home, 'lost+found'), { recursive: true });
  await begin();
});
