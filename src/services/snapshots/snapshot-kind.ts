/**
 * The operation `snapshot`. It runs on the controller of its first volume. It has one step, because a capture
 * does not survive a crash. The step either finds the snapshot complete, or deletes its parts and starts
 * over.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { type Snapshot, SNAPSHOT_KINDS } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import { nameByTime, SNAPSHOT_NAME } from '../../lib/snapshot-names.js';
import {
  type OperationKind,
  type Retry,
  RETRY_NEVER,
  type RunningOperation,
} from '../../operations/operation.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { attemptSnapshot } from './attempt.js';
import { keyOf, requireVolume } from '../../volumes/lookup.js';
import { listSnapshots, runningController } from './hosts.js';
import { deleteRoute } from './routes.js';
import type { SnapshotRequest } from './snapshot-service.js';
import type { Core } from '../core.js';

/** What the record of the operation keeps of its request. */
export type SnapshotParameters = Omit<SnapshotRequest, 'volumes' | 'subject' | 'parent'>;

const checkpointShape = z.object({
  /** The name that it has chosen, if the request has none. */
  name: z.string().regex(SNAPSHOT_NAME).optional(),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Running = RunningOperation<SnapshotParameters, Checkpoint>;

/** The snapshots that a volume has. Once the new one has a name, only one with that name counts. */
interface Listed {
  readonly volume: VolumeRecord;
  readonly snapshots: readonly Snapshot[];
}

/**
 * The pauses add up to enough time for a plugin to restart. The attempts are limited, because each may block
 * the writers, and the volumes stay reserved.
 */
const RETRY: Retry = {
  attempts: 5,
  backoff: { minMs: 200, factor: 5, maxMs: 10_000 },
  describeGivingUp: ({ message }) => `${message}. No snapshot was taken: try again later`,
};

export function snapshotKind(core: Core): OperationKind<SnapshotParameters, Checkpoint> {
  return {
    name: 'snapshot',
    isForAnyHost: true,
    queuesWhenBusy: true,
    endsWithItsHost: true,
    parameters: z.object({
      name: z.string().regex(SNAPSHOT_NAME).optional(),
      kind: z.enum(SNAPSHOT_KINDS),
      project: z.string().optional(),
      periods: z.array(z.string()).optional(),
      maxHoldMs: z.number().optional(),
    }),
    checkpoint: checkpointShape,
    steps: [{ name: 'taking the snapshot', retry: RETRY, run: (ctx, running) => take(ctx, core, running) }],
    undo: (ctx, running) => undo(ctx, core, running),
    // It must not wait for a host that is lost: the volumes of the other hosts would stay reserved.
    undoRetry: RETRY_NEVER,
  };
}

async function take(ctx: Ctx, core: Core, running: Running): Promise<void> {
  const { id, parameters, volumes } = running;
  const { kind, maxHoldMs, periods, project } = parameters;
  const lists = await Promise.all(
    volumes.map(async (key): Promise<Listed> => {
      const volume = await requireVolume(ctx, core, key);
      return { volume, snapshots: await listSnapshots(ctx, core, volume, nameOf(running)) };
    }),
  );
  const done = lists.filter(({ snapshots }) => snapshots.some(({ operation }) => operation === id));
  if (done.length === lists.length) return;
  const name = nameOf(running) ?? (await chooseName(ctx, running, lists));
  for (const { volume } of done) await deleteOwn(ctx, core, volume, { name, operation: id });
  rejectTakenName(lists, name, id);
  await attemptSnapshot(ctx, core, {
    volumes,
    label: { name, kind, project, periods, operation: id },
    maxHoldMs,
    consent: 'take it with --yes',
    progress: (doneBytes, totalBytes) => {
      running.reportProgress(doneBytes, totalBytes);
    },
  });
}

function nameOf(running: Running): string | undefined {
  return running.parameters.name ?? running.checkpoint().name;
}

/** The volumes are reserved, so nobody else can take the name. */
async function chooseName(ctx: Ctx, running: Running, lists: readonly Listed[]): Promise<string> {
  const taken = lists.flatMap(({ snapshots }) => snapshots.map((snapshot) => snapshot.name));
  const name = nameByTime(new Date(), new Set(taken));
  await running.saveCheckpoint(ctx, { name });
  return name;
}

function rejectTakenName(lists: readonly Listed[], name: string, operation: string): void {
  const isInTheWay = (snapshot: Snapshot) => snapshot.name === name && snapshot.operation !== operation;
  const volume = lists.find(({ snapshots }) => snapshots.some(isInTheWay))?.volume.name;
  if (volume === undefined) return;
  const text = `volume ${volume} already has a snapshot ${name}: choose another name`;
  throw new AppError('conflict', text);
}

async function deleteOwn(
  ctx: Ctx,
  core: Core,
  volume: VolumeRecord,
  own: Pick<Snapshot, 'name' | 'operation'>,
): Promise<void> {
  await core.link.request(ctx, runningController(core, volume), deleteRoute, {
    volume: keyOf(volume),
    ...own,
  });
}

function noteFailure({ events }: Core, { failure, parameters, volumes }: Running): void {
  if (failure === null) return;
  const attributes = { kind: parameters.kind, error: failure };
  for (const { name } of volumes)
    events.note({ type: 'snapshot', action: 'fail', actorId: name, attributes });
}

async function undo(ctx: Ctx, core: Core, running: Running): Promise<void> {
  noteFailure(core, running);
  const name = nameOf(running);
  if (name === undefined) return;
  const results = await Promise.allSettled(
    running.volumes.map(async (key) =>
      deleteOwn(ctx, core, await requireVolume(ctx, core, key), { name, operation: running.id }),
    ),
  );
  const failed = results.find((result) => result.status === 'rejected');
  if (failed) throw AppError.from(failed.reason);
}
