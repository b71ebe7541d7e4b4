/** Two hosts in memory that have a shared pool beside their own ones. */
import { keys } from '../../../../src/cluster/state/keys.js';
import type { VolumeDeps } from '../../../../src/volumes/deps.js';
import type { World } from '../../data-plane.js';
import { MoveCluster } from './move-cluster.js';
import { FakeSharedPool } from '../../shared-pool.js';
import { type Node, NODES } from '../snapshots/snapshot-cluster.js';
import { ctx } from '../../volume-host.js';

export class SharedMoveCluster extends MoveCluster {
  readonly pool = new FakeSharedPool();

  static override start(settings: Partial<VolumeDeps> = {}): Promise<SharedMoveCluster> {
    return new SharedMoveCluster().openApart(settings);
  }

  protected override open(): Promise<this> {
    this.pool.world.hasWriter = (id) => this.pool.writers.some(({ volumeId }) => volumeId === id);
    for (const node of NODES) {
      const host = this.hosts[node];
      host.changed = { ...host.changed, ...this.pool.connect(host.plane, node) };
    }
    return super.open();
  }

  /** Null: the shared pool. */
  override worldOf(node: Node | null): World {
    return node === null ? this.pool.world : super.worldOf(node);
  }

  override partsOf(volumeId: string): string[] {
    const { backing, incoming, moved, snapshots } = this.pool.world;
    const found = Object.entries({ data: backing, received: incoming, marked: moved }).filter(([, kept]) =>
      kept.has(volumeId),
    );
    const names = (snapshots.get(volumeId) ?? []).map(({ snapshot }) => `@${snapshot.name}`);
    return [
      ...super.partsOf(volumeId),
      ...[...found.map(([part]) => part), ...names].map((part) => `shared: ${part}`),
    ];
  }

  /** Lists the kinds of keys that have this ID, such as `targets`. */
  async idKeysOf(volumeId: string): Promise<string[]> {
    const { entries } = await this.memory.range(ctx, keys.root);
    const own = [keys.target(volumeId), keys.sharedVolume(volumeId)];
    return entries.filter(({ key }) => own.includes(key)).map(({ key }) => key.split('/').at(-2)!);
  }
}
