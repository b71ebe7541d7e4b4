/** The routes that list, create, extend and remove pools. */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import type { OwnEvents } from '../../docker/own-events.js';
import { cephPoolRequestShape } from '../../volumes/pools/ceph-pools.js';
import { imageImportShape } from '../../volumes/pools/image-import.js';
import type { PoolRequest } from '../../volumes/pools/pool-service.js';
import { get, post } from '../route.js';
import type { Volumes } from '../../volumes/build.js';

const name = z.string().min(1).max(255);
const text = z.string().max(4096).optional();

/**
 * @param ctx that of the plugin, so that a change continues after its caller has disconnected
 * @param publish tells the other hosts which pools this one has now. Never rejects, and waits only briefly
 */
export function poolRoutes(ctx: Ctx, volumes: Volumes, events: OwnEvents, publish: () => Promise<void>) {
  const { cephPools, importImage, poolService: pools } = volumes;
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
  return [
    get('/v1/pools', { isReadOnly: true, handle: async () => ({ pools: await pools.list(ctx) }) }),
    get('/v1/pools/problems', {
      isReadOnly: true,
      handle: async () => ({ findings: await pools.findings() }),
    }),
    post('/v1/pools', {
      input: z.strictObject({ name, size: text, device: text, directory: text }),
      async handle(pool) {
        await pools.create(ctx, pool);
        await report('create', pool);
      },
    }),
    post('/v1/pools/resize', {
      input: z.strictObject({ name, size: text }),
      async handle(pool) {
        await pools.resize(ctx, pool.name, pool.size);
        await report('resize', pool);
      },
    }),
    post('/v1/pools/remove', {
      input: z.strictObject({ name, force: z.boolean().optional() }),
      async handle(pool) {
        const remark = await pools.remove(ctx, pool.name, pool.force);
        await report('destroy', pool);
        return { remark };
      },
    }),
    // Each host asks Ceph, so the answer can take 20 s.
    get('/v1/pools/ceph', { isReadOnly: true, handle: async () => ({ pools: await cephPools.list(ctx) }) }),
    post('/v1/pools/ceph', {
      input: cephPoolRequestShape,
      async handle(pool) {
        const remarks = await cephPools.create(ctx, pool);
        events.note({
          type: 'pool',
          action: 'create',
          actorId: pool.name,
          attributes: { rbdPool: pool.rbdPool },
        });
        return { remarks };
      },
    }),
    get('/v1/pools/default', { isReadOnly: true, handle: () => ({ name: cephPools.defaultPool() }) }),
    post('/v1/pools/default', {
      input: z.strictObject({ name: z.string().max(255) }),
      async handle(pool) {
        await cephPools.setDefault(ctx, pool.name);
        return pool;
      },
    }),
    post('/v1/imports/images', {
      input: imageImportShape,
      handle: async (request) => ({ remarks: await importImage(ctx, request) }),
    }),
  ];
}
