/** The commands that the plugin sends to its Ceph, and the settings that keep three copies. */
import { expect, it } from 'vitest';
import { type Ceph, CEPH_ERRNO, CephError } from '../../../../src/dataplane/pools/ceph/client/ceph.js';
import { AppError } from '../../../../src/errors.js';
import { HostCephAdmin } from '../../../../src/services/replication/ceph/admin.js';
import { configurationOf } from '../../../../src/services/replication/ceph/configuration.js';
import type { Osd } from '../../../../src/services/replication/ceph/state.js';
import type { PoolSettings } from '../../../../src/services/replication/record.js';
import { CEPH_POOL, ctx } from '../../../fakes/rbd.js';
import { stub } from '../../../support/stub.js';

const osd = stub<Osd>({ id: 4 });
const member = { name: 'web-00000000', address: '10.0.0.1' };
const cephError = (code: number) => new CephError(CEPH_POOL, { code, stderr: '' });

/** @param answers by the prefix of a command, or `rbd`. An error is thrown */
function adminWith(answers: Readonly<Record<string, unknown>> = {}) {
  const sent: Readonly<Record<string, unknown>>[] = [];
  const answerTo = (prefix: string) => {
    const answer = answers[prefix];
    return answer instanceof Error ? Promise.reject(answer) : Promise.resolve(answer);
  };
  const ceph = stub<Ceph>({
    ask(_ctx, _pool, command) {
      sent.push(command);
      return answerTo(String(command['prefix']));
    },
    rbd: async () => JSON.stringify(await answerTo('rbd')),
  });
  return { admin: new HostCephAdmin(ceph, CEPH_POOL), sent };
}

it('keeps a running disk from coming up again while it removes it', async () => {
  const { admin, sent } = adminWith();
  await admin.removeOsd(ctx, osd);
  expect(sent).toEqual([
    { prefix: 'osd set-group', flags: 'noup', who: ['osd.4'] },
    { prefix: 'osd down', ids: ['4'] },
    { prefix: 'osd purge-actual', id: 4, yes_i_really_mean_it: true },
  ]);
});

it('removes the monitor of a member last, and only after its key', async () => {
  const repeated = adminWith({ 'auth rm': cephError(CEPH_ERRNO.ENOENT) });
  await repeated.admin.removeMember(ctx, member);
  expect(repeated.sent).toEqual([
    { prefix: 'osd crush rm', name: member.name },
    { prefix: 'auth rm', entity: `mgr.${member.name}` },
    { prefix: 'mon rm', name: member.name },
  ]);
  const failing = adminWith({ 'auth rm': cephError(CEPH_ERRNO.EACCES) });
  await expect(failing.admin.removeMember(ctx, member)).rejects.toBeInstanceOf(CephError);
  expect(failing.sent).toHaveLength(2);
});

it('moves data away from a disk and back, and sets the copies of a write', async () => {
  const { admin, sent } = adminWith();
  await admin.setIn(ctx, osd, false);
  await admin.setIn(ctx, osd, true);
  await admin.setCopiesForWrite(ctx, 2);
  expect(sent).toEqual([
    { prefix: 'osd out', ids: ['4'] },
    { prefix: 'osd in', ids: ['4'] },
    { prefix: 'osd pool set', pool: 'openebs', var: 'min_size', val: '2' },
  ]);
});

it('lets a daemon stop only if Ceph says so', async () => {
  const { admin } = adminWith({ 'osd ok-to-stop': cephError(CEPH_ERRNO.EBUSY) });
  expect([await admin.mayStop(ctx, 'mon', 'a'), await admin.mayStop(ctx, 'osd', '4')]).toEqual([true, false]);
  const silent = adminWith({ 'mon ok-to-stop': new AppError('unavailable', 'no answer') });
  await expect(silent.admin.mayStop(ctx, 'mon', 'a')).rejects.toMatchObject({ code: 'unavailable' });
});

it('takes only a missing pool for one without images', async () => {
  expect(await adminWith({ rbd: ['a'] }).admin.images(ctx)).toEqual(['a']);
  expect(await adminWith({ rbd: cephError(CEPH_ERRNO.ENOENT) }).admin.images(ctx)).toEqual([]);
  const silent = adminWith({ rbd: cephError(CEPH_ERRNO.ETIMEDOUT) });
  await expect(silent.admin.images(ctx)).rejects.toMatchObject({ code: 'unavailable' });
});

it('reads who votes, which disks are up and in, and whether the pool is full', async () => {
  const monitor = (name: string) => ({ name, public_addrs: { addrvec: [{ addr: '10.0.0.1:23794' }] } });
  const { admin } = adminWith({
    status: { health: { checks: {} }, quorum_names: ['a-00000000'], pgmap: {}, mgrmap: { available: true } },
    'mon dump': { mons: ['a-00000000', 'b-11111111', 'of an expert'].map(monitor) },
    'osd dump': {
      pools: [{ min_size: 1, flags_names: 'hashpspool,full' }],
      osds: [0, 1].map((id) => ({ osd: id, uuid: '', up: id, in: 1 - id, up_from: 1 })),
    },
    'osd df': { nodes: [{ id: 1, kb: 2, kb_used: 1 }] },
    'pg ls': new AppError('unavailable', 'no answer'),
  });
  expect(await admin.observe(ctx)).toMatchObject({
    monitors: [{ isInQuorum: true }, { isInQuorum: false }],
    osds: [
      { isUp: false, isIn: true, sizeBytes: 0 },
      { isUp: true, isIn: false, sizeBytes: 2048, usedBytes: 1024 },
    ],
    groups: null,
    isFull: true,
    copiesForWrite: 1,
  });
});

it.each([true, false])('puts three copies on three hosts, with encryption: %s', (isEncrypted) => {
  const pool = stub<PoolSettings>({ fsid: 'f', port: 23_794, isEncrypted });
  const lines = configurationOf(pool, 'osd', { ...member, peers: [], memoryBytes: 0 }).split('\n');
  expect(lines).toEqual(
    expect.arrayContaining([
      'osd_pool_default_size = 3',
      'osd_pool_default_min_size = 2',
      'auth_allow_insecure_global_id_reclaim = false',
      `crush_location = root=default host=${member.name}`,
    ]),
  );
  expect(lines.includes('ms_cluster_mode = secure')).toBe(isEncrypted);
});
