/**
 * The operation that turns local volumes or a directory into volumes of the plugin. It runs on the host that
 * has the files.
 *
 * Docker has one name space for all drivers, and cannot rename a volume. So the new volume gets its final
 * name at once, and the local one hides it. In the end the directory of the local volume moves into another
 * one, and Docker removes the empty volume. A directory of a project gets another name, and a link that leads
 * nowhere takes its place, so that Docker cannot create it again.
 *
 * INVARIANTS
 * - No file of the original is ever changed or deleted. Its directory is renamed, in one atomic step.
 * - The name is never free, so Docker never creates an empty volume for it.
 * - Without its directory, no container can start with the local volume. The last comparison comes after
 *   that, so no write is lost.
 * - Containers are removed only after the point of no return. Before it, a failure leaves everything as it
 *   was.
 * - Only the original is ever copied: never an empty mountpoint, or what a prune has left. It is pinned until
 *   it is replaced.
 * - If somebody has removed the original anyway, a failure keeps the copy under another name. It may lack the
 *   last writes, so no container starts on it.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { formatSize, parseSize } from '../../lib/size.js';
import { sleep } from '../../lib/sleep.js';
import { few, quote } from '../../lib/text.js';
import { type OperationKind, RETRY_ALWAYS, type RunningOperation } from '../../operations/operation.js';
import { mayAbandonLater, type Population } from '../../operations/populating/populator.js';
import { rejectUnlessRoom } from '../../operations/populating/space.js';
import type { Core } from '../core.js';
import { checkScheduleOfNewVolume } from '../snapshots/schedule-limits.js';
import { poolOf } from '../../volumes/records/volume.js';
import type { Comparison, CopyPair, Directories, DirectoriesOf, Equality } from './directories.js';
import { keptDirectoryOf, type Original, Originals } from './originals.js';
import { chooseSize, type ImportPlan, importPlanShape, type Source } from './plan.js';
import { finalErrorOf, findUsers, pinnedNames, RecreatedUsers, removeUsers } from './users.js';

const IMPORT = 'import';

const HALFWAY =
  'its import has not finished, so its files may be in a volume NAME-original, or in a directory NAME.before-openebs';
const UNVERIFIED = 'the original of its data was removed during an import, and the copy may lack changes';
/** Leaves room for a suffix in the name of a volume. */
const MAX_PREFIX_LENGTH = 200;
const CLOCK_LAG_MS = 100;
/**
 * While the containers are stopped, this many sources are handled at once. Each needs several jobs, which
 * mostly wait for Docker.
 */
const AT_ONCE = 4;

const checkpointShape = z.object({
  /** For each source, the `identity` of its directory. */
  identities: z.array(z.string()).default([]),
  /** For each source, what its files take, and the option `size`. */
  sizes: z.array(z.object({ bytes: z.number(), option: z.string() })).default([]),
  /**
   * copied: each new volume has a first full copy. renaming: originals may have been renamed. replacing:
   * containers and local volumes may have been removed.
   */
  phase: z.enum(['copying', 'copied', 'renaming', 'replacing']).default('copying'),
  /** What the user must check after the import. */
  warnings: z.array(z.string()).default([]),
});

type Checkpoint = z.infer<typeof checkpointShape>;

export function importKind(core: Core, directoriesOf: DirectoriesOf): OperationKind<ImportPlan, Checkpoint> {
  const of = (operation: RunningOperation<ImportPlan, Checkpoint>) =>
    new Import(core, directoriesOf(operation.id), operation);
  return {
    name: IMPORT,
    parameters: importPlanShape,
    checkpoint: checkpointShape,
    steps: [
      { name: 'measuring the files', run: (ctx, operation) => of(operation).measure(ctx) },
      { name: 'creating the volumes', run: (ctx, operation) => of(operation).create(ctx) },
      { name: 'copying the files', run: (ctx, operation) => of(operation).copy(ctx) },
      { name: 'comparing the files', run: (ctx, operation) => of(operation).compare(ctx) },
      { name: 'setting the originals aside', run: (ctx, operation) => of(operation).setAside(ctx) },
      {
        name: 'replacing the volumes',
        isPointOfNoReturn: true,
        // Stopped or removed containers come back only if the import goes on.
        retry: RETRY_ALWAYS,
        run: (ctx, operation) => of(operation).replace(ctx),
      },
      { name: 'finishing', run: (ctx, operation) => of(operation).finish(ctx) },
    ],
    undo: (ctx, operation) => of(operation).undo(ctx),
    // The undo does not throw errors that must not block it, but reports them in its remark.
    undoRetry: RETRY_ALWAYS,
  };
}

