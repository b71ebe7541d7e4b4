/**
 * The operation of `project unprotect`. It copies each volume that `project protect` has made back to a
 * directory or a local volume, and then removes it.
 *
 * INVARIANTS
 * - The copy is made beside its place. It gets there in one rename, after it was compared and flushed.
 * - Before the point of no return, a failure leaves the project as it was.
 * - A volume is removed only after the last comparison, which comes after its containers were removed.
 * - Nothing that is at the former place is ever deleted, except the link that `project protect` has left.
 */
import path from 'node:path';
import { createHash } from 'node:crypto';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { composeProjectOf, isOwnContainer } from '../../docker/container-labels.js';
import { nameOf } from '../../docker/containers.js';
import type { Container } from '../../docker/shapes.js';
import { AppError, hasCode } from '../../errors.js';
import { failPoint } from '../../lib/fail-points.js';
import { few, quote } from '../../lib/text.js';
import { type OperationKind, RETRY_ALWAYS, type RunningOperation } from '../../operations/operation.js';
import { forgetDeployments } from '../projects/kept-images.js';
import { conversionShape } from '../projects/places/shapes.js';
import { removeSnapshot } from '../projects/removal.js';
import type { ProtectionDeps } from './deps.js';
import type { CopyPair, Directories } from './directories.js';
import { NEVER_PRUNED } from './originals.js';
import { inspectUsers, RecreatedUsers, saveAll } from './users.js';
import { withOverride, withRemounts } from './mounts.js';
import { isOverrideOfPlugin } from '../projects/protection/override.js';

const planShape = z.object({
  project: z.string(),
  /** Those whose volume still exists, with its ID and Docker's labels. */
  conversions: z.array(
    conversionShape.extend({ id: z.string(), labels: z.record(z.string(), z.string()).readonly() }),
  ),
  override: z.string().optional(),
  /** Service -> where Compose has copied secrets and configs into its containers. */
  copiedPaths: z.record(z.string(), z.array(z.string()).readonly()),
});
export type ExportPlan = z.infer<typeof planShape>;
type Exported = ExportPlan['conversions'][number];

const checkpointShape = z.object({
  /** replacing: the containers may be gone. switching: the copies are final, and volumes may be gone. */
  phase: z.enum(['copying', 'replacing', 'switching']).default('copying'),
});
type Checkpoint = z.infer<typeof checkpointShape>;

/** A local volume that has a copy has the ID of its export in this label. */
const COPY_LABEL = 'openebs.export';

export function exportKind(deps: ProtectionDeps): OperationKind<ExportPlan, Checkpoint> {
  const of = (operation: RunningOperation<ExportPlan, Checkpoint>) => new Export(deps, operation);
  return {
    name: 'export',
    parameters: planShape,
    checkpoint: checkpointShape,
    steps: [
      { name: 'copying the files', run: (ctx, operation) => of(operation).copy(ctx) },
      { name: 'comparing the files', run: (ctx, operation) => of(operation).compare(ctx) },
      {
        name: 'replacing the volumes',
        isPointOfNoReturn: true,
        // Stopped or removed containers come back only if the export goes on.
        retry: RETRY_ALWAYS,
        run: (ctx, operation) => of(operation).replace(ctx),
      },
      { name: 'finishing', run: (ctx, operation) => of(operation).finish(ctx) },
    ],
    undo: (ctx, operation) => of(operation).undo(ctx),
  };
}

/** Returns the path or the local volume that has the data of a volume after the export. */
export function destinationOf({ from, id, source }: Pick<Exported, 'from' | 'id' | 'source'>): string {
  // Docker names anonymous volumes in this form.
  return from === 'anonymous volume' ? createHash('sha256').update(id).digest('hex') : source;
}

class Export {
  readonly #deps: ProtectionDeps;
  readonly #operation: RunningOperation<ExportPlan, Checkpoint>;
  readonly #plan: ExportPlan;
  readonly #directories: Directories;
  readonly #users: RecreatedUsers;

  constructor(deps: ProtectionDeps, operation: RunningOperation<ExportPlan, Checkpoint>) {
    this.#deps = deps;
    this.#operation = operation;
    this.#plan = operation.parameters;
    this.#directories = deps.directoriesOf(operation.id);
    this.#users = new RecreatedUsers(deps, operation.containers, this.#plan.copiedPaths);
  }

