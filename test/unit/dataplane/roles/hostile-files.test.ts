/**
 * A compromised role can put anything into the directories that it can write to. That must harm nothing but
 * its own volume.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { readDataOwner } from '../../../../src/cluster/members/etcd-log.js';
import { archiveMemberData } from '../../../../src/cluster/members/member-identity.js';
import type { Ctx } from '../../../../src/context.js';
import { makeDirectories } from '../../../../src/dataplane/directories.js';
import { createHostPaths, type HostPaths } from '../../../../src/dataplane/host-paths.js';
import { askRole, hold } from '../../../../src/dataplane/roles/role-client.js';
import { createRoleObserver, writeSpec } from '../../../../src/dataplane/roles/role-directory.js';
import { idleBytes } from '../../../../src/dataplane/pools/file/usage.js';
import { recordLost } from '../../../../src/dataplane/vsm/served-record.js';
import { createLog } from '../../../../src/log.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
const NAME = 'openebs-target-v1';
const spec = { lines: [], secrets: { key: 'secret' } };
const status = { role: 'initiator', state: 'ready', error: '', generation: '', image: '' };

let root: string;
let paths: HostPaths;
let role: string;

const sh = (script: string) => execFileSync('sh', ['-ec', script], { cwd: role, encoding: 'utf8' }).trim();

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'hostile-'));
  paths = createHostPaths(root, '/mnt');
  role = paths.view(paths.container(NAME));
  mkdirSync(role, { recursive: true });
  sh('echo victim >../../victim');
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

/** Listens in the directory of the role, and gives each caller this answer. Returns the requests. */
async function listen(name: string, answer: string): Promise<string[]> {
  const requests: string[] = [];
  const server = net.createServer((socket) => {
    socket.on('error', () => undefined);
    socket.on('data', (request) => {
      requests.push(String(request));
      socket.write(answer);
    });
  });
  await once(server.listen(join(role, name)), 'listening');
  onTestFinished(() => {
    server.close();
  });
  return requests;
}

it.each(['ln -s ../../victim', 'ln -s /dev/zero', 'mkfifo', 'mkdir'])(
  'the plugin neither reads nor writes what "%s" has made',
  async (command) => {
    sh(`${command} served; ${command} spec`);
    const roles = createRoleObserver(paths, new Set());
    const refusal = `${NAME}/served below /var/lib/openebs is not a regular file`;
    await expect(recordLost(paths, 'v1', 'account')).rejects.toThrow(refusal);
    await expect(roles.readRoleFile(NAME, 'served')).rejects.toThrow(refusal);
    await expect(roles.observe(ctx, NAME)).rejects.toThrow('is not a regular file');
    expect(sh('cat ../../victim')).toBe('victim');
  },
);

it.each(['rm spec; truncate -s 100G spec', 'truncate -s 100G huge', 'touch $(seq 100)'])(
  'the spec is written again after "%s"',
  async (command) => {
    await writeSpec(role, spec, 'first');
    sh(command);
    expect(await writeSpec(role, spec, 'first')).toMatchObject({ rewritten: true });
    expect(await writeSpec(role, spec, 'first')).toMatchObject({ rewritten: false });
    expect(sh('ls')).toBe('key\nspec');
  },
);

it('a directory stops neither a new spec nor the start of the plugin, and is not entered while the role may change it', async () => {
  sh('mkdir spec.01234567.tmp; touch spec.01234567.tmp/inside');
  await makeDirectories(ctx, paths);
  await writeSpec(role, spec, 'first');
  expect(sh('ls spec.01234567.tmp')).toBe('inside');
});

it('a link in place of the control socket gets no command to another socket', async () => {
  const requests = await listen('other', `${JSON.stringify(status)}\n`);
  sh('ln -s other ctl');
  expect(await askRole(ctx, role, 'end')).toBeNull();
  expect(await hold(ctx, join(role, 'ctl'), 'device', 'hold')).toBeNull();
  expect(requests).toEqual([]);
  sh('mv other ctl');
  expect(await askRole(ctx, role, 'status')).toMatchObject({ state: 'ready' });
});

it.each([{ device: '/dev/sda' }, { file: '1:/../../other' }])(
  'a status with %o is invalid',
  async (claim) => {
    await listen('ctl', `${JSON.stringify({ ...status, ...claim })}\n`);
    await expect(askRole(ctx, role, 'status')).rejects.toThrow('invalid answer');
  },
);

it('an answer without an end is cut off', async () => {
  await listen('ctl', 'x'.repeat(2 ** 20));
  expect(await hold(ctx, join(role, 'ctl'), 'device', 'hold')).toBeNull();
});

it('an answer that arrives byte by byte gets no more time', async () => {
  const server = net.createServer((socket) => {
    socket.on('error', () => undefined);
    const bytes = setInterval(() => socket.write(' '), 10);
    socket.on('close', () => {
      clearInterval(bytes);
    });
  });
  await once(server.listen(join(role, 'ctl')), 'listening');
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => {
    vi.useRealTimers();
    server.close();
  });
  const answer = askRole(ctx, role, 'status');
  await once(server, 'connection');
  vi.advanceTimersByTime(5000);
  await expect(answer).rejects.toMatchObject({ code: 'deadline_exceeded' });
});

it.each([0, 56, 72, 4096])(
  'a superblock of xfs with nonsense and blocks of %i bytes yields a size',
  (blockBytes) => {
    const head = Buffer.alloc(4096, 0xff);
    head.write('XFSB');
    head.writeUInt32BE(blockBytes, 4);
    expect(idleBytes(head)).toBeGreaterThanOrEqual(0);
    head.writeUInt32BE(0, 84);
    expect(idleBytes(head)).toBe(0);
  },
);

it('etcd can neither block the plugin with a pipe, nor make it delete other files through a link', async () => {
  const data = paths.view(paths.etcdData);
  sh(
    `mkdir -p ${data}/member/wal; mkfifo ${data}/member/wal/0.wal; touch 1 2 3 4; ln -s ${role} ${data}/former`,
  );
  await expect(readDataOwner(data)).rejects.toThrow('is not a regular file');
  await archiveMemberData(paths);
  expect(sh('echo *')).toBe('1 2 3 4');
});
