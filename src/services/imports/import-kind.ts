/**
 * The operation that turns local volumes or directories into volumes of the plugin. It runs on the host that
 * has the files. README.md has its invariants.
 *
 * Docker has one name space for all drivers, and cannot rename a volume. So the new volume gets its final
 * name at once, and the local one hides it. In the end the directory of the local volume moves into another
 * one, and Docker removes the empty volume.
 *
 * Its step says how far an import has come. The checkpoint has what the steps have found out.
 */
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { AppError } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { forShell } from '../../lib/text.js';
import { type OperationKind, RETRY_ALWAYS, type RunningOperation } from '../../operations/operation.js';
import { mayAbandonLater } from '../../operations/populating/populator.js';
import { ensureLabels } from '../../volumes/labels.js';
import type { Core } from '../core.js';
import { AT_ONCE, Copies, IMPORT, type Measured } from './copies.js';
import type { Directories, DirectoriesOf } from './directories.js';
import { describeUnhidden, type KeptOriginal, KeptOriginals } from './kept-originals.js';
import { keptDirectoryOf, Originals } from './originals.js';
import { chooseSize, type ImportPlan, importPlanShape, recordedImportPlan, type Source } from './plan.js';
import {
  finalErrorOf,
  findUsers,
  hasSource,
  inspectUsers,
  localNames,
  RecreatedUsers,
  saveAll,
} from './users.js';
import { describeSize } from './volume-size.js';

/** The steps that matter to the undo. */
const COMPARING = 'comparing the files';
const REPLACING = 'replacing the volumes';

const HALFWAY =
  'its import has not finished, so its files may be in a volume NAME-original, or in a directory openebs-originals';

const checkpointShape = z.object({
  /** For each source, the `identity` of its directory. */
  identities: z.array(z.string()).default([]),
  /** For each source, what its files take, and the option `size`. */
  sizes: z.array(z.object({ bytes: z.number(), size: z.string() })).default([]),
  /** Set before the first original is renamed. */
  mayHaveMoved: z.boolean().default(false),
  /** What the user must check after the import. */
  warnings: z.array(z.string()).default([]),
});

type Checkpoint = z.infer<typeof checkpointShape>;

export type ReplaceHook = (ctx: Ctx, plan: ImportPlan, originals: readonly KeptOriginal[]) => Promise<void>;

export function importKind(
  core: Core,
  directoriesOf: DirectoriesOf,
  hooks: readonly ReplaceHook[],
): OperationKind<ImportPlan, Checkpoint> {
  const of = (operation: RunningOperation<ImportPlan, Checkpoint>) =>
    new Import(core, directoriesOf(operation.id), operation);
  return {
    name: IMPORT,
    parameters: importPlanShape,
    recordedParameters: recordedImportPlan,
    checkpoint: checkpointShape,
    steps: [
      { name: 'finding the originals', run: (ctx, operation) => of(operation).identify(ctx) },
      { name: 'measuring the files', run: (ctx, operation) => of(operation).measure(ctx) },
      { name: 'creating the volumes', run: (ctx, operation) => of(operation).create(ctx) },
      { name: 'copying the files', run: (ctx, operation) => of(operation).copy(ctx) },
      { name: COMPARING, run: (ctx, operation) => of(operation).compare(ctx) },
      { name: 'preparing the switch', run: (ctx, operation) => of(operation).prepare(ctx) },
      { name: 'setting the originals aside', run: (ctx, operation) => of(operation).setAside(ctx) },
      {
        name: REPLACING,
        isPointOfNoReturn: true,
        // Stopped or removed containers come back only if the import goes on.
        retry: RETRY_ALWAYS,
        async run(ctx, operation) {
          await of(operation).replace(ctx);
          const originals = await of(operation).keptOriginals(ctx);
          for (const hook of hooks) await hook(ctx, operation.parameters, originals);
        },
      },
      { name: 'opening the volumes', retry: RETRY_ALWAYS, run: (ctx, operation) => of(operation).open(ctx) },
      { name: 'finishing', run: (ctx, operation) => of(operation).finish(ctx) },
    ],
    undo: (ctx, operation) => of(operation).undo(ctx),
    // The undo does not throw errors that must not block it, but reports them in its remark.
    undoRetry: RETRY_ALWAYS,
  };
}

/** The steps of one import, in their order. */
class Import {
  readonly #core: Core;
  readonly #operation: RunningOperation<ImportPlan, Checkpoint>;
  readonly #plan: ImportPlan;
  readonly #directories: Directories;
  readonly #originals: Originals;
  readonly #copies: Copies;
  readonly #users: RecreatedUsers;

