/** Starts the containers that boot-hold.ts has held, if their project is still on this host. Also keeps the list for the next boot. */
import { isDeepStrictEqual } from 'node:util';
import type { Ctx } from '../../context.js';
import { AppError, hasCode } from '../../errors.js';
import { asObject } from '../../lib/json.js';
import { startContainers } from '../../projects/lifecycle.js';
import type { SavedContainer } from '../../projects/manifest.js';
import type { FailoverRecord } from '../../state/failover-record.js';
import { keys } from '../../state/keys.js';
import { titleOf } from '../records.js';
import type { HeldContainer, HoldList } from './boot-hold.js';
import type { TakeoverDeps } from './deps.js';
import { evictionsOf, isEvicted } from './evictions.js';
import { containersOf } from './old-host.js';

/** Knows which projects wait since the start of the engine. */
export class HeldProjects {
  readonly #deps: TakeoverDeps;
  #list: HoldList | null = null;
  /** Null until the list is loaded. */
  #waiting: Set<string> | null = null;

  constructor(deps: TakeoverDeps) {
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

  /** @throws `unavailable` until this host has a heartbeat, and etcd and the engine answer */
  async release(ctx: Ctx, name: string): Promise<void> {
    const { engineInfo, failovers, node, state } = this.#deps;
    await engineInfo(ctx);
    // In this order: no standby can take the project from a host with a heartbeat.
    if ((await state.get(ctx, keys.alive(node))) === null)
      throw new AppError('unavailable', 'this host has no heartbeat yet');
    const record = await failovers.fetch(ctx, name);
    const isElsewhere = await isEvicted(ctx, this.#deps, name);
    const isArriving = record?.node === node && record.arrival !== undefined;
    if (!isElsewhere && !isArriving) await this.#start(ctx, name, record?.running ?? []);
    this.#waiting?.delete(name);
  }

  /** Like the engine, it tries once. A container that waits for a volume starts later (volumes/waiting/). */
  async #start(ctx: Ctx, name: string, running: readonly string[]): Promise<void> {
    const { bootHold, engine } = this.#deps;
    const held = this.#list ? await bootHold.held(this.#list, name) : [];
    const containers = (await containersOf(ctx, this.#deps, name)).map((one) => ({
      ...one,
      wasRunning: held.some((state) => state.id === one.id && shouldRun(one, state, running)),
    }));
    await startContainers(ctx, engine, containers).catch((err: unknown) => {
      if (hasCode(err, 'unavailable', 'canceled')) throw err;
      ctx.log.error(
        { project: titleOf(name), err },
        'cannot start a container after the start of the engine',
      );
    });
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
    // Only an engine that has loaded its containers answers. Before that, it may still restart the plugin.
    const { dataRoot } = await this.#deps.engineInfo(ctx);
    const list = wanted.projects.length === 0 ? null : { ...wanted, dataRoot };
    await this.#deps.bootHold.save(list);
    this.#list = list;
  }

  #wanted(): Omit<HoldList, 'dataRoot'> {
    const { engineRun, failovers, node } = this.#deps;
    const records = [
      ...failovers.all().filter((one) => canFailOverFrom(node, one)),
      ...evictionsOf(this.#deps),
    ];
    const waiting = this.names();
    return {
      projects: [...new Set([...waiting, ...records.map(({ name }) => name)])].toSorted(),
      engineRun: waiting.length > 0 ? (this.#list?.engineRun ?? '') : engineRun(),
    };
  }
}

/** True if another host would take the project if this one were lost. */
export function canFailOverFrom(node: string, record: FailoverRecord): boolean {
  return record.node === node && (record.standby !== null || record.arrival !== undefined);
}

/** Follows the restart policy as the engine does. A container without one also starts if it ran before, as it would on the standby. */
function shouldRun(container: SavedContainer, held: HeldContainer, running: readonly string[]): boolean {
  const policy = asObject(asObject(container.spec['HostConfig'])['RestartPolicy'])['Name'];
  if (policy === 'always') return true;
  return !held.isManuallyStopped && (policy === 'unless-stopped' || running.includes(container.name));
}
