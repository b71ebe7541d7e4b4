/**
 * The way back from an import: copies volumes to the directories or local volumes that they were, and then
 * removes them. Each public method is one step of an operation, in their order.
 *
 * INVARIANTS
 * - The copy is made beside its destination. It gets there in one rename, after it was compared and flushed.
 * - Before the point of no return, a failure leaves everything as it was.
 * - A volume is removed only after the last comparison. By then its containers are removed, or it has left
 *   its path.
 * - Nothing that is at the destination is ever deleted, except a guard.
 */
import path from 'node:path';
import { z } from 'zod';
import type { Ctx } from '../../context.js';
import { composeProjectOf } from '../../docker/container-labels.js';
import { nameOf } from '../../docker/containers.js';
import { checkSuccessors } from '../../docker/own-files.js';
import { saveContainer } from '../../docker/saved-container.js';
import type { Container } from '../../docker/shapes.js';
import { AppError, hasCode } from '../../errors.js';
import { forEachConcurrently } from '../../lib/concurrently.js';
import { failPoint } from '../../lib/fail-points.js';
import { FreshCalls } from '../../lib/shared-calls.js';
import { few, quote } from '../../lib/text.js';
import type { RunningOperation } from '../../operations/operation.js';
import type { Core } from '../core.js';
import { AT_ONCE } from './copies.js';
import { type Comparison, type CopyPair, type Directories, markTime } from './directories.js';
import { NEVER_PRUNED } from './originals.js';
import { inspectUsers, RecreatedUsers, replacedAmong, saveAll, type WithMounts } from './users.js';

export const exportPlanShape = z.object({
  /** The Compose project whose containers may be stopped, and created again. */
  project: z.string(),
  conversions: z.array(
    z.object({
      volume: z.string(),
      id: z.string(),
      /** Those that the volume has in Docker. */
      labels: z.record(z.string(), z.string()).readonly(),
      /** Where the volume is mounted. Without a path, it becomes a local volume with its name. */
      path: z.string().optional(),
    }),
  ),
  /** The paths whose volumes no longer exist. */
  lost: z.array(z.string()).optional(),
  /** Service -> where Compose has copied secrets and configs into its containers. */
  copiedPaths: z.record(z.string(), z.array(z.string()).readonly()),
});
export type ExportPlan = z.infer<typeof exportPlanShape>;
type Exported = ExportPlan['conversions'][number];

/** A local volume that has a copy has the ID of its export in this label. */
const COPY_LABEL = 'openebs.export';

export class Export {
  readonly #core: Core;
  readonly #operation: RunningOperation<ExportPlan>;
  readonly #plan: ExportPlan;
  readonly #directories: Directories;
  readonly #users: RecreatedUsers;
  readonly #pins = new FreshCalls<void>();
  /** The local volumes that wait for a pin. */
  readonly #unpinned: string[] = [];

  constructor(core: Core, directories: Directories, operation: RunningOperation<ExportPlan>) {
    this.#core = core;
    this.#operation = operation;
    this.#plan = operation.parameters;
    this.#directories = directories;
    this.#users = new RecreatedUsers(core.engine, operation.containers, this.#plan.copiedPaths);
  }

