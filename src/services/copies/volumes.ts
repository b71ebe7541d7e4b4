/** The openebs volumes of a copy. */
import path from 'node:path';
import type { OperationRecord } from '../../cluster/state/records.js';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { settleAll } from '../../lib/concurrently.js';
import { failPoint } from '../../lib/fail-points.js';
import { asObject } from '../../lib/json.js';
import { waitUntilCopied } from '../../volumes/requests/cloning.js';
import { removeVolume } from '../../volumes/requests/removal.js';
import type { CopyDeps } from './deps.js';
import type { CopyRecord } from './record.js';

/** The name of the snapshot from which the clones of the present data are made. */
function snapshotNameOf({ id }: CopyRecord): string {
  return `copy-${id}`;
}

export interface CloneRequest {
  readonly copy: CopyRecord;
  /** By the name of a volume of the original: that of its clone. */
  readonly clones: ReadonlyMap<string, string>;
  /** As in `Origin`. */
  readonly parts: ReadonlyMap<string, string> | undefined;
  readonly maxHoldMs: number | undefined;
}

/** Gives all clones the data of one point in time. */
export async function cloneVolumes(ctx: Ctx, deps: CopyDeps, request: CloneRequest): Promise<void> {
  const { snapshots } = deps;
  const { clones, copy, maxHoldMs, parts } = request;
  const name = snapshotNameOf(copy);
  if (copy.held.length > 0) {
    const subject = `project ${copy.original}`;
    const { id } = await snapshots.begin(ctx, {
      volumes: copy.held,
      subject,
      name,
      kind: 'clone',
      maxHoldMs,
    });
    await awaitSuccess(ctx, deps, id);
  }
  await failPoint('after a copy has taken its snapshot');
  await settleAll(
    Array.from(clones, ([volume, clone]) =>
      createClone(ctx, deps, clone, parts?.get(volume) ?? `${volume}@${name}`),
    ),
  );
  await removeSnapshot(ctx, deps, copy);
}

async function createClone(ctx: Ctx, deps: CopyDeps, name: string, from: string): Promise<void> {
  const { extensions, records, volumes } = deps;
  // Otherwise the default of the cluster would back it up.
  const hasBackups = Object.values(extensions.options).some((option) => option.name === 'backup');
  await volumes.create(ctx, name, { from, ...(hasBackups && { backup: 'none', 'backup-verify': 'none' }) });
  const isCopied = await waitUntilCopied(ctx, deps, name);
  ctx.signal.throwIfAborted();
  const why = isCopied ? records.volume(name)?.failure : `the host of ${from} is unavailable`;
  if (why !== undefined) throw new AppError('conflict', why);
}

/** @throws `conflict` with the error of the operation */
export async function awaitSuccess(
  ctx: Ctx,
  { operations }: Pick<CopyDeps, 'operations'>,
  id: string,
): Promise<void> {
  const { error, kind, state } = await operations.awaitEnd(ctx, id);
  if (state !== 'succeeded') throw new AppError('conflict', error || `the ${kind} for the copy was canceled`);
}

/** They skip the trash, because their data is that of the original. */
export async function removeVolumes(ctx: Ctx, deps: CopyDeps, copy: CopyRecord): Promise<void> {
  const { operations, pathMounts, work } = deps;
  const isForCopy = ({ parameters }: OperationRecord) =>
    asObject(parameters)['copy'] === copy.id || asObject(parameters)['name'] === snapshotNameOf(copy);
  for (const { id } of (await operations.running(ctx)).filter(isForCopy)) {
    await operations.cancel(ctx, id).catch(ignoring('conflict'));
    await operations.awaitEnd(ctx, id);
  }
  if (copy.restored !== undefined) {
    await pathMounts.remove(ctx, copy.restored);
    await pathMounts.unguard(ctx, path.join(copy.directory, 'restored'));
  }
  for (const name of copy.volumes) {
    await work.locks.run(ctx, name, () => removeVolume(ctx, deps, name, { skipsTrash: true }));
    work.forget(name);
  }
  await removeSnapshot(ctx, deps, copy);
}

async function removeSnapshot(ctx: Ctx, { snapshots }: CopyDeps, copy: CopyRecord): Promise<void> {
  const name = snapshotNameOf(copy);
  await Promise.all(
    copy.held.map((volume) => snapshots.remove(ctx, volume, name).catch(ignoring('not_found'))),
  );
}

function ignoring(code: AppError['code']): (reason: unknown) => void {
  return (reason) => {
    if (!hasCode(reason, code)) throw reason;
  };
}
