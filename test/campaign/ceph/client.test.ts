/** The real role of the Ceph client against a real Ceph, without Docker. */
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import {
  CEPH_ERRNO,
  CephError,
  type CephPool,
  imageSpec,
  poolArguments,
} from '../../../src/dataplane/pools/ceph/client/ceph.js';
import { canWrite } from '../../../src/dataplane/pools/ceph/client/write-test.js';
import { createLog } from '../../../src/log.js';
import { type LocalCephClient, startLocalCeph } from '../../support/ceph-client.js';
import { type LabCeph, RBD_POOL, startCeph } from '../../support/ceph.js';
import { waitFor } from '../../support/exec.js';

const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };
let server: LabCeph;
let ceph: LocalCephClient;
let pool: CephPool;
/** Nothing listens at its monitor's address, so a client tries for minutes. */
let silent: CephPool;

beforeAll(async () => {
  server = await startCeph();
  const { fsid, login, monitors } = server;
  pool = {
    name: 'ceph',
    fsid,
    monitors: [monitors],
    user: login.user,
    key: login.secret,
    rbdPool: RBD_POOL,
    namespace: '',
  };
  silent = { ...pool, name: 'silent', monitors: [`${server.address}:9`] };
  ceph = await startLocalCeph(server.network, () => [pool]);
});

afterAll(async () => {
  await ceph.close();
  await server.close();
});

/** A file in /proc of each process whose arguments contain this word. */
function ofProcesses(word: string, file: 'cmdline' | 'environ'): string[] {
  return readdirSync('/proc').flatMap((pid) => {
    try {
      const isMeant = readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(word);
      return isMeant ? [readFileSync(`/proc/${pid}/${file}`, 'utf8')] : [];
    } catch {
      return [];
    }
  });
}

const keyFiles = () =>
  readdirSync(`/proc/${String(ceph.pid)}/root/run`).filter((name) => name.startsWith('program-'));

test('rbd succeeds, and fails with the number of its error', async () => {
  const create = ['create', '--size', '8M', imageSpec(pool, 'one')];
  await ceph.rbd(ctx, pool, create);
  expect(await ceph.rbd(ctx, pool, ['ls', ...poolArguments(pool)])).toContain('one\n');
  await expect(ceph.rbd(ctx, pool, create)).rejects.toMatchObject({
    code: 'conflict',
    errno: CEPH_ERRNO.EEXIST,
  });
  await expect(ceph.rbd(ctx, pool, ['info', imageSpec(pool, 'none')])).rejects.toMatchObject({
    code: 'not_found',
  });
});

test('the error of a crash has its cause, and lets operations retry', async () => {
  // The thread `ms_dispatch` starts after the handler of crashes is in place.
  const script =
    'rbd ls & until grep -qs ms_dispatch /proc/$!/task/*/comm; do :; done; kill -ABRT $!; wait $!';
  expect(new CephError(silent, await ceph.run(ctx, silent, ['sh', '-c', script]))).toMatchObject({
    code: 'unavailable',
    message: expect.stringContaining('has crashed (Caught signal (Aborted))') as string,
  });
});

test('input and output are binary', async () => {
  const input = randomBytes(2 ** 20);
  await ceph.rbd(ctx, pool, ['import', '--no-progress', '-', imageSpec(pool, 'bytes')], { input });
  const { stdout } = await ceph.run(ctx, pool, [
    'rbd',
    'export',
    '--no-progress',
    imageSpec(pool, 'bytes'),
    '-',
  ]);
  expect(stdout.equals(input)).toBe(true);
  const source = `rbd:${imageSpec(pool, 'bytes')}:id=${pool.user}`;
  expect((await ceph.run(ctx, pool, ['qemu-img', 'info', '-f', 'raw', source])).stdout.toString()).toContain(
    '1 MiB',
  );
});

test.for(['web1', 'XHVT:PQ7D:WS5S', '7d444840-9dc0-11d1-b245-5ffdce74fad2'])(
  'the write test passes on a host with the ID %s',
  async (node) => {
    expect(await canWrite(ctx, ceph, pool, node)).toBe(true);
  },
);

test('the monitors answer a user with the least rights', async () => {
  expect(await ceph.ask(ctx, pool, { prefix: 'status' })).toMatchObject({ fsid: pool.fsid });
  expect(await ceph.ask(ctx, pool, { prefix: 'df' })).toHaveProperty('pools');
  await expect(ceph.ask(ctx, pool, { prefix: 'auth ls' })).rejects.toMatchObject({
    errno: CEPH_ERRNO.EACCES,
  });
});

test('a wrong key is rejected, and not shown', async () => {
  const { secret: key } = await server.addUser('other', { mon: 'profile rbd' });
  const failure = (await ceph
    .ask(ctx, { ...pool, key }, { prefix: 'status' })
    .catch((reason: unknown) => reason)) as Error;
  expect(failure).toMatchObject({ errno: CEPH_ERRNO.EACCES });
  expect(failure.message).not.toContain(key);
});

test('works with monitors that have only the old protocol', async () => {
  const old = { ...pool, monitors: [`v1:${server.address}:6789`] };
  expect(await ceph.rbd(ctx, old, ['ls', ...poolArguments(pool)])).toContain('one\n');
});

test('a pool that hangs delays no other, shows no key, and leaves nothing after its callers give up', async () => {
  const word = `hangs-${randomBytes(4).toString('hex')}`;
  const caller = new AbortController();
  const hang = () =>
    ceph.rbd({ ...ctx, signal: caller.signal }, silent, ['info', word], { timeoutMs: 600_000 });
  const calls = Promise.allSettled(Array.from({ length: 200 }, hang));
  await waitFor('the programs hang', () => ofProcesses(word, 'cmdline').length >= 6);

  await ceph.rbd(ctx, pool, ['ls', ...poolArguments(pool)]);
  expect([...ofProcesses(word, 'cmdline'), ...ofProcesses(word, 'environ')].join()).not.toContain(pool.key);
  expect(keyFiles()).toHaveLength(6);

  caller.abort();
  for (const call of await calls) expect(call).toMatchObject({ reason: { code: 'canceled' } });
  await waitFor(
    'the programs and their keys are gone',
    () => ofProcesses(word, 'cmdline').length + keyFiles().length === 0,
  );
});

test('rollbacks that wait in a full pool leave room for the deletions that end the wait', async () => {
  const word = `waits-${randomBytes(4).toString('hex')}`;
  const caller = new AbortController();
  const commands = [['snap', 'rollback'], ['rm'], ['snap', 'rm']].flatMap((verb, index) =>
    Array.from({ length: 4 }, () => [...verb, `${word}-${String(index)}${verb.length > 1 ? '@one' : ''}`]),
  );
  const calls = Promise.allSettled(
    commands.map((args) =>
      ceph.rbd({ ...ctx, signal: caller.signal }, silent, args, { timeoutMs: Infinity }),
    ),
  );
  await waitFor('each kind of program runs', () =>
    ['0', '1', '2'].every((index) => ofProcesses(`${word}-${index}`, 'cmdline').length > 0),
  );
  caller.abort();
  for (const call of await calls) expect(call).toMatchObject({ reason: { code: 'canceled' } });
});

test('a call that takes too long names the pool and its monitors', async () => {
  const late = ceph.rbd(ctx, silent, ['ls'], { timeoutMs: 500 });
  await expect(late).rejects.toThrow(/Ceph pool silent does not answer in time: .*:9\)/);
});
