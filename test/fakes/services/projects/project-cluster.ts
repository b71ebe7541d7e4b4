/**
 * Two hosts in memory between which the project `shop` can move. The move of a volume only changes its
 * record.
 */
import { onTestFinished, vi } from 'vitest';
import { z } from 'zod';
import type { Notice } from '../../../../src/cluster/notifications/notification-call.js';
import type { Ctx } from '../../../../src/context.js';
import { AppError } from '../../../../src/errors.js';
import { asObject } from '../../../../src/lib/json.js';
import type { LinkCalls } from '../../../../src/cluster/link/link.js';
import { decodeValue, encodeValue } from '../../../../src/cluster/link/protocol.js';
import { Routes } from '../../../../src/cluster/link/routes.js';
import { COPIED, MOVE, type Moves } from '../../../../src/services/moves/moves.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { ProjectDeps } from '../../../../src/services/projects/deps.js';
import { ProjectMoves } from '../../../../src/services/projects/move/project-moves.js';
import type { ProjectHosts } from '../../../../src/services/projects/sending/project-hosts.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { records, type VolumeRecord } from '../../../../src/cluster/state/records.js';
import type { Config } from '../../../../src/config/config.js';
import type { DockerClient } from '../../../../src/docker/client.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { activeReplica, storingNode } from '../../../../src/volumes/records/volume.js';
import { createDrains } from '../../../../src/services/moves/drain.js';
import { Retirement } from '../../../../src/services/projects/move/retirement.js';
import { Preflight } from '../../../../src/services/projects/preflight/preflight.js';
import { stub } from '../../../support/stub.js';
import { createMemoryState } from '../../memory-state.js';
import { ProjectHost } from './project-host.js';
import { ctx } from '../../volume-host.js';

const NODES = ['one', 'two'] as const;
export type Node = (typeof NODES)[number];

const moveShape = z.object({ node: z.string() });

export class ProjectCluster {
  /** What the moves have announced. */
  readonly notices: Notice[] = [];
  readonly memory = createMemoryState();
  /** The hosts that do not answer, and have no heartbeat. */
  readonly away = new Set<string>();
  readonly one = this.#createHost('one');
  readonly two = this.#createHost('two');
  /** Path -> content, for each host. */
  readonly files = { one: this.one.disk.files, two: this.two.disk.files };
  /** What has happened on both hosts, in its order, such as `one: stop shop-db`. */
  readonly history: string[] = [];
  /** The starts at which the other host ran the project too, or would have after a reboot. */
  readonly doubleStarts: string[] = [];
  /** The hosts whose setting CLUSTER_API is off at their next start. */
  readonly unshared = new Set<string>();
  /** Why the move of a volume cannot begin. */
  refusal: string | null = null;
  /** Called with each new entry of `history`. */
  onEvent: (event: string) => void = () => undefined;
  /** Runs in the passes of the move of a volume. */
  inPass: (pass: 'first' | 'last', volume: string, signal: AbortSignal) => unknown = () => undefined;
  readonly #moves = new Map<string, ProjectMoves>();
  readonly #retirements = new Map<string, Retirement>();
  readonly #deps = new Map<string, ProjectDeps>();
  readonly #routes = new Map<string, Routes>();

