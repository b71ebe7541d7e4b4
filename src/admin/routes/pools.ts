/** The routes that list, create, extend and remove pools. */
import type { Express } from 'express';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { cephPoolRequestShape, type CephPools } from '../../volumes/pools/ceph-pools.js';
import { type ImageImport, imageImportShape } from '../../volumes/pools/image-import.js';
import type { PoolRequest, PoolService } from '../../volumes/pools/pool-service.js';
import { get, post } from '../endpoints.js';
import type {
  RemarksMessage,
  CephPoolsMessage,
  DefaultPoolMessage,
  PoolProblemsMessage,
  PoolRemovalMessage,
  PoolsMessage,
} from '../messages.js';
import type { OwnEvents } from '../../docker/own-events.js';

/** What the routes of pools work with. */
export interface PoolRouteDeps {
  /** Lives as long as the process, so a change goes on after its caller has disconnected. */
  readonly ctx: Ctx;
  readonly pools: Pick<PoolService, 'list' | 'problems' | 'create' | 'resize' | 'remove'>;
  readonly cephPools: Pick<CephPools, 'create' | 'defaultPool' | 'list' | 'setDefault'>;
  readonly importImage: (ctx: Ctx, request: ImageImport) => Promise<string[]>;
  readonly events: Pick<OwnEvents, 'note'>;
  /** Tells the other hosts which pools this one has now. Never rejects, and waits only briefly. */
  readonly publish: () => Promise<void>;
}

/** Adds `/v1/pools` and the routes below it. */
export function addPoolRoutes(app: Express, deps: PoolRouteDeps): void {
  const { ctx, events, pools, publish } = deps;
  addCephRoutes(app, deps);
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
  get(app, '/v1/pools/problems', async (): Promise<PoolProblemsMessage> => ({
    problems: await pools.problems(),
  }));
  const name = z.string().min(1).max(255);
  const text = z.string().max(4096).optional();
  post(
    app,
    '/v1/pools',
    z.strictObject({ name, size: text, device: text, directory: text }),
    async (body) => {
      await pools.create(ctx, body);
      await report('create', body);
      return {};
    },
  );
  post(app, '/v1/pools/resize', z.strictObject({ name, size: text }), async (body) => {
    await pools.resize(ctx, body.name, body.size);
    await report('resize', body);
    return {};
  });
  const removal = z.strictObject({ name, force: z.boolean().optional() });
  post(app, '/v1/pools/remove', removal, async (body): Promise<PoolRemovalMessage> => {
    const remark = await pools.remove(ctx, body.name, body.force);
    await report('destroy', body);
    return { remark };
  });
}

function addCephRoutes(app: Express, { cephPools, ctx, events, importImage }: PoolRouteDeps): void {
  get(app, '/v1/pools/ceph', async (): Promise<CephPoolsMessage> => ({ pools: await cephPools.list(ctx) }));
  post(app, '/v1/pools/ceph', cephPoolRequestShape, async (body): Promise<RemarksMessage> => {
    const remarks = await cephPools.create(ctx, body);
    events.note({
      type: 'pool',
      action: 'create',
      actorId: body.name,
      attributes: { rbdPool: body.rbdPool },
    });
    return { remarks };
  });
  get(app, '/v1/pools/default', (): DefaultPoolMessage => ({ name: cephPools.defaultPool() }));
  post(app, '/v1/pools/default', z.strictObject({ name: z.string().max(255) }), async (body) => {
    await cephPools.setDefault(ctx, body.name);
    return body satisfies DefaultPoolMessage;
  });
  post(app, '/v1/imports/images', imageImportShape, async (body): Promise<RemarksMessage> => ({
    remarks: await importImage(ctx, body),
  }));
}
