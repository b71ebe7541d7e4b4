/** The guards of the old host of a move, each against the change of the records that it is there for. */
import { beforeEach, expect, it } from 'vitest';
import type { Link } from '../../../../src/cluster/link/link.js';
import { type OutgoingMove, MoveSender } from '../../../../src/services/moves/sender.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import type { Reservation } from '../../../../src/cluster/state/records.js';
import { attachmentIs, attachmentOf, BareHost, DB, ID, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';
import { readyVolumeWith } from '../../../fakes/volume.js';
import { stub } from '../../../support/stub.js';
import type { Core } from '../../../../src/services/core.js';

const outgoing: OutgoingMove = {
  operation: 'move',
  volume: DB,
  from: { node: 'one', pool: 'default' },
  to: { node: 'two', pool: 'default' },
  progress: () => undefined,
  timeoutMs: 60_000,
};
const reservation: Reservation = { operation: 'move', kind: 'move', node: 'one', hold: 'exclusive' };
const held = volumeIs({ reservation });
const lapsed = volumeIs({ reservation: { ...reservation, hold: 'none' } });

let host: BareHost;
let sender: MoveSender;
/** The data that each pass has sent. */
let sent: (string | undefined)[];

beforeEach(async () => {
  host = await BareHost.start();
  host.world.backing.set(ID, DB.replicas[0].sizeBytes);
  host.world.contents.set(ID, 'first');
  await host.write(held);
  sent = [];
  const link = stub<Link>({
    request(_ctx, _node, route) {
      sent.push(host.world.contents.get(ID));
      return Promise.resolve(route.output.parse(2));
    },
  });
  sender = new MoveSender(stub<Core>({ ...host.deps, duplicate: stub(host.duplicate), link }));
});

const placeOfVolume = async () => (await host.volume())?.replicas[0].node;

it('switches without another pass while it holds the volume', async () => {
  await sender.copyLast(ctx, outgoing);
  await sender.switchOver(ctx, outgoing);
  expect(sent).toEqual(['first']);
  expect((await host.volume())?.replicas).toMatchObject([
    { node: 'two', state: 'cutover', generation: 2 },
    { node: 'one', state: 'deleting' },
  ]);
});

it('repeats its last pass if the exclusive hold has lapsed in between', async () => {
  await sender.copyLast(ctx, outgoing);
  await host.writeUnseen(lapsed);
  await sender.read(ctx, outgoing);
  host.world.contents.set(ID, 'written without the hold');
  await host.writeUnseen(held);
  await sender.switchOver(ctx, outgoing);
  expect(sent).toEqual(['first', 'written without the hold']);
});

it('marks nothing if the hold has lapsed since its last pass', async () => {
  await sender.copyLast(ctx, outgoing);
  await host.writeUnseen(lapsed);
  await expect(sender.switchOver(ctx, outgoing)).rejects.toThrow('may be in use');
  expect(host.world.moved.size).toBe(0);
});

it('marks nothing if it loses its last pass while it waits for the lock of the volume', async () => {
  await sender.copyLast(ctx, outgoing);
  const { locks } = host.deps.work;
  const run = locks.run.bind(locks);
  locks.run = (...call) => {
    sender.forget('move');
    return run(...call);
  };
  await expect(sender.switchOver(ctx, outgoing)).rejects.toThrow('has to repeat its last pass');
  expect(host.world.moved.size).toBe(0);
});

it('runs no last pass while a host has the volume attached', async () => {
  await host.writeUnseen(attachmentIs(attachmentOf('three')));
  await expect(sender.copyLast(ctx, outgoing)).rejects.toMatchObject({ code: 'in_use' });
  expect(sent).toEqual([]);
});

it('sends nothing to a host that was removed', async () => {
  await host.write({ [keys.node('two')]: null });
  await expect(sender.copyLast(ctx, outgoing)).rejects.toThrow('was removed from the cluster');
  expect(sent).toEqual([]);
});

it('does not switch to a host that was removed after the last pass', async () => {
  await sender.copyLast(ctx, outgoing);
  await host.write({ [keys.node('two')]: null });
  await expect(sender.switchOver(ctx, outgoing)).rejects.toThrow('was removed from the cluster');
  expect(await placeOfVolume()).toBe('one');
});

it('sends nothing while another host has the ID of this one', async () => {
  host.duplicate.host = 'clone';
  await expect(sender.copyLast(ctx, outgoing)).rejects.toMatchObject({ code: 'conflict' });
  expect(sent).toEqual([]);
});

it('sends no data that is older than its record', async () => {
  await host.write(
    volumeIs({ reservation, replicas: readyVolumeWith({ node: 'one', generation: 3 }).replicas }),
  );
  await expect(sender.copyLast(ctx, outgoing)).rejects.toThrow('earlier generation');
  await expect(sender.copyLive(ctx, outgoing)).rejects.toThrow('earlier generation');
  expect(sent).toEqual([]);
});

it.each([
  ['the end of the hold', [lapsed]],
  ['another operation', [volumeIs({ reservation: { ...reservation, operation: 'other' } })]],
  ['an attachment', [held, attachmentIs(attachmentOf('three'))]],
  ['another place', [volumeIs({ reservation, replicas: readyVolumeWith({ node: 'three' }).replicas })]],
])('does not switch the records if %s comes first', async (_what, writes) => {
  host.race(...writes);
  await expect(sender.switchOver(ctx, outgoing)).rejects.toThrow('volume db');
  expect(await placeOfVolume()).not.toBe('two');
});

it('leaves the records alone if the new host has accepted the data first', async () => {
  const { replicas } = readyVolumeWith({ node: 'two', generation: 2 });
  host.race(volumeIs({ reservation, replicas }));
  await sender.switchOver(ctx, outgoing);
  expect((await host.volume())?.replicas).toEqual(replicas);
});

it('makes the mark of an interrupted attempt durable before it switches the records', async () => {
  const { moveMarks } = host.plane.pool;
  const mark = moveMarks.mark.bind(moveMarks);
  moveMarks.mark = (...call) => mark(...call).then(() => Promise.reject(new Error('the sync has failed')));
  for (let attempt = 0; attempt < 2; attempt++)
    await expect(sender.switchOver(ctx, outgoing)).rejects.toThrow('the sync has failed');
  expect(await placeOfVolume()).toBe('one');
});
