import { expect, it } from 'vitest';
import { blockerInTable, outerMountsBelow } from '../../../../src/dataplane/mounts/inner-disks.js';
import { parseMountInfo } from '../../../../src/lib/mount-info.js';

const mounts = parseMountInfo(
  [
    '1 1 8:1 / / rw - ext4 /dev/sda1 rw',
    '2 1 7:0 /data /srv/data rw - xfs /dev/loop0 rw',
    '3 2 0:40 / /srv/data/tank rw - zfs tank rw',
    '4 3 0:41 / /srv/data/tank/child rw - zfs tank/child rw',
    '5 2 0:42 / /srv/data/nas rw - autofs systemd-1 rw',
    '6 5 0:43 / /srv/data/nas rw - nfs4 nas:/ rw',
    '7 2 7:0 /data/old /srv/data/new rw - xfs /dev/loop0 rw',
    '8 1 8:17 / /srv/data2/usb rw - ext4 /dev/sdb1 rw',
  ].join('\n'),
);

it('finds each disk inside of a path once, and those that cannot be parked', () => {
  const disks = outerMountsBelow(mounts, '/srv/data').map(({ mountpoint }) => [
    mountpoint,
    blockerInTable(mounts, '/srv/data', mountpoint),
  ]);
  expect(disks).toEqual([
    ['/srv/data/tank', null],
    ['/srv/data/nas', 'it is an automount'],
    ['/srv/data/new', 'it shows a part of that volume'],
  ]);
});
