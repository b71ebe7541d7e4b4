/**
 * Starts the containers that boot-hold.ts has held, if their project is still on this host. Also keeps the
 * list for the next boot.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../../context.js';
import { AppError } from '../../../errors.js';
import { wouldHaveStarted } from '../../../docker/boot-hold.js';
import { startContainers } from '../../../docker/lifecycle.js';
import { saveContainer, type SavedContainer } from '../../../docker/saved-container.js';
import type { FailoverRecord } from '../failover-record.js';
import { keys } from '../../../cluster/state/keys.js';
import { titleOf } from '../records.js';
import type { HoldList } from './boot-hold.js';
import type { FailoverDeps } from '../deps.js';
import { evictionsOf, isEvicted } from './evictions.js';
import { savedContainersOf } from './old-host.js';
import { isWaiting } from './waiting.js';

/** Knows which projects wait since the start of the engine. */
export class HeldProjects {
  readonly #deps: FailoverDeps;
  #list: HoldList | null = null;
  /** Null until the list is loaded. */
  #waiting: Set<string> | null = null;

  constructor(deps: FailoverDeps) {
    this.#deps = deps;
  }

  /** Call it first. Never rejects. */
  async load(ctx: Ctx): Promise<void> {
    const { bootHold, engineRun } = this.#deps;
    this.#list = await bootHold.read().catch((err: unknown) => {
      ctx.log.warn({ err }, 'cannot read which containers were held at boot');
      return null;
    });
    this.#waiting = new Set(this.#list?.engineRun === engineRun() ? [] : this.#list?.projects);
  }

  names(): string[] {
    return [...(this.#waiting ?? [])];
  }

  has(name: string): boolean {
    return this.#waiting?.has(name) ?? true;
  }

  /**
   * @throws `unavailable` until this host has a heartbeat, etcd and the engine answer, and the volumes of the
   * project can be mounted
   */
  async release(ctx: Ctx, name: string): Promise<void> {
    const { bootHold, engine } = this.#deps;
    const running = await this.#confirm(ctx, name).catch((cause: unknown) => {
      const text = `it does not know whether another host has taken over (${AppError.from(cause).message}). If you know that none has, use "docker start"`;
      throw new AppError('unavailable', text, { cause });
    });
    const held = this.#list ? await bootHold.held(this.#list, name) : [];
    const members = await savedContainersOf(ctx, this.#deps, name);
    const asWanted = (one: SavedContainer) => ({
      ...one,
      wasRunning:
        running?.includes(one.name) === true ||
        held.some((state) => state.id === one.id && wouldHaveStarted(one.spec, state)),
    });
    const warn = (err: unknown) => {
      ctx.log.error(
        { project: titleOf(name), err },
        'cannot start a container after the start of the engine',
      );
    };
    // These containers are not part of the project. They only inherit its label from their images.
    for (const { id } of held.filter((one) => !members.some((member) => member.id === one.id))) {
      const foreign = await engine.inspect(ctx, 'containers', id);
      if (foreign) await startContainers(ctx, engine, [asWanted(saveContainer(foreign))]).catch(warn);
    }
    // Tries once, like the engine, but retries if a volume is unavailable: after a power failure, Ceph may
    // start later than this host.
    if (running !== null)
      await this.#deps.projects.start(ctx, members.map(asWanted)).catch((err: unknown) => {
        if (isWaiting(err)) throw err;
        warn(err);
      });
    this.#waiting?.delete(name);
  }

  /**
   * Returns the containers that ran. Returns null if the project is on another host, or its takeover starts
   * it.
   */
  async #confirm(ctx: Ctx, name: string): Promise<readonly string[] | null> {
    const { duplicate, engine, failovers, node, records, ownState } = this.#deps;
    await engine.info(ctx);
    // Checks the heartbeat before reading the record, because no standby can take a project from a host with
    // a heartbeat.
    const heartbeat = await ownState.get(ctx, keys.alive(node));
    // A cloned host sees the heartbeat of its original, so the check for duplicates must have passed.
    if (heartbeat === null || !duplicate.isChecked || duplicate.host !== null)
      throw new AppError('unavailable', 'this host has no heartbeat yet');
    const record = await failovers.fetch(ctx, name);
    if (await isEvicted(ctx, this.#deps, name)) return null;
    if (record === null) return [];
    if (record.node === node) return record.takeover ? null : record.running;
    // A restore of this host or of the records leaves old containers without an eviction.
    ctx.log.warn(
      { project: titleOf(name), host: records.nodeName(record.node) },
      'the plugin does not start a project that another host has now: remove its containers from this host',
    );
    return null;
  }

  /** True if `save` has something to do. It answers from memory. */
  isOutdated(): boolean {
    const { projects, engineRun } = this.#wanted();
    if (this.#list === null) return projects.length > 0;
    return (
      projects.length === 0 ||
      !isDeepStrictEqual([projects, engineRun], [this.#list.projects, this.#list.engineRun])
    );
  }

  /** Writes the list for the next start of the engine. */
  async save(ctx: Ctx): Promise<void> {
    const wanted = this.#wanted();
    // Waits until the engine answers, which means it has loaded its containers. Before that, it may restart
    // the plugin.
    const { dataRoot } = await this.#deps.engine.info(ctx);
    const list = wanted.projects.length === 0 ? null : { ...wanted, dataRoot };
    await this.#deps.bootHold.save(list);
    this.#list = list;
  }

  #wanted(): Omit<HoldList, 'dataRoot'> {
    const { engineRun, failovers, node, config } = this.#deps;
    const own = failovers.all().filter((one) => canFailOverFrom(node, one));
    const records = config.clusterApi ? [...own, ...evictionsOf(this.#deps)] : [];
    const waiting = this.names();
    return {
      projects: [...new Set([...waiting, ...records.map(({ name }) => name)])].toSorted(),
      engineRun: waiting.length > 0 ? (this.#list?.engineRun ?? '') : engineRun(),
    };
  }
}

/** True if another host would take the project if this one were lost. */
export function canFailOverFrom(node: string, record: FailoverRecord): boolean {
  return record.node === node && (record.standby !== null || record.takeover !== undefined);
}
