/**
 * The operation that proves a backup: it checks the repository, restores the last backup of a volume into a
 * temporary volume, and compares each file there with the checksums that the backup has taken from the
 * original.
 *
 * INVARIANTS
 * - It neither reserves nor reads the volume, and writes nothing to the repository, except a lock to confirm
 *   damage.
 * - No container can mount the temporary volume, and it is deleted however the operation ends.
 * - It leaves the other volumes of the pool half of their space (verification-space.ts).
 */
import { z } from 'zod';
import { poolPattern } from '../../../config/values.js';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { formatSize } from '../../../lib/size.js';
import type { OperationKind, RunningOperation } from '../../../operations/operation.js';
import { mayAbandonLater, type Population } from '../../../operations/populating/populator.js';
import type { OperationRecord, VolumeRecord } from '../../../cluster/state/records.js';
import { lineageOf, volumePlanOf } from '../backup-plan.js';
import { INSTANT_POOL } from '../../../volumes/pools/instant-pool.js';
import { activeReplica, storingNode } from '../../../volumes/records/volume.js';
import type { BackupDeps } from '../deps.js';
import { type Backup, backupShape, needsUnknownFileSystem } from '../format.js';
import { estimateBytes } from '../needed-space.js';
import { throwUnlessIntact } from '../repositories/integrity.js';
import type { Repository } from '../restic/restic.js';
import { readVolumeDescription } from '../restore/descriptions.js';
import { poolForTemporaryCopy, withinHalfOfPool } from './verification-space.js';
import { summaryOf } from '../volume-fields.js';

export interface VerificationRequest {
  /** The name of the volume. */
  readonly volume: string;
  /** The name or ID of the host for the temporary volume. By default the one that stores the volume. */
  readonly node?: string | undefined;
  /** Its pool. By default that of the volume. */
  readonly pool?: string | undefined;
  /** Also reads the data of all other backups in the repository. */
  readonly readsAll: boolean;
}

export const VERIFICATION = 'verification';

/**
 * The options that decide whether the files fit into the volume. The others would take space, or start
 * schedules.
 */
const KEPT_OPTIONS = ['size', 'fs', 'mkfs', 'mount'];
const TEMPORARY_OPTIONS = { provision: 'thin', backup: 'none', snapshots: 'none' };
/** Placeholder options for choosing the host, which happens before the size of the backup is known. */
const NOMINAL_OPTIONS = { size: '16M', fs: 'ext4', provision: 'thin' };
/** What a file takes beyond its size, roughly. */

const parametersShape = z.object({
  volume: z.object({ name: z.string(), id: z.string() }),
  repository: z.string(),
  pool: z.string().regex(poolPattern),
  readsAll: z.boolean(),
});
type Parameters = z.infer<typeof parametersShape>;

const checkpointShape = z.object({
  /** The backup whose files have matched. */
  verified: backupShape.pick({ id: true, time: true, sizeBytes: true }).optional(),
  isFailureReported: z.boolean().default(false),
});
type Checkpoint = z.infer<typeof checkpointShape>;
type Verification = RunningOperation<Parameters, Checkpoint>;

/** The retry policy of each step that deletes the temporary volume. */
const RETRY = { on: mayAbandonLater };

export class Verifications {
  readonly #deps: BackupDeps;

