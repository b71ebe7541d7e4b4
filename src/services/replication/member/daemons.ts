/** Runs the daemons that the member's file names. The caller holds the lock of the member. */
import { totalmem } from 'node:os';
import { type Ctx, withDeadline } from '../../../context.js';
import { makeDirectory } from '../../../dataplane/directories.js';
import { AppError } from '../../../errors.js';
import { exists } from '../../../lib/files.js';
import { failPoint } from '../../../lib/fail-points.js';
import type { Core } from '../../core.js';
import { type CephTools, compareVersions } from '../ceph/admin.js';
import type { Daemon } from '../ceph/configuration.js';
import { addressShape } from '../record.js';
import { containerNameOf, containerOf } from './containers.js';
import { findDevice, IMAGE_FILE } from './disk.js';
import { type DaemonEntry, type MemberFile, memberPath, writeMemberFile } from './member-file.js';
import type { DaemonProblem } from './routes.js';

/** An OSD needs some seconds to format or to grow, and much longer on a hard disk. */
const START_MS = 150_000;
/** A daemon that is asked to stop tells the others, so that writers do not wait for it. */
const STOP_SECONDS = 30;

/** Not every `not_found` means this: the engine also reports a missing image or container that way. */
class MissingDataError extends AppError {
  constructor(message: string) {
    super('not_found', message);
  }
}

export class Daemons {
  readonly #core: Core;
  readonly #tools: CephTools;
  /** Why the container of a daemon could not be started. */
  readonly #failures = new Map<Daemon, DaemonProblem>();

  constructor(core: Core, tools: CephTools) {
    this.#core = core;
    this.#tools = tools;
  }

