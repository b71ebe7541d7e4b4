/** What the inspection of a container says about its last start. */
import { PROJECT_LABEL } from './container-labels.js';
import { bindSourcesOf, nameOf, pluginVolumesOf } from './containers.js';
import type { Container, HostConfig } from './shapes.js';

/**
 * mount: a volume was not found or not mounted. network: the managers of a Swarm have not let it attach.
 * dependency: a container that it needs did not run. canceled: the client that asked for the start has closed
 * its connection.
 */
export type StartFailure = 'mount' | 'network' | 'dependency' | 'canceled';

/** A container that does not run, as the engine lists it. */
export interface StoppedContainer {
  readonly id: string;
  readonly name: string;
  /** The project in its label, which may come from its image; empty if it has none. */
  readonly project: string;
  /** The sources of its bind mounts. */
  readonly binds: readonly string[];
  /** Names of its volumes, without those of the driver `local`. */
  readonly volumes: readonly string[];
  readonly networks: readonly string[];
}

/** A container as `docker inspect` shows it. */
export interface ContainerState extends StoppedContainer {
  /** starting: the engine is starting it, or waits for its next restart. running: also while it is paused. */
  readonly state: 'running' | 'starting' | 'stopped';
  readonly hasRestartPolicy: boolean;
  readonly hasRun: boolean;
  /**
   * When it last began to run, or else when it was created. Milliseconds since 1970, by this host's clock.
   */
  readonly startedAtMs: number;
  /**
   * Why its last start failed; empty if it succeeded. The engine keeps this text until the container runs
   * again.
   */
  readonly error: string;
  /** Null: its last start succeeded, or failed for another reason. */
  readonly failure: StartFailure | null;
  /**
   * IDs or names of the containers that must run before it can start: `--network`, `--pid`, `--ipc` and
   * `--link`.
   */
  readonly dependencies: readonly string[];
}

/**
 * What the engine reports for a container that could not start because of a volume: the mount failed, the
 * plugin died or was disabled meanwhile, or the engine did not see the plugin's mounts (mount-check.ts). The
 * last two lines are for an engine that was killed while it started the container. After its own restart, the
 * engine can find leftovers of the container in containerd, and it tries to start each container only once.
 */
const FAILED_MOUNT = new RegExp(
  [
    'error while mounting volume',
    'VolumeDriver\\.(Get|Mount)',
    'error looking up volume plugin',
    '/propagated-mount/.*no such file',
    'task [0-9a-f]{64}:? already exists',
    'id already in use',
  ].join('|'),
);

const FAILED_ATTACHMENT = new RegExp(
  [
    'could not attach to network',
    'attaching to network failed',
    'could not find a network matching network mode',
    // On a slow boot, the engine starts containers before it has the overlay networks of its Swarm.
    'network \\S+ not found',
    'no such network',
    'sandbox join failed',
  ].join('|'),
  'i',
);

/** The engine's words differ with its version, and with the kind of dependency. */
const FAILED_DEPENDENCY = /non[- ]running container|container \S+ is (not running|restarting)/i;

/** Docker 28 aborts a start when its client disconnects. Docker 20.10 completes it. */
const CANCELED = /context canceled/;

/** The first one that matches decides. */
export const START_FAILURES: ReadonlyMap<StartFailure, RegExp> = new Map([
  ['mount', FAILED_MOUNT],
  ['network', FAILED_ATTACHMENT],
  ['dependency', FAILED_DEPENDENCY],
  ['canceled', CANCELED],
]);