  readonly kind: OperationKind<Parameters, Checkpoint> = {
    name: VERIFICATION,
    isForAnyHost: true,
    endsWithItsHost: true,
    unreservedVolume: ({ volume }) => volume,
    parameters: parametersShape,
    checkpoint: checkpointShape,
    steps: [
      { name: 'checking the repository', run: (ctx, one) => this.#check(ctx, one) },
      {
        name: 'restoring and comparing',
        retry: RETRY,
        run: (ctx, one) => this.#restoreDespitePrune(ctx, one),
      },
      { name: 'finishing', isPointOfNoReturn: true, retry: RETRY, run: (ctx, one) => this.#finish(ctx, one) },
    ],
    undo: (ctx, one) => this.#undo(ctx, one),
    undoRetry: RETRY,
  };

  constructor(deps: BackupDeps) {
    this.#deps = deps;
  }

  /**
   * Begins a verification, from any host. If the same one is running, returns that.
   * @throws `not_found` if the volume or its repository does not exist; what `Populator.chooseHost` throws
   */
  async begin(ctx: Ctx, request: VerificationRequest): Promise<OperationRecord> {
    const { operations, records, repositories } = this.#deps;
    const { volume: name, readsAll } = request;
    const volume = await records.fetchRecord(ctx, name);
    if (volume === null) throw new AppError('not_found', `volume ${name} does not exist`);
    const running = (await operations.runningOf(ctx, this.kind)).find(
      ({ ending, parameters }) =>
        ending === null && parameters.volume.id === volume.id && parameters.readsAll === readsAll,
    );
    if (running) return running;
    const planned = volumePlanOf(records, volume).repository;
    const repository = await repositories.get(ctx, summaryOf(volume).last?.repository ?? planned);
    const pool = request.pool ?? (await this.#choosePool(volume, request.node));
    const node = await this.#chooseHost(ctx, volume, request.node, pool);
    const parameters = { volume: { name, id: volume.id }, repository: repository.name, pool, readsAll };
    return operations.begin(ctx, this.kind, { subject: name, volumes: [], node, parameters });
  }

  /** Of the pools of other hosts, only the name tells which one grows. */
  async #choosePool(volume: VolumeRecord, wanted: string | undefined): Promise<string> {
    const { node, pools } = this.#deps;
    const { pool } = activeReplica(volume);
    if (wanted !== undefined || storingNode(volume) !== node) return pool === INSTANT_POOL ? 'default' : pool;
    return poolForTemporaryCopy(pools.of(pool), pools.of('default'));
  }

  /**
   * Rejects a missing pool, or an unavailable or drained host, before the operation starts and records a
   * failure.
   */
  #chooseHost(ctx: Ctx, volume: VolumeRecord, wanted: string | undefined, pool: string): Promise<string> {
    const node = wanted ?? storingNode(volume) ?? this.#deps.node;
    const options = { ...NOMINAL_OPTIONS, node, pool };
    return this.#deps.populator.chooseHost(ctx, `verify-${volume.id}`, options);
  }

  async #check(ctx: Ctx, { parameters }: Verification): Promise<void> {
    const { repositories, restic } = this.#deps;
    const repository = await repositories.get(ctx, parameters.repository);
    await restic
      .check(ctx, repository, { readsData: parameters.readsAll, locks: false })
      .catch((reason: unknown) => this.#throwUnlessIntact(ctx, reason, parameters));
  }

  async #restoreDespitePrune(ctx: Ctx, verification: Verification): Promise<void> {
    try {
      await this.#restore(ctx, verification);
    } catch (reason) {
      await this.#throwUnlessIntact(ctx, reason, { ...verification.parameters, readsAll: false });
      await this.#restore(ctx, verification);
    }
  }

