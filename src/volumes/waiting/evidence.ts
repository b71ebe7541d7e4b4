/** Everything that the plan for the containers of this host depends on. */
import type { VolumeRecord } from '../../cluster/state/records.js';
import type { ContainerState } from '../../docker/container-state.js';
import type { Container } from '../../docker/shapes.js';
import type { PathMount } from '../paths/list.js';
import type { KnownVolumes } from '../records/known-volumes.js';
import type { Liveness } from '../records/liveness.js';
import type { FailedStart } from './failed-starts.js';

export interface Evidence {
  readonly node: string;
  readonly records: Pick<KnownVolumes, 'complete' | 'holder' | 'nodeName'>;
  readonly liveness: Pick<Liveness, 'unavailableMs'>;
  /** By name. */
  readonly volumes: ReadonlyMap<string, VolumeRecord>;
  readonly paths: readonly PathCondition[];
  /** The names of the networks of all hosts. */
  readonly networks: readonly string[];
  /** The projects that the boot has held, by the names of their records of failover. */
  readonly projects: ReadonlyMap<string, Confirmation>;
  /** By ID, and by each name with which another container refers to it. */
  readonly containers: ReadonlyMap<string, ObservedContainer>;
  /** By container ID. */
  readonly failedStarts: ReadonlyMap<string, FailedStart>;
  /** The `attempts` of the steps that had ended when the containers were inspected. */
  readonly attempted: ReadonlySet<string>;
}

export interface ObservedContainer extends ContainerState {
  /** Null while the plugin starts it, or if the engine has not answered. */
  readonly inspected: Container | null;
  /**
   * Why a stopped container does not run, although its restart policy says so: the boot has held it, or the
   * engine has given up on it. Only known if it has an awaited path, or a held project.
   */
  readonly missedStart?: 'held' | 'given up' | undefined;
  /** The mounted paths that a running container does not see, because it has started before their mount. */
  readonly lackingPaths?: readonly PathCondition[];
  /** The device that has died since a running container has started. */
  readonly deadDevice?: DeadVolume | undefined;
}

export interface DeadVolume {
  readonly volume: string;
  /** What has happened to its device. */
  readonly what: string;
  readonly notedAtMs: number;
}

export interface PathCondition extends PathMount {
  readonly isMounted: boolean;
  /** True if containers may have missed their start because the path has lacked its volume. */
  readonly isAwaited: boolean;
  /** Grows with each mount at the path. */
  readonly mounts: number;
}

/** What failover knows about a project that the boot has held. */
export interface Confirmation {
  /** What its containers wait for. Null: failover knows now which host has the project. */
  readonly awaited: string | null;
  /** The names of the containers that ran before the boot. */
  readonly running: readonly string[];
  /** The IDs of the containers that must not start, because their project is on another host. */
  readonly lost: readonly string[];
}
