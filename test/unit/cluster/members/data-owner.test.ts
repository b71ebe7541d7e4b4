import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { rejectForeignData } from '../../../../src/cluster/members/member-identity.js';
import { readDataOwner } from '../../../../src/cluster/members/etcd-log.js';
import { createHostPaths } from '../../../../src/dataplane/host-paths.js';

/** The start of a log from etcd 3.4: a checksum, the IDs, a snapshot, and the start of an entry. */
const written = Buffer.from(
  '04000000000000840804100000000000' +
    '1e00000000000082080110dab9a0d4031a14088c8aceaf87fcc9891e10ac8eb6edd0aaeec30a0000' +
    '0e00000000000082080510bf83f09a031a04080010000000' +
    '6e00000000000082080210cfa091d1021a640801100118',
  'hex',
);
const owner = { member: '2167119690700391692', clusterId: '758778837188052780' };

let root: string;
let data: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'data-owner-'));
  data = join(root, 'var/lib/openebs/etcd');
  mkdirSync(join(data, 'member/wal'), { recursive: true });
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

const log = (name: string, content: Buffer) => {
  writeFileSync(join(data, 'member/wal', name), content);
};

describe('readLogOwner', () => {
  it('reads the oldest file of the log', async () => {
    log('0.tmp', Buffer.alloc(64));
    log('0000000000000001-0000000000000009.wal', Buffer.alloc(64, 1));
    log('0000000000000000-0000000000000000.wal', written);
    expect(await readDataOwner(data)).toEqual(owner);
  });

  it.each([
    ['nothing', Buffer.alloc(0)],
    ['zeros', Buffer.alloc(200)],
    ['noise', Buffer.from('not a log of etcd, but long enough to look like one'.repeat(9))],
    ['the first record', written.subarray(0, 16)],
    ['a part of the second', written.subarray(0, 40)],
  ])('returns null for a file with %s', async (_, content) => {
    log('0000000000000000-0000000000000000.wal', content);
    expect(await readDataOwner(data)).toBeNull();
  });

  it('returns null without a log', async () => {
    expect(await readDataOwner(data)).toBeNull();
    expect(await readDataOwner(join(root, 'nowhere'))).toBeNull();
  });
});

describe('rejectForeignData', () => {
  const paths = () => createHostPaths(root, '/mnt');

  it('rejects data of another member or another cluster', async () => {
    log('0000000000000000-0000000000000000.wal', written);
    await expect(rejectForeignData(paths(), { ...owner, member: '7' })).rejects.toThrow(
      'the etcd data on this host belongs to member 2167119690700391692 of etcd cluster 758778837188052780, but according ' +
        'to /var/lib/openebs/etcd-incarnation.json this host is member 7 of etcd cluster 758778837188052780',
    );
    await expect(rejectForeignData(paths(), { ...owner, clusterId: '7' })).rejects.toMatchObject({
      code: 'conflict',
    });
  });

  it('accepts data of this host, and data whose owner is unknown', async () => {
    log('0000000000000000-0000000000000000.wal', written);
    await rejectForeignData(paths(), owner);
    await rejectForeignData(paths(), { member: owner.member });
    await rejectForeignData(paths(), {});
    log('0000000000000000-0000000000000000.wal', Buffer.alloc(64));
    await rejectForeignData(paths(), { ...owner, member: '7' });
  });
});