  /** Gives a new daemon its data, and starts it. Returns the changed file, as all methods here do. */
  async add(ctx: Ctx, member: MemberFile, daemon: Daemon, login: Pick<DaemonEntry, 'id' | 'secret'>) {
    const { paths } = this.#core;
    const entry = member.daemons[daemon] ?? {
      ...login,
      ...(await this.#currentImage(ctx)),
      isFormatted: daemon === 'mgr',
    };
    let now = await this.#save(member, daemon, entry);
    if (!entry.isFormatted) {
      await makeDirectory(paths, memberPath(paths, daemon));
      now = await this.run(ctx, now, daemon);
      await failPoint('after daemon format');
      now = await this.#save(now, daemon, { ...entry, isFormatted: true });
    }
    return this.run(ctx, now, daemon);
  }

  /**
   * Applies the file to the container of a daemon, and waits until the daemon runs.
   * @throws with a clause that says why it does not
   */
  async run(ctx: Ctx, member: MemberFile, daemon: Daemon): Promise<MemberFile> {
    const { roles } = this.#core;
    if (member.daemons[daemon] === undefined) return member;
    try {
      const now = await this.#prepareStart(ctx, member, daemon);
      const entry = now.daemons[daemon];
      if (entry)
        await roles.ensure(
          withDeadline(ctx, START_MS),
          containerOf(now, daemon, entry, this.#surroundings()),
        );
      this.#failures.delete(daemon);
      return now;
    } catch (reason) {
      const code = reason instanceof MissingDataError ? 'file_missing' : 'not_running';
      this.#failures.set(daemon, { code, message: AppError.from(reason).message.trim() });
      throw reason;
    }
  }

  /** Restarts a daemon with the image of this plugin, unless it has that. */
  async upgrade(ctx: Ctx, member: MemberFile, daemon: Daemon): Promise<MemberFile> {
    const entry = member.daemons[daemon];
    if (entry === undefined || this.isCurrent(entry)) return this.run(ctx, member, daemon);
    const current = await this.#currentImage(ctx);
    if (compareVersions(current.version, entry.version) < 0)
      throw new AppError(
        'conflict',
        `it runs Ceph ${entry.version.number}, and Ceph cannot go back to an older version`,
      );
    await this.#core.roles.remove(ctx, containerNameOf(daemon), STOP_SECONDS);
    await failPoint('after daemon stop');
    return this.run(ctx, await this.#save(member, daemon, { ...entry, ...current }), daemon);
  }

  /** Kills a daemon whose data will be deleted. */
  kill(ctx: Ctx, daemon: Daemon): Promise<void> {
    this.#failures.delete(daemon);
    return this.#core.roles.remove(ctx, containerNameOf(daemon), 0);
  }

  isCurrent({ image }: DaemonEntry): boolean {
    return image.name === this.#core.engine.cephImage.reference;
  }

  /** Returns why a daemon does not run; null if it does. */
  async problemOf(ctx: Ctx, daemon: Daemon): Promise<DaemonProblem | null> {
    const name = containerNameOf(daemon);
    const { status } = await this.#core.roles.observe(ctx, name).catch(() => ({ status: null }));
    if (status === null)
      return (
        this.#failures.get(daemon) ?? { code: 'not_running', message: `the container ${name} does not run` }
      );
    if (status.state !== 'error') return null;
    if (status.code === 'file_missing') return { code: status.code, message: status.error };
    return { code: 'not_running', message: `${status.error} (see "docker logs ${name}")` };
  }

  /** Finds what a new container needs. A container that works has all of it. */
  async #prepareStart(ctx: Ctx, member: MemberFile, daemon: Daemon): Promise<MemberFile> {
    const { paths, roles } = this.#core;
    const { settings, status } = await roles.observe(ctx, containerNameOf(daemon));
    if (status !== null && status.code !== 'file_missing') return member;
    const needed = { mon: ['mon'], mgr: [], osd: member.device === null ? ['osd', IMAGE_FILE] : ['osd'] }[
      daemon
    ];
    for (const file of needed.map((name) => memberPath(paths, name)))
      if (!(await exists(paths.view(file)))) throw new MissingDataError(`${file} is missing`);
    const now = await this.#withImage(ctx, member, daemon);
    if (daemon !== 'osd' || now.device === null) return now;
    const device = await findDevice(ctx, now);
    if (device === null) throw new MissingDataError(`its device is missing (it was ${now.device})`);
    if (settings.get('disk') !== device) await this.kill(ctx, daemon);
    if (device !== now.device) await writeMemberFile(paths, { ...now, device });
    return { ...now, device };
  }

  /** A prune takes the image of a stopped daemon. The plugin's own will do if it has the same Ceph. */
  async #withImage(ctx: Ctx, member: MemberFile, daemon: Daemon): Promise<MemberFile> {
    const entry = member.daemons[daemon];
    if (entry === undefined || (await this.#core.engine.inspect(ctx, 'images', entry.image.id)))
      return member;
    const current = await this.#currentImage(ctx);
    if (compareVersions(current.version, entry.version) === 0)
      return this.#save(member, daemon, { ...entry, ...current });
    throw new AppError(
      'conflict',
      `the image with its Ceph ${entry.version.number} was removed. To start it with ${current.version.number}: docker openebs pool upgrade ${member.pool.name}`,
    );
  }

  async #currentImage(ctx: Ctx): Promise<Pick<DaemonEntry, 'image' | 'version'>> {
    const own = await this.#core.engine.cephImage.require();
    const image = { id: await own.ensure(ctx), name: own.reference };
    return { image, version: await this.#tools.version(ctx) };
  }

  async #save(member: MemberFile, daemon: Daemon, entry: DaemonEntry): Promise<MemberFile> {
    if (member.daemons[daemon] === entry) return member;
    const changed = { ...member, daemons: { ...member.daemons, [daemon]: entry } };
    await writeMemberFile(this.#core.paths, changed);
    return changed;
  }

  #surroundings() {
    const { clusterId, config, paths, records } = this.#core;
    return {
      paths,
      cluster: clusterId,
      clients: records.nodeRecords().flatMap(({ address }) => addressShape.safeParse(address).data ?? []),
      drainSeconds: Math.ceil(config.drainTimeoutMs / 1000),
      memoryBytes: totalmem(),
    };
  }
}
