/**
 * The rows of test/unit/operations/interruptions.test.ts. Each service has its own in its folder of tests.
 */
import type { ContainerSpec } from '../../src/docker/shapes.js';
import type { Node } from '../fakes/services/snapshots/snapshot-cluster.js';
import type { UndoCluster } from '../fakes/services/snapshots/undo-cluster.js';
import { ctx, type VolumeHost, type VolumeProcess } from '../fakes/volume-host.js';

/** One kind of operation, with containers that run beside it. */
export interface Row {
  readonly kind: string;
  /** Follows the kind in the title, if that has several rows. */
  readonly variant?: string;
  /** Starts hosts in memory, until the end of the test. */
  prepare(): Promise<Scene>;
}

export interface SceneHost {
  readonly host: VolumeHost;
  plugin(): VolumeProcess;
  /** Starts the plugin after it has died. */
  restart(): Promise<void>;
}

export interface Scene {
  readonly hosts: readonly [SceneHost, ...SceneHost[]];
  /** Does what the command does to begin the operation. */
  begin(): Promise<unknown>;
  /**
   * Returns null if a container may start with the data that it would get now, or else what is wrong with
   * that.
   */
  findDamage(container: string, host: VolumeHost): Promise<string | null>;
  /** Does what the result of an operation that has not succeeded tells its user to do. */
  followAdvice?(result: string): Promise<unknown>;
}

/**
 * Gives a container all that a prune can take: a network, a local volume, and an image that nothing else
 * uses.
 */
export async function prunableSpec(
  { engine }: VolumeHost,
  Labels: Record<string, string> = {},
): Promise<ContainerSpec> {
  await engine.create(ctx, 'networks', 'back', {});
  await engine.create(ctx, 'volumes', 'cache', { Driver: 'local' });
  return {
    Labels,
    HostConfig: { Binds: ['cache:/cache'], NetworkMode: 'back', RestartPolicy: { Name: 'always' } },
    NetworkingConfig: { EndpointsConfig: { back: {} } },
  };
}

interface VolumeScene extends Pick<Scene, 'begin'> {
  /** The host of the container `app`. */
  readonly node: Node;
  /** What the volume `db` may hold when that starts. */
  readonly complete: readonly string[];
}

/** Starts a container with the volume `db`. */
export async function sceneOf(cluster: UndoCluster, { node, complete, begin }: VolumeScene): Promise<Scene> {
  await cluster.run(node, 'app', 'db', await prunableSpec(cluster.hosts[node]));
  return {
    hosts: hostsOf(cluster),
    begin,
    async findDamage() {
      const content = (await cluster.contentOf('db')) ?? 'nothing';
      return complete.includes(content) ? null : content;
    },
  };
}

export function hostsOf(cluster: UndoCluster): Scene['hosts'] {
  const hostOf = (node: Node): SceneHost => ({
    host: cluster.hosts[node],
    plugin: () => cluster.plugin(node),
    async restart() {
      await cluster.startPlugin(node);
      // It may wait for the operation, and that waits for this start.
      cluster.on(node, ({ upkeep }) => upkeep.reconcile(ctx)).catch(() => undefined);
    },
  });
  return [hostOf('one'), hostOf('two')];
}
