/** Gives a volume another name, as the rollback of a project does. */
import { afterEach, beforeEach, expect, it } from 'vitest';
import type { VolumeRecords } from '../../../../src/volumes/records/volume-records.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../../fakes/volume-host.js';

let host: VolumeHost;
let plugin: VolumeProcess;
let records: VolumeRecords;
/** The names with which targets were created again. */
let labels: string[];

beforeEach(async () => {
  host = createVolumeHost('auto');
  labels = [];
  const { targets } = host.plane;
  const recreate = targets.recreate.bind(targets);
  targets.recreate = (caller, spec) => {
    labels.push(spec.volume);
    return recreate(caller, spec);
  };
  host.kinds = (deps) => {
    records = deps.records;
    return [];
  };
  plugin = await host.start();
  for (const name of ['db', 'other']) await plugin.service.create(ctx, name, {});
});
afterEach(() => host.close());

const rename = (newName: string) => plugin.service.rename(ctx, records.volume('db')!, newName);

it('keeps the ID, frees the former name, and gives the target a container with the new one, once', async () => {
  const { id } = records.volume('db')!;
  await rename('aside');
  await plugin.upkeep.reconcile(ctx);
  expect(records.volume('db')).toBeNull();
  expect(records.volume('aside')?.id).toEqual(id);
  expect(records.target(id)?.volume).toBe('aside');
  expect(labels).toEqual(['aside']);
});

it('never replaces a volume that has the new name', async () => {
  const before = records.volumes();
  await expect(rename('other')).rejects.toMatchObject({ code: 'conflict' });
  expect(records.volumes()).toEqual(before);
});

it('refuses while a container uses the volume', async () => {
  await plugin.service.mount(ctx, 'db', 'container');
  host.users = () => ['app'];
  await expect(rename('aside')).rejects.toMatchObject({ code: 'in_use' });
});

it('refuses while another host has the volume', async () => {
  await records.attach(ctx, 'db', 'node-b');
  await expect(rename('aside')).rejects.toMatchObject({ code: 'in_use' });
});

it('lets its caller retry while an operation has the volume', async () => {
  await records.reservations.reserve(ctx, [records.volume('db')!], {
    operation: 'abcdef12',
    kind: 'snapshot',
    node: 'a',
    hold: 'none',
  });
  await expect(rename('aside')).rejects.toMatchObject({ code: 'unavailable' });
});