  /** The first copy runs while the containers do. */
  async copy(ctx: Ctx): Promise<void> {
    const users = (await this.#findUsers(ctx, { rejectsOthers: true })).map(saveContainer);
    for (const name of this.#names()) await this.#core.pathMounts.rejectMountsBelow(name);
    await checkSuccessors(ctx, this.#core.engine, replacedAmong(users, this.#names()));
    await this.#forEachPair(ctx, 'in use', (pair) => this.#copy(ctx, pair, 'times'));
  }

  /** Reads all files while the containers still run, and after their stop only the changed ones. */
  async compare(ctx: Ctx): Promise<void> {
    const changedSince = await markTime(ctx);
    await this.#forEachPair(ctx, 'in use', async (pair) => {
      await this.#directories.flush(ctx, pair.from.directory, true);
      await this.#copy(ctx, pair, 'contents');
    });
    await this.#users.suspend(ctx, saveAll(await this.#findUsers(ctx, { rejectsOthers: true })));
    await this.#users.keepFiles(ctx, this.#names());
    // From here on, no program of the host can write to a volume.
    await this.#operation.containers.unmountPaths(ctx, this.#names());
    // Otherwise each series of jobs would attach and detach them all while the containers wait. It must come
    // after `unmountPaths`, which finds such a program by a failed detach.
    await this.#operation.hold(ctx, 'mounted');
    await this.#forEachPair(ctx, 'stopped', async (pair) => {
      await this.#copy(ctx, pair, { changedSince });
      if ((await this.#directories.compare(ctx, pair, { changedSince })) !== null)
        await this.#makeEqual(ctx, pair);
    });
  }

  /** This is the point of no return. Afterwards the copies are final. */
  async removeContainers(ctx: Ctx): Promise<void> {
    const users = saveAll(await this.#findUsers(ctx, { rejectsOthers: false }));
    // If the operation is ended by force, containers must not start on an empty local volume.
    const danger = `its unprotect has not finished, so its data may be in NAME.from-openebs-${this.#operation.id}, and its volumes in the trash`;
    await this.#users.suspend(ctx, users, danger);
    await this.#users.remove(ctx, users, this.#names());
    // Somebody may have started a container since the comparison.
    await this.#forEachPair(ctx, 'stopped', async (pair) => {
      if ((await this.#directories.compare(ctx, pair, 'times')) !== null) await this.#makeEqual(ctx, pair);
      await this.#directories.flush(ctx, pair.to);
    });
  }

  async replaceVolumes(ctx: Ctx): Promise<void> {
    await this.#operation.release(ctx);
    const { conversions } = this.#plan;
    const replaceAll = () =>
      forEachConcurrently(conversions, AT_ONCE, async (one) => {
        if (one.path !== undefined) await this.#returnToPath(ctx, one, one.path);
        await this.#removeVolume(ctx, one);
        if (one.path === undefined) await this.#returnToName(ctx, one);
        await failPoint('after export has switched a volume');
      });
    const local = conversions.findLast((one) => one.path === undefined);
    const renamed = local ? await this.#findCopy(ctx, local) : null;
    if (renamed === null) return replaceAll();
    await this.#directories.inSeries(ctx, { read: [], renamed, isUrgent: true }, replaceAll);
  }

  /** Call it only before the point of no return. */
  async undo(ctx: Ctx): Promise<void> {
    // Deletes the copies before the containers start, because they cannot start on a full disk.
    for (const one of this.#plan.conversions) {
      if (one.path !== undefined) await this.#directories.discard(ctx, this.#copyOf(one));
      else if (await this.#findCopy(ctx, one))
        await this.#core.engine.remove(ctx, 'volumes', this.#copyOf(one));
    }
    const problems = await this.#operation.containers.resume(ctx);
    if (problems.length > 0) await this.#operation.remark(ctx, ...problems);
  }

  #names(): string[] {
    return this.#plan.conversions.map(({ volume }) => volume);
  }

  async #findUsers(
    ctx: Ctx,
    { rejectsOthers }: { readonly rejectsOthers: boolean },
  ): Promise<readonly Container[]> {
    const { engine } = this.#core;
    const { project } = this.#plan;
    const isUser = (one: WithMounts) => engine.volumesOf(one).some((name) => this.#names().includes(name));
    const { users } = await inspectUsers(ctx, engine, isUser);
    const others: string[] = [];
    for (const user of rejectsOthers ? users : [])
      if ((await composeProjectOf(user, (id) => engine.inspect(ctx, 'images', id))) !== project)
        others.push(nameOf(user));
    if (others.length === 0) return users;
    throw new AppError(
      'in_use',
      `containers outside of project ${project} use its volumes or its containers: remove ${few(others)} first`,
    );
  }

  /** Returns the directory or the local volume that has the copy until the switch. */
  #copyOf(one: Exported): string {
    return `${one.path ?? one.volume}.from-openebs-${this.#operation.id}`;
  }

  async #findCopy(ctx: Ctx, one: Exported): Promise<string | null> {
    const found = await this.#core.engine.inspect(ctx, 'volumes', this.#copyOf(one));
    return found?.Labels[COPY_LABEL] === this.#operation.id ? found.Mountpoint : null;
  }

