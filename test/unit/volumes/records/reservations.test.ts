/** The reservations of an operation for many volumes. */
import { expect, it, vi } from 'vitest';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records, type Reservation, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import { BareHost, DB } from '../../../fakes/bare-host.js';
import { ctx } from '../../../fakes/volume-host.js';

const OWN: Reservation = { operation: 'own', kind: 'snapshot', node: 'one', hold: 'exclusive' };
const OTHER: Reservation = { ...OWN, operation: 'other' };
/** More than one transaction can have. */
const VOLUMES = Array.from({ length: 130 }, (_, index): VolumeRecord => {
  const number = String(index).padStart(9, '0');
  return { ...DB, name: `db${number}`, id: `v${number}` };
});
const NAMES = VOLUMES.map(({ name }) => name);
const [FIRST, LAST] = [VOLUMES[0]!, VOLUMES.at(-1)!];

function stored(...volumes: VolumeRecord[]) {
  return Object.fromEntries(volumes.map((one) => [keys.volume(one.name), records.volume.encode(one)]));
}

async function start() {
  const host = await BareHost.start();
  await host.write(stored(...VOLUMES));
  const read = async () =>
    records.volume.decodeAll((await host.memory.range(ctx, keys.volume('db0'))).entries);
  const holders = async () => (await read()).map(({ reservation }) => reservation?.operation);
  return { host, reservations: host.records.reservations, read, holders };
}

it('reserves and releases 130 volumes in three writes each', async () => {
  const { host, reservations, holders } = await start();
  const writes = vi.fn<() => void>();
  host.records.onOwnWrite(writes);
  await reservations.reserve(ctx, [...VOLUMES, FIRST], OWN);
  expect(await holders()).toEqual(VOLUMES.map(() => 'own'));
  await reservations.release(ctx, [...NAMES, FIRST.name, 'removed'], 'own');
  expect(await holders()).toEqual(VOLUMES.map(() => undefined));
  expect(writes).toHaveBeenCalledTimes(6);
});

it('reserves none while another operation has the last one, and does not release that', async () => {
  const { host, reservations, holders } = await start();
  await host.writeUnseen(stored({ ...LAST, reservation: OTHER }));
  await expect(reservations.reserve(ctx, VOLUMES, OWN)).rejects.toMatchObject({ code: 'conflict' });
  expect((await holders()).filter(Boolean)).toEqual(['other']);
  await reservations.release(ctx, NAMES, 'own');
  expect((await holders()).filter(Boolean)).toEqual(['other']);
});

it('reserves all, and keeps what another host has just changed in one of them', async () => {
  const { host, reservations, holders, read } = await start();
  host.race(stored({ ...FIRST, epoch: 7 }));
  await reservations.reserve(ctx, VOLUMES, OWN);
  expect(await holders()).toEqual(VOLUMES.map(() => 'own'));
  expect((await read())[0]?.epoch).toBe(7);
});

it('releases the others if one record is damaged, and then says so', async () => {
  const { host, reservations, holders } = await start();
  await reservations.reserve(ctx, VOLUMES, OWN);
  await host.write({ [keys.volume(FIRST.name)]: '{"schema":1}' });
  await expect(reservations.release(ctx, NAMES, 'own')).rejects.toThrow('is damaged');
  expect(await holders()).toEqual(VOLUMES.slice(1).map(() => undefined));
});
