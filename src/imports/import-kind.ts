/**
 * The operation that turns local volumes or a directory into volumes of the plugin. It runs on the host that has the files.
 *
 * Docker has one name space for all drivers, and cannot rename a volume. So the new volume gets its final name at once, and the local
 * one hides it. In the end the directory of the local volume moves into another one, and Docker removes the empty rest.
 *
 * INVARIANTS
 * - No file of the original is ever changed or deleted. Its directory is renamed, in one atomic step.
 * - The name is never free, so Docker never creates an empty volume for it.
 * - Without its directory, no container can start with the local volume. The last comparison comes after that, so no write is lost.
 * - Containers are removed only after the point of no return. Before it, a failure leaves everything as it was.
 * - If somebody has removed the original meanwhile, a failure keeps the copy.
 */
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../context.js';
import type { ListedVolume } from '../docker/docker-volumes.js';
import { AppError, hasCode } from '../errors.js';
import { failPoint } from '../lib/fail-points.js';
import { formatSize, parseSize } from '../lib/size.js';
import { few, quote } from '../lib/text.js';
import type { OperationKind, RunningOperation } from '../operations/operation.js';
import type { Filling } from '../snapshots/filling/fillings.js';
import type { ImportDeps } from './deps.js';
import type { Directories, Equality } from './directories.js';
import { chooseSize, type ImportPlan, planShape, type Source } from './plan.js';
import { findUsers, ImportUsers } from './users.js';

/** The name of this kind of operation. */
export const IMPORT = 'import';

/** A volume that keeps an original has the ID of its import in this label. */
const KEPT_LABEL = 'openebs.import';

const checkpointShape = z.object({
  /** For each source, what its files take, and the option `size`. */
  sizes: z.array(z.object({ bytes: z.number(), option: z.string() })).default([]),
  /** copied: each new volume has had all files once. replacing: containers and local volumes may be gone. */
  phase: z.enum(['copying', 'copied', 'replacing']).default('copying'),
});

type Checkpoint = z.infer<typeof checkpointShape>;

/** Returns the kind of operation. */
export function importKind(deps: ImportDeps): OperationKind<ImportPlan> {
  const of = (operation: RunningOperation<ImportPlan>) => new Import(deps, operation);
  return {
    name: IMPORT,
    parameters: planShape,
    steps: [
      { name: 'measuring the files', run: (ctx, operation) => of(operation).measure(ctx) },
      { name: 'creating the volumes', run: (ctx, operation) => of(operation).create(ctx) },
      { name: 'copying the files', run: (ctx, operation) => of(operation).copy(ctx) },
      { name: 'comparing the files', run: (ctx, operation) => of(operation).compare(ctx) },
      { name: 'setting the originals aside', run: (ctx, operation) => of(operation).setAside(ctx) },
      {
        name: 'replacing the volumes',
        isPointOfNoReturn: true,
        run: (ctx, operation) => of(operation).replace(ctx).catch(keepTrying),
      },
      { name: 'finishing', run: (ctx, operation) => of(operation).finish(ctx) },
    ],
    undo: (ctx, operation) => of(operation).undo(ctx),
  };
}

/** Removed containers come back only if the import goes on. */
function keepTrying(cause: unknown): never {
  throw new AppError('unavailable', `${AppError.from(cause).message}. The import keeps trying`, { cause });
}

/** The steps of one import. */
class Import {
  readonly #deps: ImportDeps;
  readonly #operation: RunningOperation<ImportPlan>;
  readonly #sources: readonly Source[];
  readonly #directories: Directories;
  readonly #users: ImportUsers;

  constructor(deps: ImportDeps, operation: RunningOperation<ImportPlan>) {
    this.#deps = deps;
    this.#operation = operation;
    this.#sources = operation.parameters.sources;
    this.#directories = deps.directoriesOf(operation.id);
    this.#users = new ImportUsers(deps, operation.parameters, operation.id);
  }

