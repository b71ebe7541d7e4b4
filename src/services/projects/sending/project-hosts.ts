/**
 * The contract for the engines and files of the hosts of the cluster. It needs CLUSTER_API=on on the other
 * host.
 */
import type { PathKind } from '../../../docker/host-files.js';
import type { Ctx } from '../../../context.js';
import type { DockerClient } from '../../../docker/client.js';
import type { RealPaths } from '../agreed-paths.js';

/** Reaches any host by its node ID. A call throws `unavailable` if that host does not answer. */
export interface ProjectHosts {
  /** Asks all hosts for containers of a project. */
  search(ctx: Ctx, project: string): Promise<ProjectSearch>;
  engineOf(node: string): DockerClient;
  /** Copies an image of this host without its tags, and returns its ID on the other host. */
  copyImage(ctx: Ctx, copy: ImageCopy): Promise<string>;
  kindOf(ctx: Ctx, node: string, path: string): Promise<PathKind>;
  /**
   * Copies a small path from this host to the same path of another one, with owners, modes and
   * missing parents. Resolves when its disk has them.
   * @throws `conflict` unless it finds the path where a `Packer` has
   */
  copyPath(ctx: Ctx, node: string, path: string, checked: RealPaths): Promise<void>;
  /** Copies only the parents that the other host lacks. */
  copyParents(ctx: Ctx, node: string, path: string): Promise<void>;
}

/** Where a project is. */
export interface ProjectSearch {
  readonly nodes: readonly string[];
  /** One sentence for each host that did not answer. */
  readonly failures: readonly string[];
}

export interface ImageCopy {
  readonly id: string;
  /** The host that gets it. */
  readonly node: string;
  /** Gets the length of each part that was sent. */
  readonly onBytes: (bytes: number) => void;
}