  /** The first copy runs while the containers do. */
  async copy(ctx: Ctx): Promise<void> {
    await this.#findUsers(ctx, { rejectsOthers: true });
    for (const one of this.#plan.conversions) {
      await this.#rejectTakenPlace(ctx, one);
      await this.#copy(ctx, await this.#pairOf(ctx, one), 'times');
    }
  }

  async compare(ctx: Ctx): Promise<void> {
    await this.#users.suspend(ctx, saveAll(await this.#findUsers(ctx, { rejectsOthers: true })));
    for (const one of this.#plan.conversions) {
      await this.#rejectTakenPlace(ctx, one);
      await this.#makeEqual(ctx, await this.#pairOf(ctx, one));
    }
  }

  async replace(ctx: Ctx): Promise<void> {
    const { conversions, override } = this.#plan;
    if (this.#operation.checkpoint().phase !== 'switching') {
      await this.#operation.saveCheckpoint(ctx, { phase: 'replacing' });
      const remounts = conversions
        .map((one) => ({ from: one.volume, to: destinationOf(one) }))
        .filter(({ from, to }) => from !== to);
      await this.#users.remove(ctx, saveAll(await this.#findUsers(ctx, { rejectsOthers: false })), (spec) =>
        withRemounts(override === undefined ? spec : withOverride(spec, override, false), remounts),
      );
      // Somebody may have started a container since the comparison.
      for (const one of conversions) {
        const pair = await this.#pairOf(ctx, one);
        if ((await this.#directories.compare(ctx, pair, 'times')) !== null) await this.#makeEqual(ctx, pair);
        await this.#directories.flush(ctx, pair.to);
      }
      await this.#operation.saveCheckpoint(ctx, { phase: 'switching' });
    }
    await this.#operation.release(ctx);
    for (const one of conversions) {
      await this.#switch(ctx, one);
      await failPoint('after export has switched a volume');
    }
    await this.#removeOverride(ctx);
  }

  async finish(ctx: Ctx): Promise<void> {
    const { projects, tracker } = this.#deps;
    const { conversions, project } = this.#plan;
    await tracker.change(ctx, project, (now) => ({ ...now, protection: undefined, snapshotSkip: undefined }));
    const problems = await this.#operation.containers.resume(ctx);
    // The volumes have taken their parts of these snapshots into the trash.
    for (const manifest of (await projects.files.list(project)).manifests)
      if (manifest.volumes.some(({ id }) => conversions.some((one) => one.id === id)))
        await removeSnapshot(ctx, projects, manifest);
    await forgetDeployments(ctx, projects, project);
    if (problems.length > 0)
      throw new AppError('conflict', `the data is back. But ${problems.join('. Also, ')}`);
  }

  async undo(ctx: Ctx): Promise<void> {
    if (this.#operation.checkpoint().phase !== 'copying') return;
    // Deletes the copies before the containers start, because they cannot start on a full disk.
    for (const one of this.#plan.conversions) {
      if (one.from === 'directory') await this.#directories.discard(ctx, this.#copyOf(one));
      else if (await this.#findCopy(ctx, one))
        await this.#deps.engine.remove(ctx, 'volumes', this.#copyOf(one));
    }
    const problems = await this.#operation.containers.resume(ctx);
    if (problems.length > 0) await this.#operation.remark(ctx, ...problems);
  }

  async #findUsers(
    ctx: Ctx,
    { rejectsOthers }: { readonly rejectsOthers: boolean },
  ): Promise<readonly Container[]> {
    const { engine } = this.#deps;
    const { conversions, project } = this.#plan;
    const names = conversions.map(({ volume }) => volume);
    const isUser = (one: Container) =>
      !isOwnContainer(one) &&
      one.Mounts.some(({ Driver, Name }) => Driver !== 'local' && names.includes(Name));
    const { users } = await inspectUsers(ctx, this.#deps, isUser);
    const others: string[] = [];
    for (const user of rejectsOthers ? users : [])
      if ((await composeProjectOf(user, (id) => engine.inspect(ctx, 'images', id))) !== project)
        others.push(nameOf(user));
    if (others.length === 0) return users;
    throw new AppError(
      'in_use',
      `containers outside of project ${project} use its volumes: remove ${few(others)} first`,
    );
  }

  async #rejectTakenPlace(ctx: Ctx, one: Exported): Promise<void> {
    const to = destinationOf(one);
    const isTaken =
      one.from === 'directory'
        ? (await this.#directories.inspect(ctx, to))?.isEmpty === false
        : one.from === 'anonymous volume' && (await this.#deps.engine.inspect(ctx, 'volumes', to)) !== null;
    if (isTaken)
      throw new AppError(
        'conflict',
        `the data of volume ${one.volume} belongs in ${to}, which has other files now: move them away`,
      );
  }

  /** Returns the directory or the local volume that has the copy until the switch. */
  #copyOf({ from, source, volume }: Exported): string {
    return `${from === 'directory' ? source : volume}.from-openebs-${this.#operation.id}`;
  }

  async #findCopy(ctx: Ctx, one: Exported): Promise<string | null> {
    const found = await this.#deps.engine.inspect(ctx, 'volumes', this.#copyOf(one));
    return found?.Labels[COPY_LABEL] === this.#operation.id ? found.Mountpoint : null;
  }

  /** Creates the place of the copy. */
  async #pairOf(ctx: Ctx, one: Exported): Promise<CopyPair> {
    const { engine, records } = this.#deps;
    // For a job, Docker would create an empty volume in place of one that is gone.
    if ((await records.fetch(ctx, one.volume))?.id !== one.id)
      throw new AppError('not_found', `volume ${one.volume} was removed meanwhile`);
    const from = { directory: one.volume, identity: '', volume: one.volume, isVolumeItself: true };
    if (one.from === 'directory') {
      await this.#directories.create(ctx, this.#copyOf(one));
      return { from, to: this.#copyOf(one) };
    }
    const spec = { Driver: 'local', DriverOpts: NEVER_PRUNED, Labels: { [COPY_LABEL]: this.#operation.id } };
    if ((await this.#findCopy(ctx, one)) === null)
      await engine.create(ctx, 'volumes', this.#copyOf(one), spec);
    const to = await this.#findCopy(ctx, one);
    if (to === null) throw new AppError('unavailable', `the local volume ${this.#copyOf(one)} was removed`);
    return { from, to };
  }

  #copy(ctx: Ctx, pair: CopyPair, equality: 'times' | 'contents'): Promise<void> {
    return this.#directories
      .copy(ctx, pair, equality, () => undefined)
      .catch((cause: unknown) => {
        if (!hasCode(cause, 'no_space')) throw cause;
        const text = `${cause.message} on the disk of ${path.dirname(pair.to)}: free space there, for example by deleting the originals that "project protect" has kept`;
        throw new AppError('no_space', text, { cause });
      });
  }

  async #makeEqual(ctx: Ctx, pair: CopyPair): Promise<void> {
    await this.#copy(ctx, pair, 'times');
    if ((await this.#directories.compare(ctx, pair, 'contents')) === null) return;
    await this.#copy(ctx, pair, 'contents');
    const file = await this.#directories.compare(ctx, pair, 'contents');
    if (file !== null)
      throw new AppError(
        'conflict',
        `${quote(file, 200)} in volume ${pair.from.directory} still differs from its copy: stop the programs that write there, and repeat the command`,
      );
  }

  async #switch(ctx: Ctx, one: Exported): Promise<void> {
    const { engine, records } = this.#deps;
    const to = destinationOf(one);
    if (one.from === 'directory') await this.#directories.replaceLink(ctx, { from: this.#copyOf(one), to });
    if (
      (await records.fetch(ctx, one.volume))?.id === one.id &&
      (await engine.inspect(ctx, 'volumes', one.volume))?.Driver !== 'local'
    )
      await engine.remove(ctx, 'volumes', one.volume);
    const copy = one.from === 'directory' ? null : await this.#findCopy(ctx, one);
    if (copy === null) return;
    await engine.create(ctx, 'volumes', to, {
      Driver: 'local',
      Labels: one.from === 'local volume' ? one.labels : {},
    });
    const local = await engine.inspect(ctx, 'volumes', to);
    if (local?.Driver !== 'local') throw new AppError('unavailable', `the local volume ${to} was removed`);
    // The volume has no option against a prune, and no container yet.
    await this.#operation.containers.pin(ctx, { images: [], volumes: [to] });
    await this.#directories.setAside(ctx, { from: copy, to: local.Mountpoint });
    await engine.remove(ctx, 'volumes', this.#copyOf(one));
  }

  async #removeOverride(ctx: Ctx): Promise<void> {
    const { disk } = this.#deps;
    const { override } = this.#plan;
    const file = override === undefined ? null : await disk.readFile(ctx, override, 2 ** 20);
    if (file && isOverrideOfPlugin(file)) await disk.write(ctx, { ...file, copy: null });
  }
}