/** Reads what the plugin needs to know about a container from its inspection. */
export function containerStateOf(inspected: Container): ContainerState {
  const { Id, Created, State, HostConfig } = inspected;
  const startedAtMs = Date.parse(State.StartedAt);
  // A container that never ran has the year 1.
  const hasRun = startedAtMs > 0;
  return {
    id: Id,
    name: nameOf(inspected),
    project: inspected.Config.Labels?.[PROJECT_LABEL] ?? '',
    binds: bindSourcesOf(inspected),
    volumes: pluginVolumesOf(inspected),
    networks: Object.keys(inspected.NetworkSettings.Networks),
    state: stateOf(State),
    hasRestartPolicy: !['', 'no'].includes(HostConfig.RestartPolicy?.Name ?? ''),
    hasRun,
    startedAtMs: hasRun ? startedAtMs : Date.parse(Created),
    error: State.Error,
    failure: startFailureOf(State.Error),
    dependencies: dependenciesOf(HostConfig),
  };
}

/** Why a container would not be the same after a stop and a start. */
export const restartBlockers = ['autoRemove', 'paused', 'swarm'] as const;

/** A container that runs, is paused, or is about to be restarted by the engine. */
export interface RunningContainer {
  readonly id: string;
  readonly name: string;
  /** When it last began to run. Milliseconds since 1970, by its host's clock. */
  readonly startedAtMs: number;
  readonly blocker: (typeof restartBlockers)[number] | null;
}

/** Reads from the inspection of a container whether it can be stopped and started again. */
export function runningContainerOf(inspected: Container): RunningContainer {
  const { id, name, startedAtMs } = containerStateOf(inspected);
  return { id, name, startedAtMs, blocker: restartBlockerOf(inspected) };
}

/** Returns why an inspected container cannot be stopped and started again, or null. */
export function restartBlockerOf({ Config, HostConfig, State }: Container): RunningContainer['blocker'] {
  if (HostConfig.AutoRemove === true) return 'autoRemove';
  // An image may have set this label, but a refusal does no harm.
  if (Config.Labels?.['com.docker.swarm.task.id'] !== undefined) return 'swarm';
  return State.Paused ? 'paused' : null;
}

function stateOf({ Running, Restarting }: Container['State']): ContainerState['state'] {
  if (Restarting) return 'starting';
  return Running ? 'running' : 'stopped';
}

/** True for the engine's error if its own disk is full. */
export function isEngineDiskFull(error: string): boolean {
  return error.includes('no space left on device');
}

/** Reads from the engine's error why a container has not started. */
export function startFailureOf(error: string): StartFailure | null {
  return [...START_FAILURES].find(([, pattern]) => pattern.test(error))?.[0] ?? null;
}

/**
 * Returns the containers that have joined a namespace of one of `owners`, also through each other. Each
 * counts as started after its owner, because it cannot start before.
 */
export function followersAmong(
  containers: readonly Container[],
  owners: readonly RunningContainer[],
): RunningContainer[] {
  const resolve = (key: string) =>
    containers.find(({ Name }) => [key, `/${key}`].includes(Name)) ??
    containers.find(({ Id }) => Id.startsWith(key));
  const found = [...owners];
  // The loop also visits the containers that it appends to `found`.
  for (const owner of found)
    for (const container of containers) {
      const follows = namespaceOwnersOf(container.HostConfig).some((key) => resolve(key)?.Id === owner.id);
      if (!follows || found.some(({ id }) => id === container.Id)) continue;
      const follower = runningContainerOf(container);
      found.push({ ...follower, startedAtMs: Math.max(follower.startedAtMs, owner.startedAtMs + 1) });
    }
  return found.slice(owners.length);
}

function namespaceOwnersOf({ NetworkMode, PidMode, IpcMode }: HostConfig): string[] {
  return [NetworkMode, PidMode, IpcMode].flatMap((mode) => /^container:(.+)/.exec(mode ?? '')?.[1] ?? []);
}

function dependenciesOf(config: HostConfig): string[] {
  // A link is /NAME:/OWN-NAME/ALIAS.
  const linked = (config.Links ?? []).flatMap((link) => /^\/?([^:]+)/.exec(link)?.[1] ?? []);
  return [...new Set([...namespaceOwnersOf(config), ...linked])];
}
