/**
 * The conformance tests on the plugin's driver and volume service, with many volumes and an outage of etcd.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../../src/context.js';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { createLog } from '../../../src/log.js';
import { type EtcdState, createEtcdState } from '../../../src/cluster/state/etcd/etcd-state.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { records } from '../../../src/cluster/state/records.js';
import { openRecordCache } from '../../../src/cluster/state/record-cache.js';
import { createDriverRouter } from '../../../src/volumes/driver/router.js';
import { createVolumeDriver } from '../../../src/volumes/driver/server.js';
import { connectVolumes } from '../../../src/volumes/build.js';
import { loadMountCounts } from '../../../src/volumes/using/mount-counts.js';
import { VolumeRecords } from '../../../src/volumes/records/volume-records.js';
import { createFakeDataPlane } from '../../fakes/data-plane.js';
import { volumeDeps } from '../../fakes/volume-deps.js';
import { failures, runSuite } from '../../support/conformance.js';
import { startEtcd } from '../../support/etcd.js';
import { serveHooks } from '../../support/hooks.js';
import { readyVolume } from '../../fakes/volume.js';

let folder: string;
let socketPath: string;
let closing: (() => Promise<unknown>)[];

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), 'conformance-'));
  socketPath = join(folder, 'driver.sock');
  closing = [];
});

afterEach(async () => {
  for (const close of closing.reverse()) await close();
  await rm(folder, { recursive: true, force: true });
});

describe('the driver of the plugin', () => {
  const log = createLog('silent');
  const ctx: Ctx = { log, signal: new AbortController().signal, requestId: 'test' };
  /** A multiple of 50. The campaign has a thousand. */
  const MANY = Number(process.env['CONFORMANCE_VOLUMES'] ?? '100');

  async function seed(state: EtcdState): Promise<void> {
    for (let at = 0; at < MANY; at += 50) {
      const then = Array.from({ length: 50 }, (_, index) => {
        const name = `seeded-${String(at + index)}`;
        const id = `vs${String(at + index).padStart(8, '0')}`;
        const value = records.volume.encode({ ...readyVolume, name, id });
        return { put: keys.volume(name), value };
      });
      await state.transact(ctx, { if: [], then });
    }
  }

  /** Starts the driver with a data plane in memory. The test starts and stops its etcd. */
  async function serve(endpoint: string): Promise<void> {
    // During the outage, each write waits for this long.
    const state = createEtcdState({ endpoints: [endpoint], log, callTimeoutMs: 2500 });
    await seed(state);
    const cache = await openRecordCache({
      state,
      prefixes: [keys.volumes, keys.targets, keys.attachments],
      file: join(folder, 'records.json'),
      log,
    });
    await cache.synced;
    const plane = createFakeDataPlane();
    const { service } = connectVolumes(
      volumeDeps(plane, {
        records: new VolumeRecords(state, cache),
        counts: await loadMountCounts(join(folder, 'mounts.json'), 'boot', log),
        paths: createHostPaths(folder, '/mnt'),
        targetPorts: { first: 52_000, last: 52_099 },
        mountTimeoutMs: 5000,
        background: ctx,
      }),
    );
    const driver = createVolumeDriver();
    driver.serve(createDriverRouter({ service, log }));
    await driver.listen(socketPath);
    closing.push(
      () => state.close(),
      () => cache.close(),
      () => driver.close(),
    );
  }

  it(`conforms with ${String(MANY)} volumes, also during and after an outage of etcd`, async () => {
    const etcd = await startEtcd();
    closing.push(() => etcd[Symbol.asyncDispose]());
    await serve(etcd.endpoint);
    const hooks = await serveHooks(join(folder, 'hooks.sock'), {
      stop: () => etcd.stop(),
      start: () => etcd.start(),
    });
    closing.push(() => hooks.close());
    const { code, cases } = await runSuite(
      socketPath,
      ...['--create-opt', 'size=200M', '--volumes', String(MANY)],
      ...['--outage-begin', hooks.command('stop'), '--outage-end', hooks.command('start')],
    );
    expect(failures(cases)).toEqual([]);
    expect(cases.filter(({ verdict }) => verdict === 'skipped')).toEqual([]);
    expect(code).toBe(0);
    const measured = cases.filter(({ case: name }) => name.endsWith('answers in time'));
    expect(measured.map(({ group }) => group)).toEqual([
      ...['latency', 'latency', 'latency', 'outage', 'outage', 'outage'],
    ]);
    const figures = new RegExp(`p50 .* p99 .*, ${String(MANY / 10)}\\d volumes present`);
    for (const { detail } of measured) expect(detail).toMatch(figures);
  }, 300_000);
});
