/** Takes snapshots on lab hosts, and looks into them without the plugin. */
import { join } from 'node:path';
import { expect } from 'vitest';
import type { AnswerOf } from '../../src/admin/contract.js';
import type { EventsMessage, OperationsMessage } from '../../src/admin/messages.js';
import type { SnapshotMessage } from '../../src/services/snapshots/admin-routes.js';
import { openebs } from './cli.js';
import { failure, waitFor } from './exec.js';
import type { LabHost } from './lab.js';
import { askAdmin, exchange, statusOf } from './product.js';

export const POOLS = '/var/lib/openebs/pools';

/** Makes a pool on an XFS of its own, which shares blocks. */
export async function makeSharingPool(host: LabHost, pool: string, size = '4G'): Promise<void> {
  const disk = `/var/lib/${pool}.img`;
  await host.shellOk(`truncate -s ${size} ${disk}; mkfs.xfs -q -m reflink=1 ${disk}
    mkdir -p ${POOLS}/${pool}; mount -o loop ${disk} ${POOLS}/${pool}`);
}

/** Runs `docker openebs snapshot WORDS`, which must succeed, and returns its standard output. */
export async function snapshotOk(host: LabHost, words: string): Promise<string> {
  const result = await openebs(host, `snapshot ${words}`);
  if (result.code !== 0) throw new Error(failure(`docker openebs snapshot ${words}`, result));
  return result.stdout.trim();
}

/** Takes a snapshot through the admin socket, without the time that the command needs to start. */
export async function takeSnapshot(host: LabHost, volume: string, name: string): Promise<void> {
  const socket = join(host.run, 'openebs/admin.sock');
  const [status, text] = await exchange(socket, 'POST', '/v1/snapshots', JSON.stringify({ volume, name }));
  expect(status, text).toBe(200);
  const { id } = JSON.parse(text) as AnswerOf<'POST', '/v1/resizes'>;
  const ended = async () => {
    const { operations } = JSON.parse(await askAdmin(host, '/v1/operations')) as OperationsMessage;
    return operations.find((one) => one.id === id && one.state !== 'running');
  };
  expect(await waitFor('the snapshot has ended', ended, { everyMs: 25 })).toMatchObject({ error: '' });
}

/**
 * Returns how long a snapshot has held the writers, from the request to freeze until the confirmation of the
 * thaw.
 */
export async function heldMsOf(host: LabHost, reference: string): Promise<number> {
  const event = await waitFor('the journal has the snapshot', async () => {
    const { events } = JSON.parse(await askAdmin(host, '/v1/events?type=snapshot')) as EventsMessage;
    return events.find(({ action, actor }) => action === 'create' && actor === reference);
  });
  return Number(event.attributes['heldMs']);
}

export async function snapshotsOf(host: LabHost, volume: string): Promise<readonly SnapshotMessage[]> {
  return (
    JSON.parse(await askAdmin(host, `/v1/snapshots?volume=${volume}`)) as AnswerOf<'GET', '/v1/snapshots'>
  ).snapshots;
}

/** Returns the path of the file of `VOLUME@NAME` on the host that stores it. */
export async function snapshotFile(storing: LabHost, reference: string): Promise<string> {
  const [volume = '', name = ''] = reference.split('@');
  const { id } = await statusOf(storing, volume);
  return storing.shellOk(`ls ${POOLS}/*/snapshots-${id}/${name}/disk.img`);
}

/** Runs a script in the directory that containers would see, in a mounted copy of the snapshot. */
export async function inSnapshot(storing: LabHost, reference: string, script: string): Promise<string> {
  const file = await snapshotFile(storing, reference);
  return storing.shellOk(
    `copy=$(mktemp /var/lib/copy.XXXXXX); trap 'rm -f $copy' EXIT; cp --sparse=always ${file} $copy
     options=loop; [ $(blkid -p -o value -s TYPE $copy) != xfs ] || options=loop,nouuid
     unshare -m sh -ec "mount -o $options $copy /mnt; cd /mnt/data; sh -e"`,
    { input: script },
  );
}

/**
 * Checks that the ext4 in a snapshot is as after an unmount: its journal is empty, and it has no errors. Only
 * a freeze gives that.
 */
export async function expectCleanExt4(storing: LabHost, reference: string): Promise<void> {
  const file = await snapshotFile(storing, reference);
  expect(await storing.shellOk(`dumpe2fs -h ${file} 2>/dev/null`)).not.toContain('needs_recovery');
  await storing.shellOk(`e2fsck -fn ${file}`);
}
