/** The routes that list, create, extend and remove pools. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { cephPoolShape } from '../../state/ceph-pool-record.js';
import type { CephPoolRecords } from '../../volumes/records/ceph-pool-records.js';
import type { PoolRequest, PoolService } from '../../volumes/pools/pool-service.js';
import { get, post } from '../endpoints.js';
import type { PoolRemovalMessage, PoolsMessage } from '../messages.js';
import type { OwnEvents } from '../../docker/own-events.js';

/** What the routes of pools work with. */
export interface PoolRouteDeps {
  /** Lives as long as the process, so a change goes on after its caller has disconnected. */
  readonly ctx: Ctx;
  readonly pools: Pick<PoolService, 'list' | 'create' | 'resize' | 'remove'>;
  readonly cephPools: CephPoolRecords;
  readonly events: Pick<OwnEvents, 'note'>;
  /** Tells the other hosts which pools this one has now. Never rejects, and waits only briefly. */
  readonly publish: () => Promise<void>;
}

/** Adds `/v1/pools` and the routes below it. */
export function addPoolRoutes(app: Express, { cephPools, ctx, events, pools, publish }: PoolRouteDeps): void {
  const report = (action: 'create' | 'resize' | 'destroy', { name: pool, size, device }: PoolRequest) => {
    const attributes = device === undefined ? {} : { device };
    events.note({
      type: 'pool',
      action,
      actorId: pool,
      attributes: size === undefined ? attributes : { size },
    });
    return publish();
  };
  get(app, '/v1/pools', async (): Promise<PoolsMessage> => ({ pools: await pools.list(ctx) }));
  const name = z.string().min(1).max(255);
  const text = z.string().max(4096).optional();
  post(app, '/v1/pools', z.strictObject({ name, size: text, device: text }), async (body) => {
    await pools.create(ctx, body);
    await report('create', body);
    return {};
  });
  post(app, '/v1/pools/ceph', cephPoolShape, async (body) => ({
    isWritten: await cephPools.write(ctx, { schema: 1, ...body }),
  }));
  post(app, '/v1/pools/resize', z.strictObject({ name, size: text }), async (body) => {
    await pools.resize(ctx, body.name, body.size);
    await report('resize', body);
    return {};
  });
  post(app, '/v1/pools/remove', z.strictObject({ name }), async (body): Promise<PoolRemovalMessage> => {
    const remark = await pools.remove(ctx, body.name);
    await report('destroy', body);
    return { remark };
  });
}