  async measure(ctx: Ctx): Promise<void> {
    const given = this.#operation.parameters.options['size'];
    const sizes: Checkpoint['sizes'] = [];
    for (const { name, directory } of this.#sources) {
      const usage = await this.#directories.measure(ctx, directory);
      sizes.push({
        bytes: usage.bytes,
        option: chooseSize(name, usage, given, this.#deps.defaults.sizeBytes),
      });
    }
    await this.#save(ctx, { sizes });
  }

  async create(ctx: Ctx): Promise<void> {
    for (const source of this.#sources) {
      const options = { ...this.#operation.parameters.options, size: this.#sizeOf(source).option };
      await this.#deps.fillings.create(ctx, this.#fillingOf(source), { options });
    }
  }

  /** Containers still run. So they stop only for what changes meanwhile, and not at all if the files do not fit. */
  async copy(ctx: Ctx): Promise<void> {
    for (const source of this.#sources) await this.#copy(ctx, source, source.directory, 'times');
    await this.#save(ctx, { phase: 'copied' });
  }

  async compare(ctx: Ctx): Promise<void> {
    const hasWriters = (await findUsers(ctx, this.#deps, this.#operation.parameters)).some(
      ({ wasRunning }) => wasRunning,
    );
    await this.#users.stop(ctx, 'forget');
    for (const source of this.#sources) {
      if (hasWriters) await this.#copy(ctx, source, source.directory, 'times');
      await this.#makeEqual(ctx, source, source.directory);
    }
  }

  async setAside(ctx: Ctx): Promise<void> {
    const locals = this.#sources.filter(({ local }) => local !== undefined);
    if (locals.length === 0) return;
    await this.#users.stop(ctx, 'forget');
    for (const source of locals) await this.#moveOriginal(ctx, source);
    // A container that has started just before the rename still has the directory.
    await this.#users.stop(ctx, 'forget');
    for (const source of locals) await this.#catchUp(ctx, source);
  }

  async replace(ctx: Ctx): Promise<void> {
    const { fillings } = this.#deps;
    const isRepeated = this.#checkpoint().phase === 'replacing';
    await this.#users.stop(ctx, isRepeated ? 'keep' : 'forget');
    await this.#save(ctx, { phase: 'replacing' });
    await this.#users.remove(ctx);
    for (const source of this.#sources) await this.#replaceLocal(ctx, source);
    const directory = this.#sources.find(({ local }) => local !== undefined)?.local?.directory;
    // Otherwise a power failure could bring the local volume back, and it would hide the new one.
    if (directory !== undefined) await this.#directories.syncVolumes(ctx, directory);
    for (const source of this.#sources) await fillings.complete(ctx, this.#fillingOf(source));
  }

  async finish(ctx: Ctx): Promise<void> {
    const results = this.#sources.map((source) => {
      const size = formatSize(parseSize(this.#sizeOf(source).option) ?? 0);
      const place = source.keptAs === undefined ? source.directory : `the local volume ${source.keptAs}`;
      return `volume ${source.name} has a size of ${size}, and its original is kept in ${place}`;
    });
    await this.#operation.remark(ctx, results.join('; '));
    await this.#users.createAndStart(ctx);
  }

  async undo(ctx: Ctx): Promise<void> {
    const { fillings } = this.#deps;
    const { phase } = this.#checkpoint();
    if (phase === 'replacing') return;
    const orphans: Source[] = [];
    for (const source of this.#sources)
      if (phase === 'copied' && !(await this.#putBack(ctx, source))) orphans.push(source);
    if (orphans.length > 0) {
      const names = few(orphans.map(({ name }) => name));
      await this.#operation.remark(
        ctx,
        `the original of ${names} was removed meanwhile, so its copy stays: check its files`,
      );
    }
    try {
      await this.#users.resume(ctx);
    } finally {
      for (const source of this.#sources)
        await fillings[orphans.includes(source) ? 'complete' : 'abandon'](ctx, this.#fillingOf(source));
    }
  }

  async #copy(ctx: Ctx, source: Source, from: string, equality: Equality): Promise<void> {
    const { bytes, option } = this.#sizeOf(source);
    const progress = (share: number) => {
      this.#operation.reportProgress(Math.round(share * bytes), bytes);
    };
    const copy = (to: string) => this.#directories.copy(ctx, { from, to }, equality, progress);
    await this.#deps.fillings.write(ctx, this.#fillingOf(source), copy).catch((cause: unknown) => {
      if (!hasCode(cause, 'no_space')) throw cause;
      const text =
        `${cause.message} into volume ${source.name} (${formatSize(parseSize(option) ?? 0)}): choose a larger -o size, ` +
        'or free space in its pool ("docker openebs pool ls")';
      throw new AppError('no_space', text, { cause });
    });
  }

  #findDifference(ctx: Ctx, source: Source, from: string, equality: Equality): Promise<string | null> {
    const compare = (to: string) => this.#directories.compare(ctx, { from, to }, equality);
    return this.#deps.fillings.write(ctx, this.#fillingOf(source), compare);
  }

  /** A file can differ although its size and time are right: after a power failure, or if a program has written through a mapping. */
  async #makeEqual(ctx: Ctx, source: Source, from: string): Promise<void> {
    if ((await this.#findDifference(ctx, source, from, 'contents')) === null) return;
    await this.#copy(ctx, source, from, 'contents');
    const file = await this.#findDifference(ctx, source, from, 'contents');
    if (file === null) return;
    const text = `${quote(file, 200)} in ${source.directory} still differs from its copy: stop the programs that write there, and repeat the command`;
    throw new AppError('conflict', text);
  }

  /** Copies what was written since the comparison. */
  async #catchUp(ctx: Ctx, source: Source): Promise<void> {
    const from = keptDirectoryOf(source) ?? source.directory;
    if ((await this.#findDifference(ctx, source, from, 'times')) !== null)
      await this.#makeEqual(ctx, source, from);
  }

  /** The volume that keeps the original has none of its labels, so that `compose down -v` leaves it. */
  async #moveOriginal(ctx: Ctx, source: Source): Promise<void> {
    const [{ keptAs, directory: from }, to] = [source, keptDirectoryOf(source)];
    if (keptAs === undefined || to === undefined) return;
    const { id } = this.#operation;
    if ((await this.#find(ctx, keptAs)) === undefined)
      await this.#deps.engine.create(ctx, 'volumes', keptAs, {
        Driver: 'local',
        Labels: { [KEPT_LABEL]: id },
      });
    await failPoint('after import has created a volume for the original');
    if (!(await this.#hasKeptVolume(ctx, source)))
      throw new AppError('conflict', `the original needs the name ${keptAs}, but another volume has it now`);
    await this.#directories.setAside(ctx, { from, to });
    await failPoint('after import has set the original aside');
  }

  async #replaceLocal(ctx: Ctx, source: Source): Promise<void> {
    const { dockerVolumes, engine } = this.#deps;
    const { name, local, keptAs } = source;
    if (local === undefined) return;
    // After the removal, the name means the new volume.
    if ((await this.#find(ctx, name))?.driver === 'local') {
      // Docker deletes what the volume has, so this makes sure that it has nothing. A bound directory was open for writers until now.
      await (keptAs === undefined ? this.#catchUp(ctx, source) : this.#moveOriginal(ctx, source));
      await engine.remove(ctx, 'volumes', name);
      await failPoint('after import has removed the local volume');
    }
    // Compose 1 refuses a volume with other options than its file has, so Docker learns none.
    await dockerVolumes.register(ctx, name, { labels: local.labels, options: {} });
  }

  /** Returns false if the local volume or its files are gone. */
  async #putBack(ctx: Ctx, source: Source): Promise<boolean> {
    const [{ name, keptAs, directory: from }, to] = [source, keptDirectoryOf(source)];
    if (keptAs === undefined || to === undefined) return true;
    if ((await this.#find(ctx, name))?.driver !== 'local') return false;
    const isOwn = await this.#hasKeptVolume(ctx, source);
    if (!isOwn && (await this.#find(ctx, keptAs)) !== undefined) return true;
    if (!(await this.#directories.putBack(ctx, { from, to }))) return false;
    await failPoint('after import has put the original back');
    if (isOwn) await this.#deps.engine.remove(ctx, 'volumes', keptAs);
    return true;
  }

  async #hasKeptVolume(ctx: Ctx, { keptAs = '' }: Source): Promise<boolean> {
    const kept = await this.#find(ctx, keptAs);
    return kept?.driver === 'local' && kept.labels[KEPT_LABEL] === this.#operation.id;
  }

  async #find(ctx: Ctx, name: string): Promise<ListedVolume | undefined> {
    return (await this.#deps.dockerVolumes.list(ctx)).find((one) => one.name === name);
  }

  #fillingOf({ name }: Source): Filling {
    return { operation: this.#operation.id, kind: IMPORT, volume: name };
  }

  #sizeOf(source: Source): Checkpoint['sizes'][number] {
    const size = this.#checkpoint().sizes[this.#sources.indexOf(source)];
    if (size === undefined) throw new AppError('internal', `the import has not measured ${source.directory}`);
    return size;
  }

  #checkpoint(): Checkpoint {
    return checkpointShape.parse(this.#operation.checkpoint() ?? {});
  }

  #save(ctx: Ctx, changes: Partial<Checkpoint>): Promise<void> {
    return this.#operation.saveCheckpoint(ctx, { ...this.#checkpoint(), ...changes });
  }
}

/** Docker keeps the files of a local volume in `volumes/NAME/_data`. */
function keptDirectoryOf({ directory, keptAs }: Source): string | undefined {
  return keptAs && path.join(directory, '../..', keptAs, path.basename(directory));
}
