/**
 * Two hosts in memory that move volumes. Unlike in the clusters that it extends, each host has its own data
 * and targets.
 */
import { vi } from 'vitest';
import type { Ctx } from '../../../../src/context.js';
import type { DeviceSpec } from '../../../../src/dataplane/access/access.js';
import { AppError } from '../../../../src/errors.js';
import type { Link } from '../../../../src/cluster/link/link.js';
import { Routes } from '../../../../src/cluster/link/routes.js';
import { type StartedMoves, startMoves } from '../../../../src/services/moves/build.js';
import { createDrains, type Drains } from '../../../../src/services/moves/drain.js';
import type { MoveRequest } from '../../../../src/services/moves/moves.js';
import type { OperationKind } from '../../../../src/operations/operation.js';
import type { BuiltSnapshots } from '../../../../src/services/snapshots/build.js';
import { keys } from '../../../../src/cluster/state/keys.js';
import { type OperationRecord, records } from '../../../../src/cluster/state/records.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import { serveReplicas } from '../../../../src/volumes/storing/replica-transfers.js';
import type { World } from '../../data-plane.js';
import { type Node, NODES, type PluginParts } from '../snapshots/snapshot-cluster.js';
import { UndoCluster } from '../snapshots/undo-cluster.js';
import { ctx } from '../../volume-host.js';

const POLLING = { timeout: 20_000, interval: 5 };
const POOL = { sizeBytes: 2 ** 40, freeBytes: 2 ** 39 };

export class MoveCluster extends UndoCluster {
  readonly #moves = new Map<string, StartedMoves>();
  readonly #drains = new Map<string, Drains>();
  readonly #tunnels = new Map<string, Routes>();
  #devices = 0;

  /** Starts both hosts with these settings, until the end of the test. */
  static override start(settings: Partial<VolumeDeps> = {}): Promise<MoveCluster> {
    return new MoveCluster().openApart(settings);
  }

  protected async openApart(settings: Partial<VolumeDeps>): Promise<this> {
    await this.openWith(settings);
    const own = ['backing', 'targets', 'contents', 'generations', 'snapshots'].map((name) => [
      name,
      new Map(),
    ]);
    Object.assign(this.worldOf('two'), Object.fromEntries(own), { asleep: new Set() });
    for (const node of NODES) {
      this.#separate(node);
      const facts = { hostname: node, address: '127.0.0.1', engineVersion: '', pluginVersion: '' };
      const value = records.node.encode({
        schema: 1,
        id: node,
        ...facts,
        pools: { default: POOL },
        labels: {},
      });
      await this.memory.transact(ctx, { if: [], then: [{ put: keys.node(node), value }] });
    }
    const knowsPools = (node: Node) =>
      this.plugin(node)
        .deps.records.nodeRecords()
        .every(({ pools }) => 'default' in pools);
    await vi.waitUntil(() => NODES.every(knowsPools), POLLING);
    return this;
  }

  protected override kindsOf(life: Ctx, parts: PluginParts, built: BuiltSnapshots): OperationKind[] {
    const routes = new Routes();
    this.#tunnels.set(parts.node, routes);
    const link: Link = {
      ...parts.link,
      serveTunnel: routes.serveTunnel.bind(routes),
      tunnel: ({ signal }, to, { name }, input) =>
        this.#tunnels.get(to)!.runTunnel({ name, from: parts.node, input, signal }),
    };
    serveReplicas(life, link, parts.pools);
    const kinds = super.kindsOf(life, parts, built);
    const moves = startMoves(life, { ...parts, link });
    this.#moves.set(parts.node, moves);
    const drains = createDrains(parts, moves);
    this.#drains.set(parts.node, drains);
    return [...kinds, moves.kind, drains.kind];
  }

  worldOf(node: Node): World {
    return this.hosts[node].plane.world;
  }

  moves(node: Node): StartedMoves {
    return this.#moves.get(node)!;
  }

  drains(node: Node): Drains {
    return this.#drains.get(node)!;
  }

  /** Begins a move on the second host. */
  async beginMove(request: Partial<MoveRequest> = {}, on: Node = 'two'): Promise<OperationRecord> {
    const whole = { volume: 'db', node: 'two', restart: false, ...request };
    const begun = await this.on(on, () => this.moves(on).begin(ctx, whole));
    if (begun === null) throw new Error('the volume is there already');
    return begun;
  }

  /** Returns the ended operation. */
  async move(request: Partial<MoveRequest> = {}): Promise<OperationRecord> {
    return this.ended(await this.beginMove(request));
  }

  /** Does what the regular search of a host does. */
  tidy(node: Node): Promise<void> {
    return this.on(node, () => this.moves(node).leftovers.tidy(ctx));
  }

  override async write(name: string, content: string): Promise<void> {
    const { id, replicas } = (await this.read(name))!;
    this.worldOf(replicas[0].node as Node).contents.set(id, content);
  }

  override async contentOf(name: string): Promise<string | undefined> {
    const { id, replicas } = (await this.read(name))!;
    return this.worldOf(replicas[0].node as Node).contents.get(id);
  }

  /** Lists what the hosts have of a volume, for example `two: data`. */
  partsOf(volumeId: string): string[] {
    return NODES.flatMap((node) => {
      const { backing, incoming, moved, snapshots, targets } = this.worldOf(node);
      const parts = { data: backing, received: incoming, marked: moved, target: targets };
      const found = Object.entries(parts).filter(([, kept]) => kept.has(volumeId));
      const names = (snapshots.get(volumeId) ?? []).map(({ snapshot }) => `@${snapshot.name}`);
      return [...found.map(([part]) => part), ...names].map((part) => `${node}: ${part}`);
    });
  }

  /** Saves the records of volumes and operations. Returns the function that restores them. */
  async saveRecords(): Promise<() => Promise<void>> {
    const prefixes = [keys.volumes, keys.sharedVolume(''), keys.targets, keys.attachments, keys.operations];
    const read = async () =>
      (await this.memory.range(ctx, keys.root)).entries.filter(({ key }) =>
        prefixes.some((prefix) => key.startsWith(prefix)),
      );
    const saved = await read();
    return async () => {
      const newer = (await read()).filter((entry) => saved.every(({ key }) => key !== entry.key));
      const then = [
        ...newer.map(({ key }) => ({ delete: key })),
        ...saved.map(({ key, value }) => ({ put: key, value })),
      ];
      await this.memory.transact(ctx, { if: [], then });
    };
  }

  #separate(node: Node): void {
    const { access, world } = this.hosts[node].plane;
    const other = this.worldOf(node === 'one' ? 'two' : 'one');
    world.hasWriter = (volumeId) =>
      world.devices.has(volumeId) ||
      (world.targets.get(volumeId)?.isDirect === false && !world.asleep.has(volumeId));
    const attachHere = access.attach.bind(access);
    const attachToOther = ({ account, volumeId }: DeviceSpec) => {
      if (other.targets.get(volumeId)?.admit?.chapUser !== account.chapUser || !other.backing.has(volumeId))
        throw new AppError('unavailable', 'the target admits another initiator');
    };
    access.attach = async (caller, spec) => {
      if (spec.kind === 'direct') return attachHere(caller, spec);
      await vi.waitFor(() => {
        attachToOther(spec);
      }, POLLING);
      const device = `/dev/remote${String(this.#devices++)}`;
      world.devices.set(spec.volumeId, { ...spec, device });
      return device;
    };
  }
}
