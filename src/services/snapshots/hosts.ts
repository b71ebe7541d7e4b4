/** Finds the volumes of a snapshot, and the hosts that take part. */
import type { Ctx } from '../../context.js';
import { onlyNamed, type Snapshot } from '../../dataplane/pools/snapshots.js';
import { AppError } from '../../errors.js';
import type { VolumeRecord } from '../../cluster/state/records.js';
import { isUnavailable } from '../../volumes/records/liveness.js';
import { controllerOf, isShared } from '../../volumes/records/volume.js';
import { listRoute, PAGE_LENGTH } from './routes.js';
import type { Core } from '../core.js';
import type { ExtensionHost } from '../../volumes/extensions.js';
import { keyOf } from '../../volumes/lookup.js';

/**
 * Returns the node whose store has the snapshots of the volume. For a shared pool, this host stands in for
 * one that is down.
 * @throws `unavailable` if its plugin is known not to run
 */
export function runningController(hosts: ExtensionHost, volume: VolumeRecord): string {
  const node = controllerOf(volume) ?? hosts.node;
  if (!isDown(hosts, node)) return node;
  if (isShared(volume)) return hosts.node;
  const text = `the snapshots of volume ${volume.name} are unavailable, because the plugin on host ${hosts.records.nodeName(node)}, which has its data, does not run: bring it back`;
  throw new AppError('unavailable', text);
}

/**
 * Returns the node that has the volume attached; undefined if none has.
 * @throws `conflict` if its plugin is known not to run: its containers may still write
 */
export function runningUser(hosts: ExtensionHost, volume: VolumeRecord): string | undefined {
  const node = hosts.records.usedBy(volume);
  if (node === undefined || !isDown(hosts, node)) return node;
  const text =
    `cannot take a snapshot of volume ${volume.name}, because the plugin on host ${hosts.records.nodeName(node)}, which uses it, does ` +
    'not run: bring it back. If that host is lost, start a container with the volume on another host first';
  throw new AppError('conflict', text);
}

/** Asks the controller for the snapshots of a volume, as in `Snapshots.list`. */
export async function listSnapshots(
  ctx: Ctx,
  core: Core,
  volume: VolumeRecord,
  only?: string,
): Promise<Snapshot[]> {
  const node = runningController(core, volume);
  const all: Snapshot[] = [];
  for (;;) {
    const after = all.at(-1)?.sequence ?? -1;
    const page = await core.link.request(ctx, node, listRoute, { volume: keyOf(volume), after, only });
    all.push(...page);
    if (page.length < PAGE_LENGTH) return onlyNamed(all, only);
  }
}

function isDown({ liveness, node: self }: ExtensionHost, node: string): boolean {
  return node !== self && (isUnavailable(liveness, node) || liveness.isStopped(node));
}
