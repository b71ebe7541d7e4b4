/** What the commands that change the cluster have in common: request, progress and result. */
import { hostname } from 'node:os';
import type { ClusterMessage } from '../../admin/messages.js';
import type { ClusterChange } from '../../cluster/requests/deps.js';
import { CLUSTER_CHANGE_MS } from '../../cluster/requests/change-timeout.js';
import type { Call, CommandContext, Output } from '../command.js';
import { socketFolder } from '../cluster-engine.js';
import { followContexts } from '../contexts.js';
import { waitFor } from '../wait.js';
import type { membershipJson } from '../json/cluster.js';
import type { JsonOf } from '../json/shape.js';

export interface TimeoutOption {
  /** In milliseconds. */
  readonly timeout: number;
}

/** A request after which the plugin restarts. */
export interface Change {
  request(timeoutMs: number): Promise<ClusterChange>;
  /**
   * Describes for the user what is in progress; null if everything is done. `seen` may still come from the
   * old process, which answers until it stops.
   */
  missing(seen: ClusterMessage, answer: ClusterChange): string | null;
}

const ANSWER_MS = CLUSTER_CHANGE_MS + 30_000;

/**
 * Requests a change that restarts the plugin, then polls until the change is complete. Waits up to
 * `--timeout`.
 * @throws Failure if the plugin refuses the change or does not complete it in time
 */
export async function changeCluster(
  call: Call<TimeoutOption>,
  context: CommandContext,
  change: Change,
): Promise<ClusterMessage> {
  // The installer does this too, but the plugin may have been installed with `docker plugin install`. A
  // failure does not affect the change.
  await followContexts(context.dockerConfig, socketFolder(call)).catch(() => undefined);
  const answer = await change.request(ANSWER_MS);
  return waitFor(context, {
    timeoutMs: call.options.timeout,
    poll: (pollMs) => context.admin.get('/v1/cluster', {}, pollMs),
    missing: (seen) =>
      change.missing(seen, answer) ?? (seen.etcd.usable ? null : 'waiting for etcd to start'),
    reason: ({ etcd, formation }) => formation?.problem ?? etcd.problem,
  });
}

/**
 * Returns the output of a command that has changed the cluster of this host. The text leaves out its role in
 * etcd, which the plugin may still change.
 * @param what follows the name of the host
 */
export function showMembership(
  { id, node, formation }: ClusterMessage,
  what: string,
): Output<JsonOf<typeof membershipJson>> {
  const { role = null, advertise = null } = formation ?? {};
  return { document: { cluster: id, node, advertise, role }, text: `host ${hostname()} ${what}\n` };
}
