/**
 * Attachments on the host that stores the volume: while etcd is unavailable, and while another host has the
 * volume.
 */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { HostLink } from '../../../../src/cluster/link/host-link.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type AttachmentRecord, records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { newAttachmentRecord } from '../../../../src/volumes/records/volume.js';
import { serveMountCounts } from '../../../../src/volumes/using/remote-release.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';
import { eventually } from '../../../support/eventually.js';

let host: VolumeHost;
let process: VolumeProcess;
let id: string;

beforeEach(async () => {
  host = createVolumeHost('auto');
  process = await host.start();
  const { service } = process;
  await process.call(() => service.create(ctx, 'db', {}));
  id = String((await service.get(ctx, 'db')).status.id);
  await process.call(() => service.mount(ctx, 'db', 'first'));
  await process.call(() => service.unmount(ctx, 'db', 'first'));
});

afterEach(async () => {
  await host.close();
});

const mount = () => process.call(() => process.service.mount(ctx, 'db', 'm1'));
const reconcile = () => process.call(() => process.upkeep.reconcile(ctx));
const accessNow = async () => (await process.service.get(ctx, 'db')).status.access;

async function recorded(): Promise<AttachmentRecord | null> {
  const entry = await host.memory.get(ctx, keys.attachment(id));
  return entry && records.attachment.decode(entry.key, entry.value);
}

/** Attaches the volume to another host. */
async function claimElsewhere(): Promise<AttachmentRecord> {
  const entry = await host.memory.get(ctx, keys.volume('db'));
  const volume: VolumeRecord = records.volume.decode(keys.volume('db'), entry?.value ?? '');
  const attachment = newAttachmentRecord(volume, 'node-b');
  await host.memory.transact(ctx, {
    if: [],
    then: [
      { put: keys.attachment(id), value: records.attachment.encode(attachment) },
      { put: keys.volume('db'), value: records.volume.encode({ ...volume, epoch: attachment.epoch }) },
    ],
  });
  return attachment;
}

async function startWithoutState(): Promise<void> {
  process.die();
  host.stateAway = true;
  process = await host.start();
  host.users = () => ['container'];
}

it('a volume is free for other hosts after the last unmount, and its target serves again', async () => {
  expect(await recorded()).toBeNull();
  expect(host.plane.world.devices.size).toBe(0);
  expect(host.plane.world.targets.get(id)?.isDirect).toBe(true);
  await reconcile();
  expect(host.plane.world.targets.get(id)).toMatchObject({ isDirect: false, admit: null });
});

it('a volume is mounted after a boot without etcd, and its attachment is recorded later', async () => {
  await startWithoutState();
  await mount();
  expect(host.plane.world.mounts.size).toBe(1);
  expect(await accessNow()).toBe('direct');
  expect(await recorded()).toBeNull();
  host.stateAway = false;
  await eventually(async () => {
    await reconcile();
    expect(await recorded()).toMatchObject({ node: 'node-a' });
  });
  expect(host.plane.world.mounts.size).toBe(1);
  expect(await accessNow()).toBe('direct');
});

it('a volume stays attached to the host that has it mounted, even if another host claimed it', async () => {
  await startWithoutState();
  await mount();
  const { epoch } = await claimElsewhere();
  await claimElsewhere();
  host.stateAway = false;
  await eventually(async () => {
    await reconcile();
    const attachment = await recorded();
    expect(attachment?.node).toBe('node-a');
    expect(attachment?.epoch).toBeGreaterThan(epoch);
  });
  expect(host.plane.world.mounts.size).toBe(1);
  expect(host.plane.world.devices.size).toBe(1);
  expect((await process.service.get(ctx, 'db')).status.mountsHere).toBe(1);
});

it('a volume is not mounted without etcd while its target may serve another host', async () => {
  await claimElsewhere();
  await eventually(async () => {
    await reconcile();
    expect(host.plane.world.targets.get(id)?.admit).toMatchObject({ epoch: 2 });
  });
  await startWithoutState();
  // The target may know a later attachment than the cache.
  await expect(mount()).rejects.toMatchObject({
    code: expect.stringMatching(/in_use|unavailable/) as string,
  });
  expect(host.plane.world.devices.size).toBe(0);
});

/**
 * Restarts the plugin while node-b has the attachment. `total` answers when this host asks node-b for its
 * number of mounts.
 */
async function startBesideHolder(total: () => number): Promise<void> {
  const link = new HostLink(ctx, { node: 'node-b', trust: null, address: null });
  serveMountCounts(ctx, link, { counts: { total }, lateReleases: { end: () => Promise.resolve() } });
  await claimElsewhere();
  process.die();
  host.changed = { link };
  process = await host.start();
}

it('a mount waits for a host that has no mounts left, and gets the volume after its release', async () => {
  let questions = 0;
  await startBesideHolder(() => {
    questions += 1;
    if (questions === 3) void host.memory.transact(ctx, { if: [], then: [{ delete: keys.attachment(id) }] });
    return 0;
  });
  await mount();
  expect(await recorded()).toMatchObject({ node: 'node-a' });
});

it('a mount is rejected as soon as the other host reports a mount', async () => {
  let questions = 0;
  await startBesideHolder(() => (questions += 1));
  await expect(mount()).rejects.toThrow('is in use on host node-b: stop the containers');
  // The first one only ends a late release.
  expect(questions).toBe(2);
});