  /** Creates the directory or the local volume for the copy. */
  async #pairOf(ctx: Ctx, one: Exported, directory = this.#copyOf(one)): Promise<CopyPair> {
    const { engine, records } = this.#core;
    // For a job, Docker would create an empty volume in place of one that is gone.
    if ((await records.fetch(ctx, one.volume))?.id !== one.id)
      throw new AppError('not_found', `volume ${one.volume} was removed meanwhile`);
    const from = { directory: one.volume, identity: '', volume: one.volume, isVolumeItself: true };
    if (one.path !== undefined) {
      await this.#directories.create(ctx, directory);
      return { from, to: directory };
    }
    const spec = { Driver: 'local', DriverOpts: NEVER_PRUNED, Labels: { [COPY_LABEL]: this.#operation.id } };
    const found = await this.#findCopy(ctx, one);
    if (found !== null) return { from, to: found };
    await engine.create(ctx, 'volumes', this.#copyOf(one), spec);
    const to = await this.#findCopy(ctx, one);
    if (to === null) throw new AppError('unavailable', `the local volume ${this.#copyOf(one)} was removed`);
    return { from, to };
  }

  /** Calls `work` for each volume and its copy. Its jobs share one container. */
  async #forEachPair(
    ctx: Ctx,
    stage: 'in use' | 'stopped',
    work: (pair: CopyPair) => Promise<void>,
  ): Promise<void> {
    const pairs: CopyPair[] = [];
    for (const one of this.#plan.conversions) pairs.push(await this.#pairOf(ctx, one));
    if (pairs.length === 0) return;
    const volumes = pairs.map(({ from }) => from.directory);
    const series = { read: [], written: pairs.map(({ to }) => to), volumes, isUrgent: stage === 'stopped' };
    await this.#directories.inSeries(ctx, series, async () => {
      for (const pair of pairs) await work(pair);
    });
  }

  #copy(ctx: Ctx, pair: CopyPair, comparison: Comparison): Promise<void> {
    return this.#directories
      .copy(ctx, pair, comparison, () => undefined)
      .catch((cause: unknown) => {
        if (!hasCode(cause, 'no_space')) throw cause;
        const text = `${cause.message} on the disk of ${path.dirname(pair.to)}: free space there, for example with "docker openebs project prune ${this.#plan.project}"`;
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

  /** `git clean` can delete the copy, and after a boot its disk can be missing. */
  async #copyAgainIfLost(ctx: Ctx, one: Exported, to: string): Promise<void> {
    const { records, userDisk } = this.#core;
    // The usual case needs no job.
    if (!(await userDisk.isFree(ctx, this.#copyOf(one)))) return;
    if ((await this.#directories.inspect(ctx, this.#copyOf(one))) !== null) return;
    const isRenamed = (await this.#directories.inspect(ctx, to))?.isEmpty === false;
    if (isRenamed || (await records.fetch(ctx, one.volume))?.id !== one.id) return;
    // Under another name, or the next attempt would take an unfinished copy for the final one.
    const pair = await this.#pairOf(ctx, one, `${this.#copyOf(one)}-unfinished`);
    await this.#makeEqual(ctx, pair);
    await this.#directories.flush(ctx, pair.to);
    await this.#directories.rename(ctx, { from: pair.to, to: this.#copyOf(one) });
  }

  async #returnToPath(ctx: Ctx, one: Exported, to: string): Promise<void> {
    const { pathMounts } = this.#core;
    await this.#copyAgainIfLost(ctx, one, to);
    await pathMounts.remove(ctx, one.volume);
    await pathMounts.unguard(ctx, to);
    await this.#directories.rename(ctx, { from: this.#copyOf(one), to });
    await pathMounts.returnDisks(ctx, to);
  }

  async #removeVolume(ctx: Ctx, one: Exported): Promise<void> {
    const { engine, records } = this.#core;
    const record = await records.fetch(ctx, one.volume);
    if (record?.id !== one.id || (await engine.inspect(ctx, 'volumes', one.volume))?.Driver === 'local')
      return;
    await records.change(ctx, record, (now) => ({ ...now, isExported: true }));
    await engine.remove(ctx, 'volumes', one.volume);
  }

  /** Gives the files of the copy to a local volume with the name of the removed one. */
  async #returnToName(ctx: Ctx, one: Exported): Promise<void> {
    const { engine } = this.#core;
    const to = one.volume;
    const copy = await this.#findCopy(ctx, one);
    if (copy === null) return;
    await engine.create(ctx, 'volumes', to, { Driver: 'local', Labels: one.labels });
    const local = await engine.inspect(ctx, 'volumes', to);
    if (local?.Driver !== 'local') throw new AppError('unavailable', `the local volume ${to} was removed`);
    // The volume has no option against a prune, and no container yet.
    await this.#pin(ctx, to);
    await this.#directories.setAside(ctx, { from: copy, to: local.Mountpoint });
    await engine.remove(ctx, 'volumes', this.#copyOf(one));
  }

  /** The volumes that come during the start of one pin share the next. */
  #pin(ctx: Ctx, volume: string): Promise<void> {
    this.#unpinned.push(volume);
    return this.#pins.run('', () =>
      this.#operation.containers.pin(ctx, { images: [], volumes: this.#unpinned.splice(0) }),
    );
  }
}
