/** Idle volumes: targets that sleep, and volumes that are not checked any more. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { keys } from '../../../src/cluster/state/keys.js';
import { records } from '../../../src/cluster/state/records.js';
import { readNewVolume } from '../../../src/volumes/placement.js';
import { newAttachmentRecord } from '../../../src/volumes/records/volume.js';
import { createVolumeHost, ctx, type VolumeHost, type VolumeProcess } from '../../fakes/volume-host.js';
import { eventually } from '../../support/eventually.js';

const IDLE_MS = 60_000;
let host: VolumeHost;
let plugin: VolumeProcess;
let id: string;
let skippedMs: number;

const status = async () => (await plugin.call(() => plugin.service.get(ctx, 'db'))).status;
const isAsleep = () => host.plane.world.asleep.has(id);

/** The regular check, after this much time. */
function checkAfter(ms: number): Promise<void> {
  skippedMs += ms;
  return plugin.call(() => plugin.upkeep.reconcile(ctx, 'changed'));
}

async function attachElsewhere(): Promise<void> {
  const entry = await host.memory.get(ctx, keys.volume('db'));
  const volume = records.volume.decode('db', entry?.value ?? '');
  const attachment = newAttachmentRecord(volume, 'node-b');
  const then = [
    { put: keys.attachment(id), value: records.attachment.encode(attachment) },
    { put: keys.volume('db'), value: records.volume.encode({ ...volume, epoch: attachment.epoch }) },
  ];
  await host.memory.transact(ctx, { if: [], then });
}

beforeEach(async () => {
  const now = performance.now.bind(performance);
  skippedMs = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs);
  host = createVolumeHost('auto');
  host.changed = { vsmIdleMs: IDLE_MS };
  plugin = await host.start();
  plugin.upkeep.follow(ctx);
  await plugin.call(() => plugin.service.create(ctx, 'db', {}));
  id = (await status()).id ?? '';
});

afterEach(async () => {
  vi.restoreAllMocks();
  await host.close();
});

it('the problem of a volume ends with its record, also if this host removes that', async () => {
  const { deps, work } = plugin;
  work.problems.set('db', { text: 'its data is lost', isLost: true });
  await plugin.call(() => deps.records.delete(ctx, deps.records.volume('db'), true));
  expect(work.problems.has('db')).toBe(false);
});

it('a target falls asleep after VSM_IDLE, and mounts on its own host do not wake it', async () => {
  await checkAfter(IDLE_MS / 2);
  expect(isAsleep()).toBe(false);
  expect((await status()).vsm).toBe('awake');
  await checkAfter(IDLE_MS / 2);
  await plugin.call(() => plugin.service.mount(ctx, 'db', 'a'));
  await checkAfter(1);
  await plugin.call(() => plugin.service.unmount(ctx, 'db', 'a'));
  await checkAfter(1);
  expect(isAsleep()).toBe(true);
  expect((await status()).vsm).toEqual(expect.stringContaining('asleep'));
});

it.each([
  ['asleep', true],
  ['awake', false],
])(
  'the target of a volume that an import fills begins %s if the engine answers: %s',
  async (vsm, answers) => {
    const { deps, service } = plugin;
    vi.spyOn(deps.engine, 'answers').mockResolvedValue(answers);
    const mark = { operation: 'one', kind: 'import', node: deps.node };
    const request = { ...readNewVolume(ctx, deps, 'copy', {}), populating: { mark } };
    await plugin.call(() => service.createFrom(ctx, request));
    await checkAfter(1);
    const { status: copy } = await plugin.call(() => service.get(ctx, 'copy'));
    expect(copy.vsm).toBe(vsm);
    expect(host.plane.world.asleep.has(copy.id ?? '')).toBe(answers);
  },
);

it('the attachment of another host wakes it, and its time begins again with the release', async () => {
  await checkAfter(IDLE_MS);
  await attachElsewhere();
  await eventually(() => {
    expect(isAsleep()).toBe(false);
  });
  await checkAfter(10 * IDLE_MS);
  expect(isAsleep()).toBe(false);
  await host.memory.transact(ctx, { if: [], then: [{ delete: keys.attachment(id) }] });
  await eventually(() => {
    expect(host.plane.world.targets.get(id)?.admit).toBeNull();
  });
  await checkAfter(IDLE_MS / 2);
  expect(isAsleep()).toBe(false);
  await checkAfter(IDLE_MS / 2);
  expect(isAsleep()).toBe(true);
});

it('no target falls asleep by cached records, which may lack an attachment', async () => {
  plugin.die();
  host.stateAway = true;
  plugin = await host.start();
  await checkAfter(1);
  await checkAfter(2 * IDLE_MS);
  expect(isAsleep()).toBe(false);
});

it('a new address of the host reaches the record of a sleeping target without waking it', async () => {
  await checkAfter(IDLE_MS);
  plugin.die();
  host.changed = { vsmIdleMs: IDLE_MS, targetAddress: '192.0.2.7' };
  plugin = await host.start();
  await checkAfter(1);
  expect(isAsleep()).toBe(true);
  expect((await status()).target).toEqual(expect.stringContaining('192.0.2.7'));
});

it('of the volumes to which nothing happens, each regular check looks at one', async () => {
  const names = ['one', 'two', 'three'];
  for (const name of names) await plugin.call(() => plugin.service.create(ctx, name, {}));
  for (const ms of [IDLE_MS, 15_000, 15_000]) await checkAfter(ms);
  const checked = vi.spyOn(host.plane.pool, 'maintain');
  for (let round = 1; round <= 4; round += 1) {
    await checkAfter(15_000);
    expect(new Set(checked.mock.calls.map(([, { volumeId }]) => volumeId)).size).toBe(round);
  }
  checked.mockClear();
  const dropout = { reason: 'reconnected', detail: '', sinceNano: '1', untilNano: '2' } as const;
  plugin.upkeep.onEvent({ kind: 'dropout', dropout });
  await checkAfter(15_000);
  expect(checked).toHaveBeenCalledTimes(4);
});