/** The steps of one import. */
class Import {
  readonly #core: Core;
  readonly #operation: RunningOperation<ImportPlan, Checkpoint>;
  readonly #sources: readonly Source[];
  readonly #directories: Directories;
  readonly #originals: Originals;
  readonly #users: RecreatedUsers;

  constructor(core: Core, directories: Directories, operation: RunningOperation<ImportPlan, Checkpoint>) {
    this.#core = core;
    this.#operation = operation;
    this.#sources = operation.parameters.sources;
    this.#directories = directories;
    this.#originals = new Originals(core.engine, directories, operation.id);
    this.#users = new RecreatedUsers(core.engine, operation.containers, operation.parameters.copiedPaths);
  }

  async measure(ctx: Ctx): Promise<void> {
    await this.#operation.containers.pin(ctx, {
      images: [],
      volumes: pinnedNames(this.#operation.parameters),
    });
    // This comes first, because the host may restart during the long measurement.
    if (this.#operation.checkpoint().identities.length === 0) await this.#identify(ctx);
    await this.#testOverrideDirectory(ctx);
    const given = this.#operation.parameters.options['size'];
    const sizes: Checkpoint['sizes'] = [];
    for (const { name, directory } of this.#sources) {
      const usage = await this.#directories.measure(ctx, directory);
      sizes.push({
        bytes: usage.bytes,
        option: chooseSize(name, usage, given, this.#core.defaults.sizeBytes),
      });
    }
    await this.#operation.saveCheckpoint(ctx, { sizes });
  }

  async create(ctx: Ctx): Promise<void> {
    for (const source of this.#sources) {
      const options = { ...this.#operation.parameters.options, size: this.#sizeOf(source).option };
      await this.#core.populator.create(ctx, this.#populationOf(source), { options });
    }
    const needs = this.#sources.map((source) => ({ name: source.name, bytes: this.#sizeOf(source).bytes }));
    await rejectUnlessRoom(ctx, this.#core, needs, 'choose another pool with -o pool');
    for (const { name, bytes } of needs) {
      const volume = await this.#core.records.fetch(ctx, name);
      if (volume !== null) await checkScheduleOfNewVolume(poolOf(this.#core.pools, volume), volume, bytes);
    }
  }

  /**
   * The first copy runs while containers still run. So they stop only for the later changes, and not at all
   * if the files do not fit.
   */
  async copy(ctx: Ctx): Promise<void> {
    for (const source of this.#sources) await this.#copy(ctx, source, source.directory, 'times');
    await this.#operation.saveCheckpoint(ctx, { phase: 'copied' });
  }

  /**
   * Reads all files while the containers still run, and after their stop only those that have changed since.
   * A repeated step starts over, because a power failure may have damaged the copy.
   */
  async compare(ctx: Ctx): Promise<void> {
    const users = await findUsers(ctx, this.#core.engine, this.#operation.parameters);
    const changedSince = users.some(({ wasRunning }) => wasRunning)
      ? await this.#compareWhileRunning(ctx)
      : undefined;
    const hasWriters = await this.#suspendUsers(ctx);
    await forEachConcurrently(this.#sources, AT_ONCE, async (source) => {
      const { directory } = source;
      if (hasWriters || changedSince !== undefined) await this.#copy(ctx, source, directory, 'times');
      const isEqual =
        changedSince !== undefined &&
        (await this.#findDifference(ctx, source, directory, { changedSince })) === null;
      if (!isEqual) await this.#compareAndRecopy(ctx, source, directory);
    });
  }

  async setAside(ctx: Ctx): Promise<void> {
    const locals = this.#sources.filter(
      (one) => (one.local ?? one.renamedTo ?? one.anonymousVolume) !== undefined,
    );
    const originals = locals.map((source) => this.#originalOf(source));
    await this.#suspendUsers(ctx, HALFWAY);
    await forEachConcurrently(originals, AT_ONCE, (original) => this.#originals.prepare(ctx, original));
    await this.#operation.saveCheckpoint(ctx, { phase: 'renaming' });
    await forEachConcurrently(originals, AT_ONCE, (original) => this.#originals.setAside(ctx, original));
    // A container that has started just before the rename still has the directory.
    await this.#suspendUsers(ctx);
    await forEachConcurrently(locals, AT_ONCE, (source) => this.#catchUp(ctx, source));
  }

  async replace(ctx: Ctx): Promise<void> {
    const { populator } = this.#core;
    await this.#operation.saveCheckpoint(ctx, { phase: 'replacing' });
    const { override } = this.#operation.parameters;
    await removeUsers(ctx, this.#core.engine, this.#users, this.#operation.parameters);
    // No rename keeps a container from an anonymous volume, so one may have run until now.
    for (const source of this.#sources.filter((one) => one.anonymousVolume !== undefined))
      if ((await this.#core.records.fetch(ctx, source.name))?.populating)
        await this.#catchUpIfPossible(ctx, source);
    if (override) await this.#core.userDisk.write(ctx, override.file);
    await this.#operation.containers.unpin(ctx, pinnedNames(this.#operation.parameters));
    for (const source of this.#sources) await this.#replaceLocal(ctx, source);
    const directory = this.#sources.find(({ local }) => local !== undefined)?.local?.directory;
    // Otherwise a power failure could bring the local volume back, and it would hide the new one.
    if (directory !== undefined) await this.#directories.syncVolumes(ctx, directory);
    for (const source of this.#sources) await populator.complete(ctx, this.#populationOf(source));
  }

  async finish(ctx: Ctx): Promise<void> {
    const results: string[] = [];
    for (const source of this.#sources) {
      const size = formatSize(parseSize(this.#sizeOf(source).option) ?? 0);
      const original = await this.#describeOriginal(ctx, source);
      results.push(`volume ${source.name} has a size of ${size}, and its original ${original}`);
    }
    const late = (await this.#originals.volumesWithLateFiles(ctx)).map(
      ({ Name }) => `the local volume ${Name} has what containers wrote while the plugin was down`,
    );
    await this.#operation.remark(ctx, ...results, ...late, ...this.#operation.checkpoint().warnings);
    const problems = await this.#operation.containers.resume(ctx);
    if (problems.length > 0)
      throw new AppError('conflict', `the data is imported. But ${problems.join('. Also, ')}`);
  }

  async undo(ctx: Ctx): Promise<void> {
    const { containers, parameters } = this.#operation;
    const { phase } = this.#operation.checkpoint();
    if (phase === 'replacing') return;
    const orphans: string[] = [];
    const notBack: unknown[] = [];
    const notFreed: unknown[] = [];
    for (const source of this.#sources) {
      const isBack = await this.#putBack(ctx, source).catch((reason: unknown) => void notBack.push(reason));
      if (isBack === undefined) continue;
      if (!isBack) orphans.push(source.name);
      // Deletes the copies before the containers start, because they cannot start on a full disk.
      const ending = isBack
        ? this.#core.populator.abandon(ctx, this.#populationOf(source))
        : this.#keepCopy(ctx, source);
      await ending.catch((reason: unknown) => notFreed.push(reason));
    }
    // Throws so that the undo is retried. The containers need their originals, and nothing else would restart
    // them.
    if (notBack.length > 0) throw AppError.from(notBack[0]);
    await containers.unpin(ctx, pinnedNames(parameters));
    const problems = await (orphans.length === 0 ? containers.resume(ctx) : containers.settle(ctx));
    const busy = notFreed.find(mayAbandonLater);
    if (busy !== undefined) throw AppError.from(busy);
    const remarks = notFreed.map((reason) => `cannot clean up: ${finalErrorOf(ctx, reason).message}`);
    const kept = orphans.map((name) => this.#describeUnverified(name));
    await this.#operation.remark(ctx, ...kept, ...problems, ...remarks);
  }

  /**
   * The override file is written after the point of no return, where a failure would keep the project down.
   */
  async #testOverrideDirectory(ctx: Ctx): Promise<void> {
    const { file } = this.#operation.parameters.override ?? {};
    if (file === undefined) return;
    const test = { ...file, path: `${file.path}.test`, realPath: `${file.realPath}.test` };
    await this.#core.userDisk.write(ctx, test);
    await this.#core.userDisk.write(ctx, { ...test, copy: null });
  }

  /** Copies each file again whose content differs, and returns the time from which a change counts as new. */
  async #compareWhileRunning(ctx: Ctx): Promise<number> {
    // The kernel stamps files with a clock that lags a little. And the first copy must not count as a change.
    await sleep(CLOCK_LAG_MS, ctx.signal);
    const changedSince = Date.now() - CLOCK_LAG_MS / 2;
    for (const source of this.#sources) {
      // After a flush, the next write through a mapping changes the time of its file again.
      await this.#directories.flush(ctx, source.directory);
      await this.#copy(ctx, source, source.directory, 'contents');
    }
    return changedSince;
  }

  /** Returns true if a container ran. */
  async #suspendUsers(ctx: Ctx, danger?: string): Promise<boolean> {
    const users = await findUsers(ctx, this.#core.engine, this.#operation.parameters);
    await this.#users.suspend(ctx, users, danger);
    return users.some(({ wasRunning }) => wasRunning);
  }

  /**
   * Keeps the copy of an original that was removed. Without the last comparison it may be inconsistent. It is
   * renamed, because a restart policy or `compose up` would otherwise start the application on it.
   */
  async #keepCopy(ctx: Ctx, source: Source): Promise<void> {
    const { populator, records } = this.#core;
    const { containers, id, volumes } = this.#operation;
    await containers.suspend(ctx, [], { danger: UNVERIFIED });
    await populator.complete(ctx, this.#populationOf(source));
    const copy = volumes.find(({ name }) => name === source.name);
    if (copy === undefined || (await records.fetch(ctx, copy.name))?.id !== copy.id) return;
    await records.unreserve(ctx, copy.name, id);
    await this.#core.volumes.rename(ctx, copy, this.#unverifiedNameOf(copy.name));
  }

  #unverifiedNameOf(name: string): string {
    return `${name.slice(0, MAX_PREFIX_LENGTH)}-unverified-${this.#operation.id}`;
  }

  #describeUnverified(name: string): string {
    return (
      `the original of ${name} was removed during the import. The copy may lack changes or be torn, ` +
      `so it is now the volume ${this.#unverifiedNameOf(name)}: check its files, or restore a backup`
    );
  }

  /** Returns false if the original is gone. */
  async #putBack(ctx: Ctx, source: Source): Promise<boolean> {
    const { phase } = this.#operation.checkpoint();
    if (phase === 'copying') return true;
    return this.#originals.putBack(ctx, this.#originalOf(source), phase === 'renaming');
  }

  async #identify(ctx: Ctx): Promise<void> {
    const identities: string[] = [];
    for (const { directory, local, name } of this.#sources) {
      const found = await this.#directories.inspect(ctx, directory);
      if (found === null) throw new AppError('not_found', `the directory ${directory} does not exist`);
      // Rejects nested mounts: removing the original would delete their files, and a non-recursive bind hides
      // them from containers.
      if (local !== undefined && found.mounts.length > 0) {
        const mounts = few(found.mounts.map((one) => quote(`${directory}/${one}`, 200)));
        const text = `the local volume ${name} has other file systems in it: unmount ${mounts}, or import the directory under a new name with --from`;
        throw new AppError('conflict', text);
      }
      identities.push(found.identity);
    }
    await this.#operation.saveCheckpoint(ctx, { identities });
  }

  async #describeOriginal(ctx: Ctx, source: Source): Promise<string> {
    const anonymous = source.anonymousVolume;
    if (anonymous !== undefined) return `stays in the local volume ${anonymous} until a prune`;
    if (source.keptAs === undefined) return `is kept in ${keptDirectoryOf(source)}`;
    const isKept = await this.#originals.isKept(ctx, source);
    return isKept ? `is kept in the local volume ${source.keptAs}` : 'was removed meanwhile';
  }

  async #copy(ctx: Ctx, source: Source, from: string, equality: Equality): Promise<void> {
    const { bytes, option } = this.#sizeOf(source);
    const progress = (share: number) => {
      this.#operation.reportProgress(Math.round(share * bytes), bytes);
    };
    const copy = (pair: CopyPair) => this.#directories.copy(ctx, pair, equality, progress);
    await this.#withBoth(ctx, source, from, copy).catch((cause: unknown) => {
      if (!hasCode(cause, 'no_space')) throw cause;
      const text =
        `${cause.message} into volume ${source.name} (${formatSize(parseSize(option) ?? 0)}): choose a larger -o size, ` +
        'or free space in its pool ("docker openebs pool ls")';
      throw new AppError('no_space', text, { cause });
    });
  }

  #findDifference(ctx: Ctx, source: Source, from: string, equality: Comparison): Promise<string | null> {
    return this.#withBoth(ctx, source, from, (pair) => this.#directories.compare(ctx, pair, equality));
  }

  /** Gives `work` the original, which is in `directory` now, and the mounted copy. */
  #withBoth<Result>(
    ctx: Ctx,
    source: Source,
    directory: string,
    work: (pair: CopyPair) => Promise<Result>,
  ): Promise<Result> {
    return this.#core.populator.write(ctx, this.#populationOf(source), (to) =>
      this.#originals.read(ctx, this.#originalOf(source), directory, (from) => work({ from, to })),
    );
  }

  /**
   * A file can differ although its size and time are right: after a power failure, or if a program has
   * written through a mapping.
   */
  async #compareAndRecopy(ctx: Ctx, source: Source, from: string): Promise<void> {
    if ((await this.#findDifference(ctx, source, from, 'contents')) === null) return;
    await this.#copy(ctx, source, from, 'contents');
    const file = await this.#findDifference(ctx, source, from, 'contents');
    if (file === null) return;
    const text = `${quote(file, 200)} in ${source.directory} still differs from its copy: stop the programs that write there, and repeat the command`;
    throw new AppError('conflict', text);
  }

  /** Copies what was written since the comparison. */
  async #catchUp(ctx: Ctx, source: Source): Promise<void> {
    const from = keptDirectoryOf(source);
    if ((await this.#findDifference(ctx, source, from, 'times')) === null) return;
    await this.#compareAndRecopy(ctx, source, from);
  }

  async #replaceLocal(ctx: Ctx, source: Source): Promise<void> {
    const { name, local, keptAs } = source;
    if (local === undefined) return;
    if (keptAs === undefined && (await this.#originals.isLocal(ctx, name)))
      await this.#catchUpIfPossible(ctx, source);
    await this.#originals.removeLocal(ctx, name);
    // Registers the volume without options, because Compose 1 rejects a volume whose options differ from the
    // Compose file.
    await this.#core.engine.registerVolume(ctx, name, { labels: local.labels, options: {} });
  }

  /**
   * Programs could write to a bound directory until now. The containers are already removed, so a failure
   * must not block the import.
   */
  async #catchUpIfPossible(ctx: Ctx, source: Source): Promise<void> {
    try {
      await this.#catchUp(ctx, source);
    } catch (reason) {
      ctx.log.warn({ volume: source.name, err: finalErrorOf(ctx, reason) }, 'cannot copy the last changes');
      const warning = `volume ${source.name} may lack the last changes in ${source.directory}: compare their files`;
      await this.#operation.saveCheckpoint(ctx, {
        warnings: [...new Set([...this.#operation.checkpoint().warnings, warning])],
      });
    }
  }

  #originalOf(source: Source): Original {
    return {
      ...source,
      identity: this.#operation.checkpoint().identities[this.#sources.indexOf(source)] ?? '',
    };
  }

  #populationOf({ name }: Source): Population {
    return { operation: this.#operation.id, kind: IMPORT, volume: name };
  }

  #sizeOf(source: Source): Checkpoint['sizes'][number] {
    const size = this.#operation.checkpoint().sizes[this.#sources.indexOf(source)];
    if (size === undefined) throw new AppError('internal', `the import has not measured ${source.directory}`);
    return size;
  }
}
