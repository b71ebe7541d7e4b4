/** What a host concludes from the answers of Ceph. */
import { expect, it } from 'vitest';
import { CephError, type CephPool } from '../../../../../../src/dataplane/pools/ceph/client/ceph.js';
import { type CephAnswers, judge } from '../../../../../../src/dataplane/pools/ceph/client/health.js';
import { AppError } from '../../../../../../src/errors.js';
import { stub } from '../../../../../support/stub.js';

const pool = stub<CephPool>({ name: 'ceph', rbdPool: 'docker', user: 'openebs', monitors: ['10.0.0.1'] });
const late = new AppError('unavailable', 'no answer');
const denied = new CephError(pool, { code: 13, stderr: 'denied' });
const flags = (names: string, name = 'docker') => [{ pool_name: name, flags_names: names }];
const usage = (quota: number) => ({
  pools: [{ name: 'docker', stats: { stored: 30, max_avail: 70, quota_bytes: quota } }],
});
const reports = (check: string) => ({ checks: { [check]: { summary: { message: 'its words' } } } });
const healthOf = (answers: Partial<CephAnswers>, stalled: string[] = []) =>
  judge(
    pool,
    { cluster: 'ours', incarnation: 1, stalled },
    {
      usage: usage(0),
      flags: flags('hashpspool'),
      checks: {},
      owner: 'ours',
      isSuperseded: false,
      ...answers,
    },
  );

it.each<[Partial<CephAnswers>, string, string]>([
  [{ checks: reports('OSD_DOWN') }, 'ok', ''],
  [{ usage: late }, 'ok', ''],
  [{ flags: flags('nearfull') }, 'ok', ''],
  [{ flags: late, owner: late }, 'unreachable', '10.0.0.1'],
  [{ owner: late }, 'slow', 'a read takes more'],
  [{ checks: reports('PG_AVAILABILITY') }, 'slow', 'its words'],
  [{ flags: flags('full'), checks: reports('SLOW_OPS'), owner: late }, 'full', 'an OSD'],
  [{ flags: flags('full,full_quota') }, 'full', 'quota'],
  [{ flags: denied }, 'unusable', 'refuses user client.openebs'],
  [{ owner: denied }, 'unusable', 'tries each right'],
  [{ flags: flags('', 'renamed') }, 'unusable', 'no pool docker'],
  [{ owner: 'theirs' }, 'unusable', 'another cluster'],
  [{ isSuperseded: true }, 'unusable', 'another host has recovered this cluster'],
])('case %#', (answers, state, problem) => {
  const health = healthOf(answers);
  expect(health.state).toBe(state);
  expect(health.problem).toContain(problem);
});

it('is slow if a volume waits, although Ceph and its one read are fine', () => {
  expect(healthOf({}, ['db'])).toMatchObject({
    state: 'slow',
    problem: 'an OSD does not answer the reads or writes of db',
  });
});

it('counts the space within the quota', () => {
  expect(healthOf({})).toMatchObject({ sizeBytes: 100, freeBytes: 70 });
  expect(healthOf({ usage: usage(40) })).toMatchObject({ sizeBytes: 40, freeBytes: 10 });
  expect(healthOf({ usage: usage(20) })).toMatchObject({ sizeBytes: 20, freeBytes: 0 });
});
