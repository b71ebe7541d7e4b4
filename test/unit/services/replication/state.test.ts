import { expect, it } from 'vitest';
import { cacheBytesFor } from '../../../../src/services/replication/ceph/configuration.js';
import { copiesOf, parseState, survivesOneMore } from '../../../../src/services/replication/ceph/state.js';

const NAMES = ['a-00000000', 'b-11111111', 'c-22222222'];

/** Ceph's answers, with one group that has reported in epoch 10. */
function stateWith(group: object | null, upFrom = [5, 5, 5]) {
  const counts = { num_bytes: 0, num_objects: 0, num_objects_degraded: 0, num_objects_misplaced: 0 };
  const usual = {
    pgid: '1.0',
    reported_epoch: '10',
    acting: [0, 1, 2],
    avail_no_missing: [],
    stat_sum: counts,
  };
  return parseState({
    status: { health: { checks: {} }, quorum_names: NAMES, pgmap: {}, mgrmap: { available: true } },
    monDump: {
      mons: NAMES.map((name) => ({ name, public_addrs: { addrvec: [{ addr: '[fd00::1]:23794' }] } })),
    },
    osdDump: {
      pools: [{ min_size: 2, flags_names: '' }],
      osds: upFrom.map((epoch, osd) => ({ osd, uuid: '', up: Math.sign(epoch), in: 1, up_from: epoch })),
    },
    osdDf: null,
    pgLs: { pg_stats: group ? [{ ...usual, ...group }] : [] },
  });
}

it('reads the addresses of the monitors', () => {
  expect(stateWith(null).monitors[0]).toEqual({ name: 'a-00000000', address: 'fd00::1', isInQuorum: true });
});

it.each([
  ['is clean', { state: 'active+clean' }, [5, 5, 5], 3],
  ['was clean before an OSD has stopped', { state: 'active+clean' }, [5, 5, 0], 2],
  ['was clean before an OSD has restarted', { state: 'active+clean' }, [5, 5, 12], 2],
  ['heals', { state: 'active+recovering+degraded', avail_no_missing: ['0', '1'] }, [5, 5, 5], 2],
  ['lacks its newest writes', { state: 'down' }, [5, 0, 0], 0],
  ['is being compared', { state: 'peering' }, [5, 5, 5], null],
  ['is not known to a new manager', null, [5, 5, 5], null],
])('counts the copies of a group that %s', (_name, group, upFrom, copies) => {
  const state = stateWith(group, upFrom);
  expect([copiesOf(state), survivesOneMore(state)]).toEqual([copies, copies === 3]);
});

it('gives the OSD a cache that follows the memory of its host', () => {
  expect([1, 8, 256].map((gib) => cacheBytesFor(gib * 2 ** 30) / 2 ** 20)).toEqual([128, 512, 3072]);
});
