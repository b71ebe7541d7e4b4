/** What a host checks before it relies on a Ceph pool: whose it is, its rights, and whether it can write. */
import { describe, expect, it } from 'vitest';
import {
  type Ceph,
  CEPH_ERRNO,
  cephConfig,
  CephError,
  type CephResult,
} from '../../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { Ownership } from '../../../../../../src/dataplane/pools/ceph/client/ownership.js';
import { checkPermissions, logIn } from '../../../../../../src/dataplane/pools/ceph/client/permissions.js';
import { canWrite } from '../../../../../../src/dataplane/pools/ceph/client/write-test.js';
import { AppError } from '../../../../../../src/errors.js';
import { CEPH_POOL, createRadosObjects, ctx } from '../../../../../fakes/rbd.js';
import { stub } from '../../../../../support/stub.js';

const resultOf = (code: number, stdout = '', stderr = ''): Promise<CephResult> =>
  Promise.resolve({ code, stdout: Buffer.from(stdout), stderr });

describe('the mark of the cluster', () => {
  it('is removed only by that cluster, and keeps the others out', async () => {
    const { objects, run } = createRadosObjects();
    const mark = new Ownership({ run }, CEPH_POOL);
    await mark.require(ctx, { cluster: 'theirs', incarnation: 0 });
    await mark.acquire(ctx, 'ours');
    await mark.tryWrite(ctx);
    await mark.release(ctx, { cluster: 'theirs', incarnation: 0 });
    await mark.require(ctx, { cluster: 'ours', incarnation: 0 });
    for (const cluster of ['theirs', null])
      await expect(mark.require(ctx, { cluster, incarnation: 0 })).rejects.toMatchObject({
        code: 'conflict',
      });
    await mark.release(ctx, { cluster: 'ours', incarnation: 0 });
    expect(objects.size).toBe(0);
  });

  it.each([
    ['error opening pool docker: (2) No such file or directory', 'not_found'],
    ['error getting docker/openebs.cluster: (110) Connection timed out', 'unavailable'],
  ])('does not count as absent after "%s"', async (stderr, code) => {
    const mark = new Ownership({ run: () => resultOf(1, '', stderr) }, CEPH_POOL);
    await expect(mark.require(ctx, { cluster: 'ours', incarnation: 0 })).rejects.toMatchObject({ code });
  });
});

describe('the check of the rights', () => {
  /** Returns the images that are left, or the code of the error. */
  async function check(denied: string): Promise<string[] | string> {
    const images = new Set(['openebs-v111111111', 'openebs_trial_one', 'openebs_trial_two']);
    const allow = (command: string) => {
      if (command === denied) throw new CephError(CEPH_POOL, { code: CEPH_ERRNO.EACCES, stderr: '' });
    };
    const ceph = stub<Ceph>({
      run: () => (denied === 'rados' ? resultOf(1, '', '(1) Operation not permitted') : resultOf(0)),
      ask: (_ctx, _pool, { prefix }) =>
        Promise.resolve(String(prefix))
          .then(allow)
          .then(() => ['docker']),
      async rbd(_ctx, _pool, [command = '', ...words]) {
        await Promise.resolve(command).then(allow);
        const image = words.at(-1)!.replace('docker/', '');
        if (command === 'rm') images.delete(image);
        if (command === 'create' || command === 'clone') images.add(image);
        return JSON.stringify([...images]);
      },
    });
    return checkPermissions(ctx, ceph, CEPH_POOL, 'one').then(
      () => [...images],
      (reason: unknown) => AppError.from(reason).code,
    );
  }

  it('deletes only the images of its own trials', async () => {
    expect(await check('nothing')).toEqual(['openebs-v111111111', 'openebs_trial_two']);
  });

  it.each(['osd blocklist', 'rados', 'create', 'bench', 'resize', 'image-meta', 'clone'])(
    'refuses a user without the right for %s',
    async (denied) => {
      expect(await check(denied)).toBe('invalid_argument');
    },
  );

  it('refuses the monitors of another Ceph', async () => {
    const mons = [{ name: 'a', public_addrs: { addrvec: [{ type: 'v2', addr: '10.0.0.1:3300' }] } }];
    const fsid = '11111111-1111-4111-8111-111111111111';
    const ceph = stub<Ceph>({ ask: () => Promise.resolve({ fsid, mons }) });
    await expect(logIn(ctx, ceph, CEPH_POOL)).rejects.toMatchObject({ code: 'invalid_argument' });
    for (const known of ['', fsid])
      expect(await logIn(ctx, ceph, { ...CEPH_POOL, fsid: known })).toMatchObject({ fsid });
  });
});

it.each<[string, boolean, () => Promise<CephResult>]>([
  ['succeeds', true, () => resultOf(0)],
  ['fails', false, () => resultOf(1)],
  ['gets no answer', false, () => Promise.reject(new AppError('unavailable', 'no answer'))],
])('if the write %s, the host can write: %s', async (_name, expected, write) => {
  const run: Ceph['run'] = (_ctx, _pool, [program]) => (program === 'qemu-io' ? write() : resultOf(0));
  expect(await canWrite(ctx, { run }, CEPH_POOL, 'one')).toBe(expected);
});

it('accepts only monitors that authenticate themselves, and no value that adds a setting', () => {
  expect(cephConfig(CEPH_POOL)).toContain('\nauth_client_required = cephx\n');
  expect(() => cephConfig({ ...CEPH_POOL, key: 'a\nauth_client_required = none' })).toThrow(AppError);
});
