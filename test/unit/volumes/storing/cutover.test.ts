/** The guards of the new host of a move. */
import { beforeEach, describe, expect, it } from 'vitest';
import type { ReplicaRecord } from '../../../../src/cluster/state/records.js';
import { acceptReplica, reclaimVolume } from '../../../../src/volumes/storing/cutover.js';
import { BareHost, DB, ID, volumeIs } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const replica = (node: string, generation: number, state: ReplicaRecord['state'] = 'ready') => ({
  replicas: [{ ...DB.replicas[0], node, generation, state }] satisfies [ReplicaRecord],
});

let host: BareHost;

beforeEach(async () => {
  host = await BareHost.start();
  host.world.backing.set(ID, DB.replicas[0].sizeBytes);
  host.world.generations.set(ID, 2);
});

describe('a replica in cutover', () => {
  const inCutover = replica('one', 2, 'cutover');
  const accept = () => acceptReplica(ctx, host.deps, { ...DB, ...inCutover });

  beforeEach(() => host.write(volumeIs(inCutover)));

  it('gets its note of cutover before the records let containers use it', async () => {
    host.plane.failAt(0, 'before');
    await expect(accept()).rejects.toThrow();
    expect(await host.volume()).toMatchObject(inCutover);
    await accept();
    expect(host.world.cutovers.get(ID)).toEqual({ node: 'one', generation: 2 });
    expect(await host.volume()).toMatchObject(replica('one', 2));
  });

  it('is not accepted if its data is older than its record', async () => {
    host.world.generations.set(ID, 1);
    await expect(accept()).rejects.toThrow('earlier generation');
    expect(host.world.cutovers.size).toBe(0);
  });

  it.each([
    ['the old host has taken the volume back', replica('two', 3, 'cutover')],
    ['older records were restored', replica('one', 1)],
    ['another volume has its name', { ...inCutover, id: 'v222222222' }],
  ])('gets no note if %s', async (_what, change) => {
    await host.writeUnseen(volumeIs(change));
    await accept();
    expect(host.world.cutovers.size).toBe(0);
  });

  it('is not recorded if the old host takes the volume back first', async () => {
    host.race(volumeIs(replica('two', 3, 'cutover')));
    await accept();
    expect(await host.volume()).toMatchObject(replica('two', 3, 'cutover'));
  });
});

describe('data with a note of cutover', () => {
  async function reclaim(): Promise<boolean> {
    return reclaimVolume(ctx, host.deps, (await host.volume())!, 'host');
  }

  beforeEach(() => {
    host.world.cutovers.set(ID, { node: 'one', generation: 2 });
  });

  it.each([
    ['an earlier generation', true, replica('two', 1)],
    ['the same generation', false, replica('two', 2)],
    ['a removal', false, { ...replica('two', 1), status: 'removing' as const }],
    ['another volume', false, { ...replica('two', 1), id: 'v222222222' }],
  ])('corrects the records of %s: %s', async (_what, isCorrected, change) => {
    await host.write(volumeIs(change));
    expect(await reclaim()).toBe(isCorrected);
    expect(await host.volume()).toMatchObject(isCorrected ? replica('one', 2) : change);
  });

  it('corrects nothing if the note is that of another host', async () => {
    host.world.cutovers.set(ID, { node: 'three', generation: 2 });
    await host.write(volumeIs(replica('two', 1)));
    expect(await reclaim()).toBe(false);
  });

  it('yields to a later generation that another host records first', async () => {
    await host.write(volumeIs(replica('two', 1)));
    host.race(volumeIs(replica('three', 3)));
    expect(await reclaim()).toBe(false);
    expect(await host.volume()).toMatchObject(replica('three', 3));
  });
});