  async #throwUnlessIntact(ctx: Ctx, failure: unknown, { repository, readsAll }: Parameters): Promise<void> {
    const { repositories, restic } = this.#deps;
    await throwUnlessIntact(ctx, restic, await repositories.get(ctx, repository), failure, {
      readsData: readsAll,
    });
  }

  async #restore(ctx: Ctx, verification: Verification): Promise<void> {
    const { populator, node, records, repositories, restic, pools } = this.#deps;
    const { pool, volume: key } = verification.parameters;
    const population = populationOf(verification);
    // Deletes the files of an earlier attempt. They may be from another backup, and restic would not download
    // them again.
    await populator.abandon(ctx, population);
    const volume = await records.fetchRecord(ctx, key.name);
    if (volume?.id !== key.id) throw new AppError('not_found', `volume ${key.name} was removed meanwhile`);
    const repository = await repositories.get(ctx, verification.parameters.repository);
    const backup = lastBackupOf(volume, repository, await restic.list(ctx, repository));
    const options = { ...(await this.#readOptions(ctx, repository, backup)), ...TEMPORARY_OPTIONS, pool };
    const bytes = await estimateBytes(this.#deps, volume, backup);
    const need = { pool: pools.of(pool), host: records.nodeName(node), bytes };
    await withinHalfOfPool(ctx, need, async (guarded) => {
      await populator.create(guarded, population, { options });
      await populator.write(guarded, population, (dataDirectory) =>
        restic.restore(guarded, repository, {
          id: backup.id,
          dataDirectory,
          verifies: true,
          onProgress: (doneBytes, totalBytes) => {
            verification.reportProgress(doneBytes, totalBytes);
          },
        }),
      );
    });
    const { id, time, sizeBytes } = backup;
    await verification.saveCheckpoint(ctx, { verified: { id, time, sizeBytes } });
  }

  /** Reads the volume's options from the backup, as a restore does. */
  async #readOptions(ctx: Ctx, repository: Repository, backup: Backup): Promise<Record<string, string>> {
    const data = await readVolumeDescription(ctx, { restic: this.#deps.restic, repository, backup });
    const isKept = (name: string) => KEPT_OPTIONS.includes(name) && !needsUnknownFileSystem(data, name);
    return Object.fromEntries(Object.entries(data.options).filter(([name]) => isKept(name)));
  }

  async #finish(ctx: Ctx, verification: Verification): Promise<void> {
    const { populator, reports } = this.#deps;
    const { repository, volume } = verification.parameters;
    const { verified } = verification.checkpoint();
    if (verified === undefined) throw new AppError('internal', 'the verification has compared no backup');
    const { id, time, sizeBytes } = verified;
    await populator.abandon(ctx, populationOf(verification));
    await reports.verified(ctx, { volume, backup: { id, repository, at: time } });
    const what = `backup ${id.slice(0, 8)} of ${time} (${formatSize(sizeBytes)})`;
    await verification.remark(
      ctx,
      `${what} was restored from repository ${repository}, and matches its checksums`,
    );
  }

  async #undo(ctx: Ctx, verification: Verification): Promise<void> {
    const { populator, reports } = this.#deps;
    const { failure } = verification;
    // The runner retries the clean-up, which must not send the notifications again each time.
    if (failure !== null && !verification.checkpoint().isFailureReported) {
      await reports.verificationFailed(ctx, verification.parameters.volume, failure);
      await verification.saveCheckpoint(ctx, { isFailureReported: true });
    }
    await populator.abandon(ctx, populationOf(verification));
  }
}

function populationOf({ id }: Verification): Population {
  return { operation: id, kind: VERIFICATION, volume: `verify-${id}` };
}

/**
 * Returns the backup that users see as the last one. If it is missing, an older backup must not be verified
 * instead.
 * @throws `not_found`
 */
function lastBackupOf(volume: VolumeRecord, repository: Repository, all: readonly Backup[]): Backup {
  const { last } = summaryOf(volume);
  const own = all.filter(({ type, lineage }) => type === 'volume' && lineage === lineageOf(volume));
  const isNewer = ({ time }: Backup) => last === undefined || Date.parse(time) > Date.parse(last.at);
  const found = all.find(({ id }) => id === last?.id) ?? own.findLast(isNewer);
  if (found) return found;
  const missing =
    last === undefined
      ? `has no backup of volume ${volume.name}`
      : `has lost the last backup of volume ${volume.name}, ${last.id.slice(0, 8)} of ${last.at}`;
  const remedy = `run "docker openebs backup create ${volume.name}"`;
  throw new AppError('not_found', `repository ${repository.name} ${missing}: ${remedy}`);
}