  /** Starts both hosts, until the end of the test. */
  static async start(): Promise<ProjectCluster> {
    const cluster = new ProjectCluster();
    onTestFinished(async () => {
      for (const node of NODES) cluster[node].process.die();
      for (const node of NODES) await cluster[node].host.close();
      await cluster.memory.close();
    });
    Object.assign(cluster.two, { contents: cluster.one.contents, snapshots: cluster.one.snapshots });
    for (const id of NODES) {
      const facts = { hostname: id, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
      const value = records.node.encode({ schema: 1, id, ...facts, pools: {}, labels: {} });
      await cluster.memory.transact(ctx, { if: [], then: [{ put: keys.node(id), value }] });
    }
    for (const node of NODES) await cluster[node].start();
    return cluster;
  }

  /** Lets each host mount the volumes of the other. */
  connectDisks(): void {
    const { asleep, backing, fileSystemBytes, formatted, targets } = this.one.host.plane.world;
    Object.assign(this.two.host.plane.world, { asleep, backing, fileSystemBytes, formatted, targets });
    for (const { host, process } of [this.one, this.two]) {
      const { access } = host.plane;
      // A real initiator waits until the target admits it.
      const attach = access.attach.bind(access);
      access.attach = (caller, spec) =>
        vi.waitFor(() => attach(caller, spec), { timeout: 20_000, interval: 5 });
      void process.call(() => {
        process.upkeep.follow(ctx);
        return Promise.resolve();
      });
    }
  }

  depsOf(node: Node): ProjectDeps {
    return this.#deps.get(node)!;
  }

  moves(node: Node): ProjectMoves {
    return this.#moves.get(node)!;
  }

  retirement(node: Node): Retirement {
    return this.#retirements.get(node)!;
  }

  /** Returns the host that stores a volume. */
  async storedOn(name: string): Promise<string | null> {
    return storingNode(await this.#record(name));
  }

  async storeOn(name: string, node: string): Promise<void> {
    const volume = await this.#record(name);
    const replicas = [{ ...activeReplica(volume), node }] as const;
    const value = records.volume.encode({ ...volume, replicas });
    await this.memory.transact(ctx, { if: [], then: [{ put: keys.volume(name), value }] });
  }

  /** Returns the names of the containers that run on a host. */
  running(node: Node): string[] {
    const all = [...this[node].engine.containers.values()];
    return all
      .filter(({ isRunning }) => isRunning)
      .map(({ name }) => name)
      .toSorted();
  }

  async #record(name: string): Promise<VolumeRecord> {
    const { key, value } = (await this.memory.get(ctx, keys.volume(name)))!;
    return records.volume.decode(key, value);
  }

  #note(event: string): void {
    this.history.push(event);
    this.onEvent(event);
  }

