/** Waits for a plugin that has just started. */
import { setTimeout as delay } from 'node:timers/promises';
import type { ClusterMessage, HealthMessage } from '../../admin/messages.js';
import { asList, asObject, asText } from '../../lib/json.js';
import { type CommandContext, exitCodes, Failure } from '../command.js';
import { PluginStarting } from '../unreachable.js';
import { waitFor } from '../wait.js';

/** Without any progress. */
const USABLE_MS = 180_000;
/** Shorter, because a script may call `status` to learn that the start hangs. */
const STARTED_MS = 60_000;
/** A start that waits this long for one thing needs the user, for example to mount a disk. */
const BLOCKED_MS = 5000;
const POLL_MS = 250;
const IMAGE_VARIABLE = 'OPENEBS_IMAGE=';

/** What the plugin and its engine report. */
export interface PluginState {
  /** The name of the image that etcd's container runs; null if the host has no such container. */
  readonly etcdImage: string | null;
  readonly cluster: ClusterMessage;
  readonly health: HealthMessage;
}

/**
 * Waits while the plugin starts, because `docker plugin install` returns before it is usable. After the time
 * limit, the next request of the command reports what is wrong.
 * @throws Failure if the plugin does not run, or if its start is blocked
 */
export async function untilStarted(context: CommandContext): Promise<void> {
  const endMs = performance.now() + STARTED_MS;
  let report: string | null | undefined;
  let reportedAtMs = 0;
  while (performance.now() < endMs) {
    const seen = await context.admin.get('/v1/health').catch((reason: unknown) => {
      if (reason instanceof PluginStarting) return reason;
      // The plugin has answered, so there is nothing to wait for.
      if (reason instanceof Failure && reason.exitCode !== exitCodes.unreachable) return null;
      throw reason;
    });
    const starting = seen instanceof PluginStarting ? seen : null;
    if (!(seen instanceof PluginStarting) && seen?.isStarting !== true) return;
    if (report === undefined) context.printError('waiting for the plugin to start\n');
    if (report !== (starting?.report ?? null)) reportedAtMs = performance.now();
    report = starting?.report ?? null;
    if (starting && report !== null && performance.now() - reportedAtMs > BLOCKED_MS) throw starting;
    await delay(POLL_MS);
  }
}

/**
 * Waits until volumes can be created and mounted. If etcd is unavailable, the new plugin stays: the old one
 * would not help.
 */
export function untilUsable(context: CommandContext): Promise<PluginState> {
  return waitFor(context, {
    timeoutMs: USABLE_MS,
    poll: async (pollMs) => ({
      // Read the image first: if the old container is gone by now, the next answer must come from the new
      // one.
      etcdImage: await readEtcdImage(context),
      cluster: await context.admin.get('/v1/cluster', {}, pollMs),
      health: await context.admin.get('/v1/health', {}, pollMs),
    }),
    missing(state) {
      const { cluster, health } = state;
      // In a cluster, and after an upgrade, etcd answers long before the image is ready.
      if ((health.image?.state ?? 'ready') !== 'ready')
        return 'waiting for Docker to import the image of the plugin';
      if (isEtcdAboutToRestart(state)) return 'waiting for etcd to restart with the new image';
      return cluster.etcd.usable ? null : 'waiting for etcd to start';
    },
    progress: followFirstImport(),
    reason: ({ cluster, health }) => Object.values(health.problems)[0] ?? cluster.etcd.problem,
  });
}

/** The plugin itself limits an import or a pull of its image. A further attempt is no progress. */
function followFirstImport(): (state: PluginState | null) => string {
  let polls = 0;
  let hasEnded = false;
  return (state) => {
    if (state?.health.image?.state !== 'importing') hasEnded ||= state !== null && polls > 0;
    else if (!hasEnded) polls += 1;
    return String(polls);
  };
}

async function readEtcdImage({ engine }: CommandContext): Promise<string | null> {
  const container = await engine.ask('/containers/openebs-etcd/json').catch(() => null);
  const variables = asList(asObject(asObject(container)['Config'])['Env']).map(asText);
  return variables.find((text) => text.startsWith(IMAGE_VARIABLE))?.slice(IMAGE_VARIABLE.length) ?? null;
}

/**
 * A host that runs alone replaces its etcd as soon as it has the new image. In a cluster, the other members
 * answer meanwhile.
 */
function isEtcdAboutToRestart({ etcdImage, cluster, health }: PluginState): boolean {
  return cluster.formation?.role === 'alone' && etcdImage !== null && etcdImage !== health.image?.current;
}
