/** Measures the choice of a host in a large cluster, with records in memory and without an engine. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'vitest';
import type { Ctx } from '../../src/context.js';
import { anywhere } from '../../src/lib/placement.js';
import { createLog } from '../../src/log.js';
import { builtInScheduler } from '../../src/cluster/scheduler/built-in.js';
import { keys } from '../../src/cluster/state/keys.js';
import { createMemoryState } from '../fakes/memory-state.js';
import { emptyInventory } from '../fakes/volume-deps.js';
import { records } from '../../src/cluster/state/records.js';
import { openRecordCache } from '../../src/cluster/state/record-cache.js';
import { parseOptions } from '../../src/config/volume-options/options.js';
import { rankHostsForVolume } from '../../src/volumes/placement.js';
import { newTargetRecord, newVolumeRecord } from '../../src/volumes/requests/creation.js';
import { VolumeRecords } from '../../src/volumes/records/volume-records.js';
import { atMost, median, report, sized, timedMs } from './table.js';
import { stub } from '../support/stub.js';
import type { VolumeDeps } from '../../src/volumes/deps.js';

const HOSTS = 30;
const VOLUMES = 1000;
const ctx: Ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'bench' };

test('measures the choice of a host for a volume', async () => {
  const state = createMemoryState();
  const directory = mkdtempSync(join(tmpdir(), 'placement-'));
  const spec = parseOptions({ size: '1G' }, { sizeBytes: 2 ** 30, fs: 'ext4', pool: 'default' });
  for (let number = 0; number < HOSTS; number += 1) {
    const id = `node-${String(number)}`;
    const value = records.node.encode({
      schema: 1,
      id,
      hostname: id,
      address: '127.0.0.1',
      engineVersion: '',
      pluginVersion: '',
      labels: { disk: 'ssd' },
      pools: { default: { sizeBytes: 2 ** 40, freeBytes: 2 ** 39 } },
    });
    await state.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
  }
  for (let number = 0; number < VOLUMES; number += 1) {
    const place = { node: `node-${String(number % HOSTS)}`, address: '127.0.0.1', port: 13_260 };
    const volume = newVolumeRecord(`volume-${String(number)}`, spec, place.node);
    const target = records.target.encode(newTargetRecord(volume, place));
    const then = [
      { put: keys.volume(volume.name), value: records.volume.encode(volume) },
      { put: keys.target(volume.id), value: target },
    ];
    await state.transact(ctx, { if: [], then });
  }
  const cache = await openRecordCache({
    state,
    log: ctx.log,
    file: join(directory, 'records.json'),
    prefixes: [keys.volumes, keys.targets, keys.nodes, keys.allNodeSettings],
  });
  await cache.synced;
  const deps = stub<VolumeDeps>({
    node: 'node-0',
    scheduler: builtInScheduler,
    inventory: emptyInventory,
    link: stub({ request: () => Promise.reject(new Error('no host listens')) }),
    liveness: stub({ unavailableMs: () => 0, isGoneSince: () => false, isStopped: () => false }),
    records: new VolumeRecords(state, cache),
  });
  const request = { name: 'db', spec, placement: { ...anywhere, strategy: 'spread' as const } };
  const times: number[] = [];
  for (let round = 0; round < sized(100, 3); round += 1)
    times.push(await timedMs(() => rankHostsForVolume(ctx, deps, request)));
  atMost('choice of a host, 1,000 volumes on 30 hosts', median(times), {
    goal: 20,
    unit: 'ms',
    yardstick: 'fixed',
  });
  await cache.close();
  await state.close();
  rmSync(directory, { recursive: true });
  report('placement');
});
