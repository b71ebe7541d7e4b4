/** The routes that take, list and remove snapshots, and roll back to them. */
import { z } from 'zod';
import { get, post } from '../../admin/route.js';
import { type Ctx, withDeadline } from '../../context.js';
import type { Snapshot } from '../../dataplane/pools/snapshots.js';
import { parseSnapshotReference } from '../../lib/snapshot-names.js';
import type { Core } from '../core.js';
import { requireVolume } from '../../volumes/lookup.js';
import { snapshotRetention } from './retention.js';
import type { Rollbacks } from './rollbacks.js';
import { rejectPartOfProject, type SnapshotService } from './snapshot-service.js';

declare module '../../admin/contract.js' {
  interface RouteGroups {
    readonly snapshots: typeof snapshotRoutes;
  }
}

/** A snapshot, with the name of its volume. */
export interface SnapshotMessage extends Snapshot {
  readonly volume: string;
  /** Empty: it has expired. */
  readonly whyKept: readonly string[];
}

/** Most snapshots end within this time. The answer waits for that, so that the command need not poll. */
const QUICK_MS = 1000;

/** VOLUME@NAME */
const reference = z.string();

export function snapshotRoutes(ctx: Ctx, core: Core, snapshots: SnapshotService, rollbacks: Rollbacks) {
  const { operations, records } = core;
  return [
    get('/v1/snapshots', {
      isReadOnly: true,
      input: z.strictObject({ volume: z.string() }),
      async handle({ volume }) {
        const found = await snapshots.list(ctx, volume);
        const retention = snapshotRetention(records, await requireVolume(ctx, core, { name: volume }), found);
        return {
          snapshots: Array.from(retention, ([one, whyKept]): SnapshotMessage => ({
            volume,
            ...one,
            whyKept,
          })),
        };
      },
    }),
    get('/v1/snapshots/cost', {
      input: z.strictObject({ volume: z.string() }),
      handle: ({ volume }) => snapshots.estimate(ctx, [volume]),
    }),
    post('/v1/snapshots', {
      input: z.strictObject({
        volume: z.string(),
        name: z.string().optional(),
        /** The snapshot fails if writers are expected to wait for longer. */
        maxHoldMs: z.number().nonnegative().optional(),
      }),
      async handle({ volume, name, maxHoldMs }) {
        const request = { volumes: [volume], subject: volume, kind: 'manual', name, maxHoldMs } as const;
        const { id } = await snapshots.begin(ctx, request);
        await operations.awaitEnd(withDeadline(ctx, QUICK_MS), id).catch(() => undefined);
        return { id };
      },
    }),
    post('/v1/snapshots/rollback-checks', {
      input: z.strictObject({ volume: z.string(), restart: z.boolean() }),
      async handle({ volume, restart }) {
        await core.users.check(ctx, [await requireVolume(ctx, core, { name: volume })], restart);
      },
    }),
    post('/v1/snapshots/rollback', {
      input: z.strictObject({
        snapshot: reference,
        /** Stops the containers that use the volume, and starts them again. */
        restart: z.boolean(),
      }),
      async handle({ snapshot, restart }) {
        const { volume, name } = parseSnapshotReference(snapshot);
        const request = { volumes: [volume], subject: volume, snapshot: name, restart };
        return { id: (await rollbacks.begin(ctx, request)).id };
      },
    }),
    post('/v1/snapshots/remove', {
      input: z.strictObject({ snapshot: reference, force: z.boolean().default(false) }),
      async handle({ snapshot, force }) {
        const { volume, name } = parseSnapshotReference(snapshot);
        if (!force) rejectPartOfProject(await snapshots.list(ctx, volume), { volume, name });
        await snapshots.remove(ctx, volume, name);
      },
    }),
  ];
}