  #createHost(node: Node): ProjectHost {
    const unavailableMs = (other: string) => (this.away.has(other) ? 3_600_000 : 0);
    const host = new ProjectHost({ node, memory: this.memory, unavailableMs });
    host.engine.onChange = (change) => {
      const others = [...this[node === 'one' ? 'two' : 'one'].engine.containers.values()];
      const mayRun = others.some(
        ({ isRunning, spec }) =>
          isRunning || asObject(asObject(spec.HostConfig)['RestartPolicy'])['Name'] !== 'no',
      );
      if (change.startsWith('start ') && mayRun) this.doubleStarts.push(`${node}: ${change}`);
      this.#note(`${node}: ${change}`);
    };
    host.moreKinds = (deps, volumes) => this.#kindsOf(node, deps, volumes);
    return host;
  }

  #kindsOf(node: Node, deps: ProjectDeps, volumes: VolumeDeps): OperationKind[] {
    const kind = this.#moveKind();
    const moves: Moves = {
      begin: async (caller, { volume, node: to = 'two', parent }) => {
        if (this.refusal !== null) throw new AppError('unavailable', this.refusal);
        const request = { subject: volume, volumes: [volume], node, parameters: { node: to }, parent };
        return await deps.operations.begin(caller, kind, request);
      },
    };
    const all: ProjectDeps = {
      ...deps,
      moves,
      ownState: this.memory,
      settleMs: 0,
      notifications: stub({ send: (_ctx, notice) => Promise.resolve(void this.notices.push(notice)) }),
      hosts: this.#hostsOf(node),
      preflight: new Preflight(deps),
      link: stub(this.#linkOf(node)),
      denyVolumeOnce: (name: string, call: () => Promise<void>) => this[node].engine.forgetting(name, call),
      config: stub<Config>({ clusterApi: !this.unshared.has(node) }),
    };
    const service = new ProjectMoves(all, this[node].service.locks);
    const routes = new Routes();
    service.serve(ctx, routes);
    this.#deps.set(node, all);
    this.#routes.set(node, routes);
    this.#moves.set(node, service);
    const { operations } = deps;
    const drains = createDrains(
      stub({ ...volumes, duplicate: stub(volumes.duplicate), state: this.memory, operations }),
      moves,
    );
    const retirement = new Retirement(all, service, drains);
    this.#retirements.set(node, retirement);
    return [kind, ...service.kinds, drains.kind, retirement.kind];
  }

  #moveKind(): OperationKind<z.infer<typeof moveShape>> {
    const pass = async ({ signal }: Ctx, which: 'first' | 'last', volume: string) => {
      await this.inPass(which, volume, signal);
      signal.throwIfAborted();
      this.#note(`${which} pass of ${volume}`);
    };
    return {
      name: MOVE,
      isForAnyHost: true,
      parameters: moveShape,
      steps: [
        { name: 'copying', run: (caller, { volumes }) => pass(caller, 'first', volumes[0]!.name) },
        {
          name: COPIED,
          run: async (caller, move) => {
            const { node } = move.parameters;
            const { name } = move.volumes[0]!;
            await move.awaitParent(caller);
            if (NODES.some((one) => this[one].engine.usersOf(name).length > 0))
              throw new AppError('in_use', 'in use');
            await pass(caller, 'last', name);
            await this.storeOn(name, node);
          },
        },
      ],
    };
  }

  #reach(node: string): ProjectHost {
    if (this.away.has(node)) throw new AppError('unavailable', `cannot reach host ${node}`);
    return this[node as Node];
  }

  #linkOf(from: Node): Pick<LinkCalls, 'request' | 'stream'> {
    const routesOf = (node: string) =>
      this.#reach(node).process.call(() => Promise.resolve(this.#routes.get(node)!));
    return {
      request: async ({ signal }, node, route, input) => {
        const call = { name: route.name, from, input: decodeValue(encodeValue(input)), signal };
        return route.output.parse(decodeValue(encodeValue(await (await routesOf(node)).runRequest(call))));
      },
      stream: async ({ signal }, node, { name }, { input, body }) =>
        (await routesOf(node)).runStream({ name, from, input, signal }, body),
    };
  }

  #hostsOf(own: Node): ProjectHosts {
    const filesOf = (node: string) => this.files[this.#reach(node) === this.one ? 'one' : 'two'];
    return {
      search: (_ctx, project) => {
        const nodes = NODES.filter((node) => this[node].engine.containers.has(`${project}-db`));
        return Promise.resolve({ nodes, failures: [] });
      },
      engineOf: (node) =>
        new Proxy<DockerClient>(this[node as Node].engine, {
          get:
            (_engine, method: Exclude<keyof DockerClient, 'pathMounts'>) =>
            async (...args: unknown[]): Promise<unknown> => {
              const { engine } = await Promise.resolve(this.#reach(node));
              return Reflect.apply(engine[method].bind(engine), undefined, args) as unknown;
            },
        }),
      // The other engine stores images in another way, so their IDs change.
      copyImage: async (caller, { id, node }) => {
        const { Created, RootFS } = (await this[own].engine.inspect(caller, 'images', id))!;
        const copy = `sha256:${id.slice(-1)}${id.slice('sha256:'.length, -1)}`;
        this.#reach(node).engine.images.set(copy, {});
        this.#reach(node).engine.imageFacts.set(copy, { Created, RootFS });
        this.#note(`${node}: load an image`);
        return copy;
      },
      kindOf: (_ctx, node, path) => Promise.resolve(filesOf(node).has(path) ? 'file' : 'missing'),
      copyParents: (_ctx, node) => Promise.resolve(void filesOf(node)),
      copyPath: async (caller, node, path, checked) => {
        if (checked[path] !== (await this[own].disk.realPathOf(caller, path)))
          throw new AppError('conflict', `${path} has changed`);
        filesOf(node).set(path, filesOf(own).get(path)!);
      },
    };
  }
}