  constructor(core: Core, directories: Directories, operation: RunningOperation<ImportPlan, Checkpoint>) {
    this.#core = core;
    this.#operation = operation;
    this.#plan = operation.parameters;
    this.#directories = directories;
    this.#originals = new Originals(core, directories, operation.id);
    this.#copies = new Copies(core, directories, this.#originals, operation);
    this.#users = new RecreatedUsers(core.engine, operation.containers, this.#plan.copiedPaths);
  }

  /** A short step of its own, because a restart during a long one can leave a bare mountpoint. */
  async identify(ctx: Ctx): Promise<void> {
    await this.#operation.containers.pin(ctx, { images: [], volumes: localNames(this.#plan) });
    const identities: string[] = [];
    await this.#readEach(ctx, async (source) => {
      identities.push(await this.#originals.identify(ctx, source));
    });
    await this.#operation.saveCheckpoint(ctx, { identities });
  }

  async measure(ctx: Ctx): Promise<void> {
    const { options } = this.#plan;
    const sizes: Checkpoint['sizes'] = [];
    await this.#readEach(ctx, async ({ name, directory }) => {
      const usage = await this.#directories.measure(ctx, directory);
      const size = chooseSize(name, usage, options['size'], this.#core.defaults.sizeBytes);
      sizes.push({ bytes: usage.bytes, size });
    });
    await this.#operation.saveCheckpoint(ctx, { sizes });
  }

  create(ctx: Ctx): Promise<void> {
    return this.#copies.create(ctx, this.#sources());
  }

  /**
   * The first copy runs while containers still run. So they stop only for the later changes, and not at all
   * if the files do not fit.
   */
  async copy(ctx: Ctx): Promise<void> {
    const sources = this.#sources();
    await this.#copies.inSeries(ctx, sources, 'in use', async () => {
      for (const source of sources) await this.#copies.update(ctx, source);
    });
  }

  /**
   * Reads all files while the containers still run, and after their stop only those that have changed since.
   * A repeated step starts over, because a power failure may have damaged the copy.
   */
  async compare(ctx: Ctx): Promise<void> {
    const sources = this.#sources();
    const users = await findUsers(ctx, this.#core.engine, this.#plan);
    const wasInUse = users.some(({ wasRunning }) => wasRunning);
    await this.#copies.unmount(ctx, sources);
    const changedSince = wasInUse ? await this.#copies.verifyWhileInUse(ctx, sources) : undefined;
    await this.#copies.inSeries(ctx, sources, 'stopped', async () => {
      // Before the stop, which would otherwise be longer.
      await forEachConcurrently(sources, AT_ONCE, (source) => this.#originals.prepare(ctx, source));
      const hasStoppedAny = await this.#suspendUsers(ctx);
      await forEachConcurrently(sources, AT_ONCE, async (source) => {
        if (changedSince === undefined) {
          if (hasStoppedAny) await this.#copies.update(ctx, source);
          return this.#copies.verify(ctx, source);
        }
        await this.#copies.verifyChanges(ctx, source, changedSince);
        // For the others, `setAside` does that.
        if (!isReplaced(source)) await this.#copies.catchUp(ctx, source);
      });
    });
  }

  async prepare(ctx: Ctx): Promise<void> {
    await this.#suspendUsers(ctx, HALFWAY);
    await this.#users.keepFiles(ctx, localNames(this.#plan));
  }

  async setAside(ctx: Ctx): Promise<void> {
    const replaced = this.#sources().filter(isReplaced);
    await this.#copies.inSeries(ctx, replaced, 'setting aside', async () => {
      await this.#allowMoves(ctx, replaced);
      await forEachConcurrently(replaced, AT_ONCE, (source) => this.#originals.setAside(ctx, source));
      // A container that has started just before the rename still has the directory.
      await this.#suspendUsers(ctx);
      await forEachConcurrently(replaced, AT_ONCE, (source) => this.#copies.catchUp(ctx, source));
    });
  }

  /** One step, because a container can appear with a local volume as long as that exists. */
  async replace(ctx: Ctx): Promise<void> {
    const { engine } = this.#core;
    const sources = this.#sources();
    // It rejects no container that was created since the stop, because the import must continue.
    const { users } = await inspectUsers(ctx, engine, (one) => hasSource(one, this.#plan));
    await this.#users.remove(ctx, saveAll(users), localNames(this.#plan));
    for (const source of sources)
      if (await this.#isStillWritable(ctx, source)) await this.#catchUpOrWarn(ctx, source);
    for (const source of sources) await this.#addPath(ctx, source);
    await this.#operation.containers.unpin(ctx, localNames(this.#plan));
    for (const { local, name } of sources) {
      if (local === undefined) continue;
      await this.#originals.removeLocal(ctx, name);
      // Without options, because Compose 1 rejects a volume whose options differ from the Compose file.
      const register = () => engine.registerVolume(ctx, name, { labels: local.labels, options: {} });
      await register();
      await ensureLabels(ctx, this.#core, { name, labels: local.labels }, register);
    }
    const directory = sources.find(({ local }) => local !== undefined)?.local?.directory;
    // Otherwise a power failure could bring the local volume back, and it would hide the new one.
    if (directory !== undefined) await this.#directories.syncVolumes(ctx, directory);
  }

  /** Returns what `setAside` has renamed. Any other directory still belongs to the user. */
  async keptOriginals(ctx: Ctx): Promise<KeptOriginal[]> {
    const { id: operation } = this.#operation;
    const since = new Date().toISOString();
    const kept: KeptOriginal[] = [];
    for (const source of this.#sources()) {
      const name = keptNameOf(source);
      if (name === undefined) continue;
      const { bytes, identity, keptAs } = source;
      const volume = { name: source.name, id: await this.#idOf(ctx, source.name) };
      const kind = keptAs === undefined ? 'directory' : 'local volume';
      kept.push({ operation, volume, kind, name, identity, bytes, since });
    }
    return kept;
  }

  /** Containers can write from here on, so neither this step nor a later one copies. */
  async open(ctx: Ctx): Promise<void> {
    await forEachConcurrently(this.#plan.sources, AT_ONCE, (source) => this.#copies.open(ctx, source));
  }

  async finish(ctx: Ctx): Promise<void> {
    await this.#remarkOnResult(ctx);
    const names = this.#plan.sources.map(({ name }) => name);
    const ofPaths = await this.#core.pathMounts.mount(ctx, names).then(
      () => [],
      (reason: unknown) => [AppError.from(reason).message],
    );
    const problems = [...ofPaths, ...(await this.#operation.containers.resume(ctx))];
    // Only now, so that the containers do not wait for it. A project hides its originals itself.
    if (this.#plan.project === undefined) await this.#remarkOnResult(ctx, await this.#hideOriginals(ctx));
    if (problems.length > 0)
      throw new AppError('conflict', `the data is imported. But ${problems.join('. Also, ')}`);
  }

  async undo(ctx: Ctx): Promise<void> {
    const { containers } = this.#operation;
    if (this.#operation.hasReached(REPLACING)) return;
    const { back, lost, failures } = await this.#putOriginalsBack(ctx);

    // The copies go before the containers start, which cannot start on a full disk.
    const cleanupErrors: unknown[] = [];
    const noteError = (reason: unknown) => cleanupErrors.push(reason);
    for (const source of back) await this.#copies.delete(ctx, source).catch(noteError);
    for (const source of lost) await this.#copies.keepUnverified(ctx, source).catch(noteError);

    // The containers need all of their originals. Each throw makes the runner repeat the undo.
    if (failures.length > 0) throw AppError.from(failures[0]);
    await containers.unpin(ctx, localNames(this.#plan));
    const problems = await (lost.length === 0 ? containers.resume(ctx) : containers.settle(ctx));

    const busy = cleanupErrors.find(mayAbandonLater);
    if (busy !== undefined) throw AppError.from(busy);
    await this.#operation.remark(
      ctx,
      ...lost.map((source) => this.#copies.describeUnverified(source)),
      ...problems,
      ...cleanupErrors.map((reason) => `cannot clean up: ${finalErrorOf(ctx, reason).message}`),
    );
  }

  /** Takes them out of Docker's directory of volumes. Returns for each such volume where its files are. */
  async #hideOriginals(ctx: Ctx): Promise<Map<string, string>> {
    const kept = new KeptOriginals(this.#core, () => this.#directories);
    const hidden = new Map<string, string>();
    for (const original of await this.keptOriginals(ctx)) {
      const source = this.#plan.sources.find(({ keptAs }) => keptAs === original.name);
      if (source === undefined) continue;
      try {
        const directory = await kept.hideBehindName(ctx, original, keptDirectoryOf(source));
        if (directory !== null) hidden.set(original.name, directory);
      } catch (err) {
        ctx.signal.throwIfAborted();
        ctx.log.warn({ volume: original.name, err }, "cannot take an original out of Docker's volumes");
      }
    }
    return hidden;
  }

  /** @param hidden the result of `#hideOriginals`, once that has run */
  async #remarkOnResult(ctx: Ctx, hidden?: ReadonlyMap<string, string>): Promise<void> {
    const remarks: string[] = [];
    // A project lists the originals that are set aside.
    const isListed = (one: Source) => this.#plan.protection !== undefined && keptNameOf(one) !== undefined;
    for (const source of this.#sources().filter((one) => !isListed(one))) {
      const { keptAs = '' } = source;
      const directory = hidden?.get(keptAs);
      const size = describeSize(source.size, this.#plan.options);
      const original =
        directory === undefined
          ? await this.#originals.describe(ctx, source)
          : `is kept in ${directory}, which the local volume ${keptAs} shows`;
      remarks.push(`volume ${source.name} ${size}, and its original ${original}`);
      const advice = `when everything works, free that space: docker volume rm ${keptAs}`;
      if (directory !== undefined) remarks.push(`${advice} && sudo rm -r ${forShell(directory)}`);
      else if (hidden && (await this.#originals.isKept(ctx, source)))
        remarks.push(describeUnhidden(keptAs), advice);
    }
    for (const { Name } of await this.#originals.volumesWithLateFiles(ctx))
      remarks.push(`the local volume ${Name} has what containers wrote while the plugin was down`);
    await this.#operation.remark(ctx, ...remarks, ...this.#operation.checkpoint().warnings);
  }

  /** A source with a failure is neither back nor lost, so its copy stays as it is. */
  async #putOriginalsBack(ctx: Ctx): Promise<{ back: Source[]; lost: Source[]; failures: unknown[] }> {
    // Until then no original has moved, and no copy is complete enough to keep.
    if (!this.#operation.hasReached(COMPARING)) return { back: this.#plan.sources, lost: [], failures: [] };
    const { mayHaveMoved } = this.#operation.checkpoint();
    const back: Source[] = [];
    const lost: Source[] = [];
    const failures: unknown[] = [];
    for (const source of this.#sources()) {
      try {
        if (await this.#originals.putBack(ctx, source, mayHaveMoved)) back.push(source);
        else lost.push(source);
      } catch (reason) {
        failures.push(reason);
      }
    }
    return { back, lost, failures };
  }

  async #addPath(ctx: Ctx, { atPath, directory: path, name }: Source): Promise<void> {
    if (atPath === undefined) return;
    const id = await this.#idOf(ctx, name);
    const { project = '' } = this.#plan;
    await this.#core.pathMounts.add(ctx, { volume: name, id, project, path, named: atPath.named });
  }

  /** The import has created its volumes, so its own record does not name them. */
  async #idOf(ctx: Ctx, volume: string): Promise<string> {
    return (await this.#core.records.fetch(ctx, volume))?.id ?? '';
  }

  /**
   * From here on, the undo needs jobs. So this first tries one: the last copy may have filled the disk, and
   * then none can start.
   */
  async #allowMoves(ctx: Ctx, [first]: readonly Source[]): Promise<void> {
    if (first !== undefined) await this.#directories.inspect(ctx, first.directory);
    await this.#operation.saveCheckpoint(ctx, { mayHaveMoved: true });
  }

  /** Calls `read` for one source after the other. Its jobs share one container. */
  #readEach(ctx: Ctx, read: (source: Source) => Promise<void>): Promise<void> {
    const { sources } = this.#plan;
    const series = { read: sources.map(({ directory }) => directory), isUrgent: true };
    return this.#directories.inSeries(ctx, series, async () => {
      for (const source of sources) await read(source);
    });
  }

  /** Returns true if a container ran. */
  async #suspendUsers(ctx: Ctx, danger?: string): Promise<boolean> {
    const users = await findUsers(ctx, this.#core.engine, this.#plan);
    await this.#users.suspend(ctx, users, danger);
    return users.some(({ wasRunning }) => wasRunning);
  }

  /** No rename keeps containers from a local volume that is bound to a directory. */
  async #isStillWritable(ctx: Ctx, { keptAs, local, name }: Source): Promise<boolean> {
    const isBound = local !== undefined && keptAs === undefined;
    return isBound && (await this.#originals.isLocal(ctx, name));
  }

  /** The containers are already removed, so a failure must not block the import. */
  async #catchUpOrWarn(ctx: Ctx, source: Measured): Promise<void> {
    try {
      await this.#copies.catchUp(ctx, source);
    } catch (reason) {
      ctx.log.warn({ volume: source.name, err: finalErrorOf(ctx, reason) }, 'cannot copy the last changes');
      const warning = `volume ${source.name} may lack the last changes in ${source.directory}: compare their files`;
      await this.#operation.saveCheckpoint(ctx, {
        warnings: [...new Set([...this.#operation.checkpoint().warnings, warning])],
      });
    }
  }

  /** Returns the sources with what `identify` and `measure` have found. */
  #sources(): Measured[] {
    const { identities, sizes } = this.#operation.checkpoint();
    return this.#plan.sources.map((source, index) => {
      const identity = identities[index];
      const measured = sizes[index];
      if (identity === undefined || measured === undefined)
        throw new AppError('internal', `the import has not measured ${source.directory}`);
      return { ...source, identity, bytes: measured.bytes, size: measured.size };
    });
  }
}

/** Returns the local volume or the hidden directory that gets the original, if one does. */
function keptNameOf({ atPath, keptAs }: Source): string | undefined {
  return keptAs ?? atPath?.renamedTo;
}

/** False for a directory that is only copied: no container gets the new volume in its place. */
function isReplaced({ atPath, local }: Source): boolean {
  return (local ?? atPath) !== undefined;
}
