/**
 * Keeps the addresses of Ceph's monitors current: in the record of each pool, which every new client uses,
 * and in the running initiators.
 * Ceph announces a new monitor only to connected clients. So each host keeps one client connected to each
 * pool, and sees even a fast replacement of all monitors. If no host has seen the change, the user repeats
 * `pool create`.
 */
import { once } from 'node:events';
import type { Ctx } from '../../context.js';
import type { CephPool } from '../../dataplane/pools/ceph/client/ceph.js';
import type { CephClient } from '../../dataplane/pools/ceph/client/client.js';
import { awaitNewMonitors } from '../../dataplane/pools/ceph/client/monitors.js';
import { InterruptiblePause, sleep } from '../../lib/sleep.js';
import { cephPoolShape } from '../../cluster/state/ceph-pool-record.js';
import { activeReplica } from '../records/volume.js';
import type { VolumeRecords } from '../records/volume-records.js';

export interface CephMonitorsDeps {
  readonly records: Pick<VolumeRecords, 'cephPools' | 'volumes'>;
  readonly ceph: Pick<CephClient, 'awaitAnswer'>;
  /** Gives the monitors of the pool to the initiator of a volume, if one runs on this host. */
  readonly updateInitiator: (ctx: Ctx, volumeId: string, pool: CephPool) => Promise<void>;
}

const RETRY_MS = 10_000;

/** Follows the monitors of all Ceph pools, until the signal aborts. */
export async function followMonitors(life: Ctx, deps: CephMonitorsDeps, retryMs = RETRY_MS): Promise<void> {
  const { cephPools } = deps.records;
  const pause = new InterruptiblePause();
  cephPools.onChange(() => {
    pause.request();
  });
  while (!life.signal.aborted) {
    await pause.during(async (signal) => {
      const ctx = { ...life, signal };
      const work = cephPools
        .pools()
        .flatMap((pool) => [updateInitiators(ctx, deps, pool, retryMs), follow(ctx, deps, pool, retryMs)]);
      await Promise.all([...work, untilAborted(signal)]);
    }, life.signal);
  }
}

async function updateInitiators(
  ctx: Ctx,
  deps: CephMonitorsDeps,
  pool: CephPool,
  retryMs: number,
): Promise<void> {
  const volumes = deps.records.volumes().filter((volume) => activeReplica(volume).pool === pool.name);
  await Promise.all(
    volumes.map(({ id }) => untilDone(ctx, pool, retryMs, () => deps.updateInitiator(ctx, id, pool))),
  );
}

/**
 * Follows the monitors of one pool. While etcd is unavailable, it continues with the monitors that it has
 * learned, and records the latest ones afterwards.
 */
async function follow(ctx: Ctx, deps: CephMonitorsDeps, recorded: CephPool, retryMs: number): Promise<void> {
  let pool = recorded;
  let recording = new AbortController();
  while (!ctx.signal.aborted) {
    await untilDone(ctx, pool, retryMs, async () => {
      const monitors = cephPoolShape.shape.monitors.parse(await awaitNewMonitors(ctx, deps.ceph, pool));
      pool = { ...pool, monitors };
      recording.abort();
      recording = new AbortController();
      const latest = { ...ctx, signal: AbortSignal.any([ctx.signal, recording.signal]) };
      void untilDone(latest, pool, retryMs, () => record(latest, deps, recorded, monitors));
    });
  }
}

/**
 * Records the monitors, unless a user or another host has changed the record meanwhile. That change starts a
 * new comparison with Ceph.
 */
async function record(
  ctx: Ctx,
  { records: { cephPools } }: CephMonitorsDeps,
  recorded: CephPool,
  monitors: readonly string[],
): Promise<void> {
  const found = await cephPools.fetch(ctx, recorded.name);
  if (found?.fsid !== recorded.fsid || found.monitors.join() !== recorded.monitors.join()) return;
  if (await cephPools.write(ctx, [{ ...found, monitors }]))
    ctx.log.info({ pool: recorded.name, monitors }, 'recorded the new monitors of a Ceph pool');
}

/** `status` reports a Ceph, an etcd or an initiator that does not answer, so this only retries. */
async function untilDone(ctx: Ctx, { name }: CephPool, retryMs: number, work: () => Promise<void>) {
  while (!ctx.signal.aborted) {
    try {
      await work();
      return;
    } catch (err) {
      ctx.log.debug({ pool: name, err }, 'cannot follow the monitors of a Ceph pool: retrying');
      await sleep(retryMs, ctx.signal);
    }
  }
}

function untilAborted(signal: AbortSignal): Promise<unknown> {
  return signal.aborted ? Promise.resolve() : once(signal, 'abort');
}
